//! `mesos admin`: people and limits. The full binary adds `nodes` and `masters`.

use std::process::ExitCode;

use clap::{Args, Subcommand};

use super::{accounts, audit, maintenance, queue, quota, teams};

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct AdminFlags {
    #[command(subcommand)]
    command: AdminCommand,
}

#[derive(Subcommand, Debug)]
pub(crate) enum AdminCommand {
    /// Show and schedule maintenance windows.
    Maintenance(maintenance::MaintenanceFlags),
    /// Manage teams, their members and their privileges.
    Teams(Box<teams::TeamsFlags>),
    /// Manage accounts, passwords and tokens.
    Accounts(accounts::AccountsFlags),
    /// Show and set quota guarantees and limits.
    Quota(quota::QuotaFlags),
    /// Set the partitions and limits of batch jobs, and show their usage.
    Queue(Box<queue::QueueFlags>),
    /// Show who changed what, who signed in, and who was refused.
    Audit(audit::AuditFlags),
}

pub(crate) fn run(flags: AdminFlags) -> anyhow::Result<ExitCode> {
    match flags.command {
        AdminCommand::Maintenance(flags) => maintenance::run(flags),
        AdminCommand::Teams(flags) => teams::run(*flags),
        AdminCommand::Accounts(flags) => accounts::run(flags),
        AdminCommand::Quota(flags) => quota::run(flags),
        AdminCommand::Queue(flags) => queue::run(*flags),
        AdminCommand::Audit(flags) => audit::run(flags),
    }
}
