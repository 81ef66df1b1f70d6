//! The value of `--volume`.

use std::str::FromStr;

use mesos_api::json::{JsonError, from_value_strict};
use mesos_api::v1::{Volume, volume};
use serde_json::{Map, Value, json};

use super::size::{AmountError, megabytes};
use crate::error::CommandError;

/// The size of a persistent volume without `size=`, in MB.
const DEFAULT_SIZE: u64 = 1024;

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum VolumeFlag {
    /// A path on the agent.
    Host { source: String, target: String, mode: volume::Mode },
    /// A persistent volume of each instance of an app. The size is in MB.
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

fn only_for_apps(name: &str) -> CommandError {
    CommandError::Usage(format!(
        "--volume: `{name}` names a persistent volume, which only apps have; pass an absolute path on the agent"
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
            VolumeFlag::Persistent { name, .. } => Err(only_for_apps(&name)),
            VolumeFlag::Messages(volumes) => Ok(volumes),
        }
    }

    /// Adds the volume to an app's `container` object. It replaces a mount at the same target, but never a persistent
    /// volume.
    pub(crate) fn add_to_app(&self, container: &mut Map<String, Value>) -> Result<(), CommandError> {
        let mut volumes = container.get("volumes").and_then(Value::as_array).cloned().unwrap_or_default();
        let (source, target, mode) = match self {
            VolumeFlag::Host { source, target, mode } => (source, target, *mode),
            // The volume is in the sandbox under its name, so it keeps its data if the target changes.
            VolumeFlag::Persistent { name, target, size } => {
                let existing = volumes
                    .iter_mut()
                    .find(|it| it["containerPath"] == *name && it["persistent"].is_object());
                match (existing, size) {
                    (Some(volume), Some(size)) => volume["persistent"]["size"] = json!(size),
                    (Some(_), None) => {}
                    (None, _) => {
                        let persistent = json!({"size": size.unwrap_or(DEFAULT_SIZE)});
                        volumes.push(json!({"containerPath": name, "mode": "RW", "persistent": persistent}));
                    }
                }
                (name, target, volume::Mode::Rw)
            }
            VolumeFlag::Messages(_) => {
                return Err(CommandError::Usage(format!("--volume: {}", VolumeError::Syntax)));
            }
        };
        if source.starts_with('/') || source != target {
            let mount = json!({"containerPath": target, "hostPath": source, "mode": mode.as_str_name()});
            match volumes.iter_mut().find(|it| it["containerPath"] == *target && it["hostPath"].is_string()) {
                Some(existing) => *existing = mount,
                None => volumes.push(mount),
            }
        }
        container.insert("volumes".to_owned(), volumes.into());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeating_a_flag_keeps_the_persistent_volume() {
        let mut container = Map::new();
        for text in ["db:/data:size=2G", "/a:/in", "db:/data", "/b:/in:ro"] {
            text.parse::<VolumeFlag>().unwrap().add_to_app(&mut container).unwrap();
        }
        let expected = json!([
            {"containerPath": "db", "mode": "RW", "persistent": {"size": 2048}},
            {"containerPath": "/data", "mode": "RW", "hostPath": "db"},
            {"containerPath": "/in", "mode": "RO", "hostPath": "/b"},
        ]);
        assert_eq!(container["volumes"], expected);
    }

    #[test]
    fn a_source_that_would_not_keep_its_data_is_rejected() {
        assert!(matches!("./data:/data".parse::<VolumeFlag>(), Err(VolumeError::RelativeSource)));
        assert!(matches!("/data".parse::<VolumeFlag>(), Err(VolumeError::Syntax)));
        let named: VolumeFlag = "data:/data".parse().unwrap();
        assert!(matches!(named.to_messages(), Err(CommandError::Usage(_))));
    }
}
