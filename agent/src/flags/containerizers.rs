//! Containerizer and Docker flags.

use std::path::{Path, PathBuf};

use clap::{ArgAction, Args};
use mesos_api::flag::Duration;
use serde::Serialize;

use super::FlagError;

/// See [`Flags::containerizers`](super::Flags::containerizers).
#[derive(Clone, Debug, Args, Serialize)]
#[command(rename_all = "snake_case")]
pub struct ContainerizerFlags {
    /// Containerizers to enable: `mesos`, and `docker` to run containers of type DOCKER on a Docker engine.
    #[arg(long, value_name = "NAMES", default_value = "mesos", value_parser = names)]
    pub containerizers: String,
    /// Path of the Docker engine's socket.
    #[arg(long, value_name = "FILE", default_value = "/var/run/docker.sock")]
    pub docker_socket: PathBuf,
    /// Grace period for a Docker container to stop after its shim process exits.
    #[arg(long, default_value = "0ns")]
    pub docker_stop_timeout: Duration,
    /// How long to keep an exited Docker container, for `docker logs` and `docker inspect`.
    #[arg(long, default_value = "6hrs")]
    pub docker_remove_delay: Duration,
    /// At startup, stop orphaned Docker containers left by a previous agent.
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    pub docker_kill_orphans: bool,
    /// Not supported.
    #[arg(long, hide = true, value_parser = no_agent_image)]
    pub docker_mesos_image: Option<String>,
    /// Has no effect. Another program than `docker`, such as a wrapper, is refused.
    #[arg(long, hide = true, value_parser = plain_docker_client)]
    pub docker: Option<String>,
}

impl ContainerizerFlags {
    /// Returns whether `--containerizers` includes `containerizer`.
    pub(crate) fn names(&self, containerizer: &str) -> bool {
        self.containerizers.split(',').any(|name| name == containerizer)
    }
}

/// Parses and normalizes `--containerizers`.
fn names(text: &str) -> Result<String, FlagError> {
    let names: Vec<&str> = text.split(',').map(str::trim).collect();
    match names[..] {
        ["mesos" | "docker"] | ["mesos", "docker"] | ["docker", "mesos"] => Ok(names.join(",")),
        _ => Err(FlagError::Containerizers),
    }
}

fn no_agent_image(_: &str) -> Result<String, FlagError> {
    Err(FlagError::AgentImageUnsupported)
}

fn plain_docker_client(path: &str) -> Result<String, FlagError> {
    match Path::new(path).ends_with("docker") {
        true => Ok(path.to_owned()),
        false => Err(FlagError::DockerClientUnsupported),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::Flags;

    #[test]
    fn containerizer_flags_reject_duplicates_and_explain_missing_features() {
        let parse = |flag: &str| {
            let parsed = Flags::try_parse_from(["agent", "--master=m", "--work_dir=/w", flag]);
            parsed.map(|flags| flags.containerizers).map_err(|error| error.to_string())
        };
        let both = parse("--containerizers=docker, mesos").unwrap();
        assert!(both.containerizers == "docker,mesos");
        assert!(both.names("docker"));
        assert!(both.names("mesos"));
        let text = parse("--containerizers=docker,docker").unwrap_err();
        assert!(text.contains("or both"), "{text:?}");
        assert!(parse("--docker=/usr/bin/docker").is_ok());
        assert!(parse("--docker=nvidia-docker").is_err());
        assert!(parse("--image_providers=APPC,docker").is_ok());
        assert!(parse("--image_providers=docker,rkt").is_err());
        let text = parse("--docker_mesos_image=i").unwrap_err();
        assert!(text.contains("does not launch containers"), "{text:?}");
    }
}
