//! What differs in the cgroup of a batch job. Its profile is an extended attribute of the cgroup, so it outlasts the agent.

use std::path::Path;

use mesos_api::process_options::JobProfile;
use rustix::fs::{XattrFlags, getxattr, setxattr};

/// Only root can read or write it. See xattr(7).
const ATTRIBUTE: &str = "trusted.mesos.job";

/// Fails for an agent in a user namespace. Its jobs then have the cgroup of any other container.
pub(super) fn set_profile(group: &Path, profile: JobProfile) -> rustix::io::Result<()> {
    setxattr(group, ATTRIBUTE, serde_json::json!(profile).to_string().as_bytes(), XattrFlags::empty())
}

pub(super) fn profile(group: &Path) -> Option<JobProfile> {
    let mut value = [0; 32];
    let length = getxattr(group, ATTRIBUTE, &mut value[..]).ok()?;
    serde_json::from_slice(&value[..length]).ok()
}
