//! The value of `--volume`.

use std::str::FromStr;

use mesos_api::json::{JsonError, from_value_strict};
use mesos_api::v1::{Volume, volume};
use mesos_services_api::spec::{DEFAULT_VOLUME_SIZE, Mount, MountSource, PersistentVolume};
use serde_json::Value;

use super::size::{AmountError, megabytes};
use crate::error::CommandError;

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum VolumeFlag {
    /// A path on the agent.
    Host { source: String, target: String, mode: volume::Mode },
    /// A persistent volume of each instance of a service. The size is in MB.
    Persistent { name: String, target: String, size: Option<u64> },
    /// The JSON array that Apache's `mesos-execute` takes.
    Messages(Vec<Volume>),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error("expected /HOST/PATH:TARGET[:ro], such as /srv/data:/data:ro, or NAME:TARGET[:size=SIZE]")]
    Syntax,
    #[error(
        "the source must be an absolute path on the agent; a Compose file can ship files from this machine"
    )]
    RelativeSource,
    #[error(transparent)]
    Size(#[from] AmountError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Message(#[from] JsonError),
}

impl FromStr for VolumeFlag {
    type Err = VolumeError;

    fn from_str(text: &str) -> Result<VolumeFlag, VolumeError> {
        if text.trim_start().starts_with('[') {
            let all: Vec<Value> = serde_json::from_str(text)?;
            return Ok(VolumeFlag::Messages(all.iter().map(from_value_strict).collect::<Result<_, _>>()?));
        }
        let (source, target, option) = match text.split(':').collect::<Vec<_>>()[..] {
            ["", ..] | [_, "", ..] => return Err(VolumeError::Syntax),
            [source, target] => (source.to_owned(), target.to_owned(), "rw"),
            [source, target, option] => (source.to_owned(), target.to_owned(), option),
            _ => return Err(VolumeError::Syntax),
        };
        if source.starts_with('/') {
            let mode =
                volume::Mode::from_str_name(&option.to_ascii_uppercase()).ok_or(VolumeError::Syntax)?;
            return Ok(VolumeFlag::Host { source, target, mode });
        }
        if source.contains('/') || source.starts_with(['.', '~']) {
            return Err(VolumeError::RelativeSource);
        }
        let size = match option.strip_prefix("size=") {
            Some(size) => Some(megabytes(size)?.ceil() as u64),
            None if option == "rw" => None,
            None => return Err(VolumeError::Syntax),
        };
        Ok(VolumeFlag::Persistent { name: source, target, size })
    }
}

fn only_for_services(name: &str) -> CommandError {
    CommandError::Usage(format!(
        "--volume: `{name}` names a persistent volume, which only services have; pass an absolute path on the agent"
    ))
}

impl VolumeFlag {
    pub(super) fn to_messages(&self) -> Result<Vec<Volume>, CommandError> {
        match self.clone() {
            VolumeFlag::Host { source, target, mode } => Ok(vec![Volume {
                mode: mode as i32,
                container_path: target,
                host_path: Some(source),
                ..Default::default()
            }]),
            VolumeFlag::Persistent { name, .. } => Err(only_for_services(&name)),
            VolumeFlag::Messages(volumes) => Ok(volumes),
        }
    }

    /// Adds the volume to a service's mounts. It replaces a host path at the same target, but never a persistent volume.
    pub(super) fn add_to(&self, mounts: &mut Vec<Mount>) -> Result<(), CommandError> {
        let (source, target, read_only) = match self {
            VolumeFlag::Host { source, target, mode } => (source, target, *mode == volume::Mode::Ro),
            // The volume is in the sandbox under its name, so it keeps its data if the target changes.
            VolumeFlag::Persistent { name, target, size } => {
                match mounts.iter_mut().find(|it| it.target == *name).map(|it| &mut it.source) {
                    Some(MountSource::Persistent(volume)) => volume.size = size.unwrap_or(volume.size),
                    _ => {
                        let volume = PersistentVolume {
                            size: size.unwrap_or(DEFAULT_VOLUME_SIZE),
                            ..Default::default()
                        };
                        mounts.push(Mount {
                            target: name.clone(),
                            source: MountSource::Persistent(volume),
                            read_only: false,
                        });
                    }
                }
                (name, target, false)
            }
            VolumeFlag::Messages(_) => {
                return Err(CommandError::Usage(format!("--volume: {}", VolumeError::Syntax)));
            }
        };
        if source.starts_with('/') || source != target {
            let mount =
                Mount { target: target.clone(), source: MountSource::Host(source.clone()), read_only };
            match mounts.iter_mut().find(|it| it.target == *target && it.host_path().is_some()) {
                Some(existing) => *existing = mount,
                None => mounts.push(mount),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeating_a_flag_keeps_the_persistent_volume() {
        let mut mounts = Vec::new();
        for text in ["db:/data:size=2G", "/a:/in", "db:/data", "/b:/in:ro"] {
            text.parse::<VolumeFlag>().unwrap().add_to(&mut mounts).unwrap();
        }
        let expected = serde_json::json!([
            {"target": "db", "source": {"persistent": {"size": 2048}}},
            {"target": "/data", "source": {"host": "db"}},
            {"target": "/in", "source": {"host": "/b"}, "read_only": true},
        ]);
        assert_eq!(serde_json::json!(mounts), expected);
    }

    #[test]
    fn a_source_that_would_not_keep_its_data_is_rejected() {
        assert!(matches!("./data:/data".parse::<VolumeFlag>(), Err(VolumeError::RelativeSource)));
        assert!(matches!("/data".parse::<VolumeFlag>(), Err(VolumeError::Syntax)));
        let named: VolumeFlag = "data:/data".parse().unwrap();
        assert!(matches!(named.to_messages(), Err(CommandError::Usage(_))));
    }
}
