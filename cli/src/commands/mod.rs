//! The commands that need a daemon or a Linux machine.

pub(crate) mod agent;
pub(crate) mod execute;
pub(crate) mod init;
pub(crate) mod internal;
pub(crate) mod join;
pub(crate) mod local;
pub(crate) mod master;
pub(crate) mod masters;
pub(crate) mod nodes;
pub(crate) mod particles;
pub(crate) mod pi;
pub(crate) mod simulate;
pub(crate) mod slurm;

pub(crate) use mesos_cli::signals::{interrupted, on_signals, signalled};
