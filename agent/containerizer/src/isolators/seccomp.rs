//! `linux/seccomp`: restricts containers to the system calls that an operator's profile allows. See
//! seccomp(2).

use std::io;
use std::path::{Path, PathBuf};

use mesos_api::error::with_causes;
use mesos_api::v1::ContainerId;

use super::SetupError;
use super::inherited::Inherited;
use crate::host::operator_files;
use crate::host::operator_files::ReadFileError;
use crate::plan::{ContainerConfig, IsolationFeature, Isolator, IsolatorError, Preparation, Profile};

/// The name of the built-in profile.
pub const BUILTIN: &str = "builtin";

/// The seccomp settings from the agent's flags.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// `--seccomp_config_dir`
    pub directory: Option<PathBuf>,
    /// `--seccomp_profile_name`
    pub default: Option<String>,
}

pub(super) struct Seccomp {
    directory: Option<PathBuf>,
    default: Option<Profile>,
    inherited: Inherited<Confinement>,
}

/// `None` means unconfined.
type Confinement = Option<Profile>;

/// The seccomp profile of a container cannot be determined or loaded.
#[derive(Debug, thiserror::Error)]
pub enum SeccompError {
    /// `SeccompInfo` sets both of its fields, or neither.
    #[error("`seccomp` must have either a `profile_name` or `unconfined`")]
    AmbiguousRequest,
    /// This profile is not built in, and `--seccomp_config_dir` is not set.
    #[error("the profile `{0}` needs an agent with --seccomp_config_dir")]
    NoDirectory(String),
    /// The file of the profile cannot be read.
    #[error(transparent)]
    Read(#[from] ReadFileError),
    /// The profile with this name is not in Docker's JSON format.
    #[error("the profile `{0}` is invalid")]
    Parse(String, #[source] serde_json::Error),
    /// The profile with this name cannot be compiled to BPF.
    #[error("the profile `{0}` is invalid")]
    Compile(String, #[source] seccompiler::BackendError),
}

fn read(directory: Option<&Path>, name: &str) -> Result<Profile, SeccompError> {
    if name == BUILTIN {
        return Ok(Profile::builtin());
    }
    let directory = directory.ok_or_else(|| SeccompError::NoDirectory(name.to_owned()))?;
    let text = operator_files::read(directory, &[name])?;
    let profile: Profile =
        serde_json::from_slice(&text).map_err(|error| SeccompError::Parse(name.to_owned(), error))?;
    // The launcher compiles the profile for each container's capabilities. Compile it here too, to report
    // errors early.
    profile.filters(&caps::all()).map_err(|error| SeccompError::Compile(name.to_owned(), error))?;
    Ok(profile)
}

impl Seccomp {
    /// Loads the default profile. An error explains what is missing.
    pub(super) fn new(settings: &Settings) -> Result<Seccomp, SetupError> {
        let directory = settings.directory.clone();
        if directory.is_none() && settings.default.is_none() {
            return Err(SetupError::NoSeccompDirectory);
        }
        let default = settings.default.as_deref().map(|name| read(directory.as_deref(), name)).transpose();
        let default = default.map_err(SetupError::SeccompProfile)?;
        Ok(Seccomp { directory, default, inherited: Inherited::default() })
    }

    /// Returns the confinement that the container requests or inherits, if any.
    fn requested(&self, config: &ContainerConfig) -> Result<Option<Confinement>, SeccompError> {
        let linux = config.container.as_ref().and_then(|container| container.linux_info.as_ref());
        match linux.and_then(|linux| linux.seccomp.as_ref()) {
            Some(requested) => match (&requested.profile_name, requested.unconfined()) {
                (Some(name), false) => {
                    read(self.directory.as_deref(), name).map(|profile| Some(Some(profile)))
                }
                (None, true) => Ok(Some(None)),
                _ => Err(SeccompError::AmbiguousRequest),
            },
            None if config.is_login() => Ok(Some(None)),
            None => Ok(self.inherited.of_ancestor(&config.id)),
        }
    }
}

impl Isolator for Seccomp {
    fn name(&self) -> &'static str {
        "linux/seccomp"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let requested = self.requested(config).map_err(|why| IsolatorError {
            isolator: self.name(),
            what: "limit the system calls".to_owned(),
            source: io::Error::other(why),
        })?;
        if let Some(limits) = &requested {
            self.inherited.insert(&config.id, limits.clone());
        }
        let seccomp = requested.unwrap_or_else(|| self.default.clone()).into_iter().collect();
        Ok(Preparation { grants: vec![IsolationFeature::Seccomp], seccomp, ..Preparation::default() })
    }

    fn resume(&self, config: &ContainerConfig) {
        match self.requested(config) {
            Ok(Some(limits)) => self.inherited.insert(&config.id, limits),
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(container = %config.id, error = with_causes(&error), "nested containers will get the default seccomp profile");
            }
        }
    }

    fn cleanup(&self, container: &ContainerId) -> Result<(), IsolatorError> {
        self.inherited.forget(container);
        Ok(())
    }
}
