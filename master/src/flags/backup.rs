//! Flags of scheduled backups.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::Args;
use mesos_api::flag;
use serde::Serialize;

/// Where and how often the leader writes backups.
#[derive(Clone, Debug, Args, Serialize)]
#[command(rename_all = "snake_case")]
pub struct BackupFlags {
    /// Write backups of the registry to this existing directory while this master leads. Use another disk than --work_dir.
    #[arg(long, value_name = "DIR")]
    pub backup_dir: Option<PathBuf>,
    /// Time between backups to --backup_dir. A new leader writes its first backup immediately.
    #[arg(long, value_name = "DURATION", default_value = "1hrs", requires = "backup_dir")]
    pub backup_interval: flag::Duration,
    /// Number of backups to keep in --backup_dir.
    #[arg(long, value_name = "N", default_value = "24", requires = "backup_dir")]
    pub backup_keep: NonZeroUsize,
}
