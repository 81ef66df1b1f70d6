//! The read-only commands.

use std::process::ExitCode;

use mesos_slurm::accounts;
use mesos_slurm::sacct::Sacct;
use mesos_slurm::sinfo::Sinfo;
use mesos_slurm::squeue::Squeue;

use super::connection::{connect_to, load_jobs};
use super::{clock, finish};
use crate::submitter::{environment, user};

#[expect(clippy::disallowed_methods, reason = "not an actor")]
pub(super) fn squeue(args: &[String]) -> anyhow::Result<ExitCode> {
    loop {
        let command = Squeue::parse(args, &environment(), clock())?;
        let text = command.render(&load_jobs(&command.clusters, &command.query())?);
        let Some(interval) = command.interval else { return finish(&text) };
        if !crate::output::print(&(text + "\n")) {
            return Ok(ExitCode::SUCCESS);
        }
        std::thread::sleep(interval);
    }
}

pub(super) fn sacct(args: &[String]) -> anyhow::Result<ExitCode> {
    let command = Sacct::parse(args, &environment(), clock())?;
    let query = command.query(nix::unistd::geteuid().is_root());
    let listing = connect_to(&command.clusters)?.query_all(&query)?;
    command.warning(&listing).iter().for_each(|warning| eprintln!("sacct: warning: {warning}"));
    finish(&command.render(&listing))
}

pub(super) fn sinfo(args: &[String]) -> anyhow::Result<ExitCode> {
    let command = Sinfo::parse(args, &environment(), clock())?;
    finish(&command.render(&connect_to(&command.clusters)?.cluster()?))
}

pub(super) fn sacctmgr(args: &[String]) -> anyhow::Result<ExitCode> {
    finish(&accounts::sacctmgr(args, &environment(), &user()?.name)?)
}

pub(super) fn sshare(args: &[String]) -> anyhow::Result<ExitCode> {
    finish(&accounts::sshare(args, &environment(), &user()?.name)?)
}
