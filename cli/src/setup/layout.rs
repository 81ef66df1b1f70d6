//! Where a machine keeps the configuration, keys, state and logs of its daemons.

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use mesos_auth::directory::nodes::NodeRole;

use crate::keys::NodeKeys;

#[derive(Args, Debug, Clone)]
pub(crate) struct LayoutFlags {
    /// Keep all files in this directory, and run the daemons without systemd. By default, root uses /etc/mesos,
    /// /var/lib/mesos and /var/log/mesos, and other users use ~/.local/state/mesos.
    #[arg(long = "dir", value_name = "DIR")]
    dir: Option<PathBuf>,
}

impl LayoutFlags {
    pub(crate) fn layout(&self) -> anyhow::Result<Layout> {
        Ok(match &self.dir {
            // A daemon is recognized by this path, however it is spelled.
            Some(dir) => Layout::Directory(dir.canonicalize().or_else(|_| std::path::absolute(dir))?),
            None if nix::unistd::geteuid().is_root() => Layout::System,
            None => {
                let home = std::env::var_os("HOME").context("HOME is not set; pass --dir")?;
                Layout::Directory(Path::new(&home).join(".local/state/mesos"))
            }
        })
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Layout {
    /// The paths of the package.
    System,
    /// Everything is below one absolute path.
    Directory(PathBuf),
}

impl Layout {
    pub(crate) fn config_dir(&self) -> &Path {
        match self {
            Layout::System => Path::new("/etc/mesos"),
            Layout::Directory(dir) => dir,
        }
    }

    pub(crate) fn masters_file(&self) -> PathBuf {
        self.config_dir().join("masters")
    }

    pub(crate) fn keys(&self, role: NodeRole) -> NodeKeys {
        NodeKeys::at(&self.config_dir().join(format!("{role}-keys")))
    }

    /// The flags that `mesos init` or `mesos join` generated.
    pub(super) fn generated_settings(&self, role: NodeRole) -> PathBuf {
        self.config_dir().join(format!("{role}.init.env"))
    }

    /// The operator's flags, which override the generated flags.
    pub(crate) fn operator_settings(&self, role: NodeRole) -> PathBuf {
        self.config_dir().join(format!("{role}.env"))
    }

    pub(crate) fn work_dir(&self, role: NodeRole) -> PathBuf {
        match self {
            Layout::System => format!("/var/lib/mesos/{role}").into(),
            Layout::Directory(dir) => dir.join(role.to_string()),
        }
    }

    /// Outside the master's work directory, which a restore replaces.
    pub(super) fn backup_dir(&self) -> PathBuf {
        self.work_dir(NodeRole::Master).with_file_name("backups")
    }

    pub(super) fn log_dir(&self, role: NodeRole) -> PathBuf {
        match self {
            Layout::System => format!("/var/log/mesos/{role}").into(),
            Layout::Directory(dir) => dir.join(format!("log/{role}")),
        }
    }

    pub(super) fn pid_file(&self, role: NodeRole) -> PathBuf {
        match self {
            Layout::System => format!("/run/mesos-{role}.pid").into(),
            Layout::Directory(dir) => dir.join(format!("{role}.pid")),
        }
    }
}

#[cfg(test)]
mod tests {
    use mesos_cli::trust::{SYSTEM_MASTER_KEYS, SYSTEM_MASTERS_FILE};

    use super::*;

    #[test]
    fn the_client_commands_find_the_files_of_the_system() {
        assert_eq!(Layout::System.masters_file(), Path::new(SYSTEM_MASTERS_FILE));
        assert_eq!(Layout::System.keys(NodeRole::Master).dir(), Path::new(SYSTEM_MASTER_KEYS));
    }
}
