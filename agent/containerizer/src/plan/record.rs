//! The record of how a container's program was launched, from which checks and `mesos exec` get their environment,
//! user and directory.
//!
//! The environment contains secrets, so the record is never written to disk. The supervisor keeps it for a restarted agent.

use std::collections::BTreeMap;
use std::path::PathBuf;

use mesos_api::process_options::Security;
use mesos_supervisor::Stop;
use serde::{Deserialize, Serialize};

use super::image::Account;

/// How a container's program was launched. Newer agents read the records of older ones, and cannot refuse the record of a
/// container that runs, so a missing field must not lose the others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LaunchRecord {
    pub(crate) environment: BTreeMap<String, String>,
    /// See [`ContainerConfig::user`](crate::plan::config::ContainerConfig::user).
    pub(crate) user: Option<String>,
    pub(crate) account: Option<Account>,
    pub(crate) security: Security,
    /// The initial working directory, inside the container.
    pub(crate) directory: PathBuf,
    /// The sandbox's path inside the container. `None` on the host's filesystem.
    pub(crate) sandbox_in_image: Option<PathBuf>,
    pub(crate) stop: Stop,
    pub(crate) limits: Vec<super::ProcessLimit>,
    /// See [`Preparation`](super::Preparation).
    pub(crate) failure_hint: Option<String>,
    /// The checks of a command task, as an encoded `TaskInfo`.
    pub(crate) checks: Vec<u8>,
    /// See [`TaskConfig::reports_details`](crate::plan::config::TaskConfig::reports_details).
    pub(crate) reports_details: bool,
    /// The command of a task that leaves it to a session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) own_command: Option<super::Program>,
}

impl LaunchRecord {
    /// Returns the IDs of the container's user namespace, if it has a team's.
    pub(crate) fn team_ids(&self) -> Option<mesos_api::team_ids::TeamIds> {
        self.account.as_ref()?.team_ids
    }
}
