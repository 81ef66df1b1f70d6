//! `linux/seccomp`: containers can make only the system calls that a profile of the operator allows.

use std::io;
use std::path::PathBuf;

use api::v1::ContainerId;

use super::inherited::Inherited;
use super::{Isolator, IsolatorError, operator_files};
use crate::containers::ContainerConfig;
use crate::containers::launch::{Preparation, Profile, Wish};

/// What the flags say.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    /// `--seccomp_config_dir`
    pub(crate) directory: Option<PathBuf>,
    /// `--seccomp_profile_name`
    pub(crate) default: Option<String>,
}

pub(super) struct Seccomp {
    directory: PathBuf,
    default: Option<Profile>,
    wishes: Inherited<Limits>,
}

/// `None` for no limits.
type Limits = Option<Profile>;

fn read(directory: &std::path::Path, name: &str) -> Result<Profile, String> {
    let text = operator_files::read(directory, &[name])?;
    let failed = |why: String| format!("the profile `{name}` is invalid: {why}");
    let profile: Profile = serde_json::from_slice(&text).map_err(|error| failed(error.to_string()))?;
    // The launcher does this for the rights of each container. Errors are better known before.
    profile.filters(&caps::all()).map_err(|error| failed(error.to_string()))?;
    Ok(profile)
}

impl Seccomp {
    /// The error says what is missing.
    pub(super) fn new(settings: &Settings) -> Result<Seccomp, String> {
        let directory = settings.directory.clone();
        let directory =
            directory.ok_or("`linux/seccomp` needs --seccomp_config_dir, a directory with profiles")?;
        let default = settings.default.as_deref().map(|name| read(&directory, name)).transpose();
        let default = default.map_err(|why| format!("`linux/seccomp`: {why}"))?;
        Ok(Seccomp { directory, default, wishes: Inherited::default() })
    }

    /// What the container wishes, or the one around it.
    fn wish(&self, config: &ContainerConfig) -> Result<Option<Limits>, String> {
        let linux = config.container.as_ref().and_then(|container| container.linux_info.as_ref());
        match linux.and_then(|linux| linux.seccomp.as_ref()) {
            Some(wish) => match (&wish.profile_name, wish.unconfined()) {
                (Some(name), false) => read(&self.directory, name).map(|profile| Some(Some(profile))),
                (None, true) => Ok(Some(None)),
                _ => Err("`seccomp` has to have either a `profile_name` or `unconfined`".to_owned()),
            },
            None => Ok(self.wishes.of_outer(&config.id)),
        }
    }
}

impl Isolator for Seccomp {
    fn name(&self) -> &'static str {
        "linux/seccomp"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let wish = self.wish(config).map_err(|why| IsolatorError {
            isolator: self.name(),
            what: "limit the system calls".to_owned(),
            source: io::Error::other(why),
        })?;
        if let Some(limits) = &wish {
            self.wishes.note(&config.id, limits.clone());
        }
        let seccomp = wish.unwrap_or_else(|| self.default.clone()).into_iter().collect();
        Ok(Preparation { grants: vec![Wish::Seccomp], seccomp, ..Preparation::default() })
    }

    fn resume(&self, config: &ContainerConfig) {
        match self.wish(config) {
            Ok(Some(limits)) => self.wishes.note(&config.id, limits),
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(container = %config.id, error, "what starts inside a container has the default profile");
            }
        }
    }

    fn cleanup(&self, container: &ContainerId) -> Result<(), IsolatorError> {
        self.wishes.forget(container);
        Ok(())
    }
}
