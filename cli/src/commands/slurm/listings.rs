//! The read-only commands.

use std::process::ExitCode;

use anyhow::Context;
use mesos_slurm::sacct::{Sacct, Sstat};
use mesos_slurm::sinfo::Sinfo;
use mesos_slurm::sprio::Sprio;
use mesos_slurm::squeue::Squeue;
use mesos_slurm::sshare::Sshare;
use mesos_slurm::{accounts, seff};
use nix::unistd::{Group, User};

use super::connection::{connect, connect_to, load_jobs};
use super::user;
use super::{clock, finish};
use crate::submitter::environment;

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
    finish(&Sshare::parse(args)?.render(&connect()?.usage()?))
}

pub(super) fn sprio(args: &[String]) -> anyhow::Result<ExitCode> {
    let command = Sprio::parse(args)?;
    finish(&command.render(&load_jobs(&[], &command.query())?))
}

pub(super) fn sstat(args: &[String]) -> anyhow::Result<ExitCode> {
    let command = Sstat::parse(args, clock())?;
    finish(
        &command
            .render(&load_jobs(&[], &command.query())?)
            .context("no such step is running; `sacct` shows those that have ended")?,
    )
}

pub(super) fn seff(args: &[String]) -> anyhow::Result<ExitCode> {
    let (query, queue) = (seff::query(args)?, connect()?);
    let group_of = |user: &str| {
        let group = User::from_name(user).ok().flatten().and_then(|it| Group::from_gid(it.gid).ok()?);
        group.map_or_else(|| user.to_owned(), |it| it.name)
    };
    finish(
        &seff::render(&queue.query_all(&query)?, &queue.cluster()?.name, clock(), group_of)
            .context("Job not found.")?,
    )
}
