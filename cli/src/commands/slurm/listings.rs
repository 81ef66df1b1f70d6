//! The read-only commands.

use std::process::ExitCode;

use mesos_slurm::accounts;
use mesos_slurm::sacct::Sacct;
use mesos_slurm::sinfo::Sinfo;
use mesos_slurm::squeue::Squeue;

use super::connection::{connect_to, load_jobs};
use super::{clock, finish};
use crate::submitter::{environment, user};

pub(super) fn squeue(args: &[String]) -> anyhow::Result<ExitCode> {
    let command = Squeue::parse(args, &environment(), clock())?;
    finish(&command.render(&load_jobs(&command.clusters, &command.query())?))
}

pub(super) fn sacct(args: &[String]) -> anyhow::Result<ExitCode> {
    let command = Sacct::parse(args, &environment(), clock())?;
    let query = command.query(nix::unistd::geteuid().is_root());
    finish(&command.render(&connect_to(&command.clusters)?.query_all(&query)?))
}

pub(super) fn sinfo(args: &[String]) -> anyhow::Result<ExitCode> {
    let command = Sinfo::parse(args, &environment())?;
    finish(&command.render(&connect_to(&command.clusters)?.cluster()?))
}

pub(super) fn sacctmgr(args: &[String]) -> anyhow::Result<ExitCode> {
    finish(&accounts::sacctmgr(args, &environment(), &user()?.name)?)
}

pub(super) fn sshare(args: &[String]) -> anyhow::Result<ExitCode> {
    finish(&accounts::sshare(args, &environment(), &user()?.name)?)
}
