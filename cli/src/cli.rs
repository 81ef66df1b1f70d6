//! The entry point of the `mesos` binary, and the commands that it adds to those of [`mesos_cli`].

use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches, Subcommand};
use mesos_cli::args::combinations::Rules;

use crate::commands::agent::AgentFlags;
use crate::commands::execute::ExecuteFlags;
use crate::commands::init::InitFlags;
use crate::commands::join::JoinFlags;
use crate::commands::local::LocalFlags;
use crate::commands::master::MasterFlags;
use crate::commands::particles::ParticlesFlags;
use crate::commands::pi::PiFlags;
use crate::commands::simulate::SimulateFlags;
use crate::commands::slurm::SlurmFlags;
use crate::commands::{self, masters, nodes};
use crate::{Mesos, args};

mesos_cli::subcommands! {
    /// Create a secure cluster, with a master and an agent on this machine.
    Init(InitFlags),
    /// Add this machine to a cluster.
    Join(JoinFlags),
    /// Run a master.
    #[command(version)]
    Master(Box<MasterFlags>),
    /// Run an agent.
    #[command(version)]
    Agent(Box<AgentFlags>),
    /// Run a single-process cluster for development.
    Local(LocalFlags),
    /// Simulate a cluster in virtual time and report allocations.
    Simulate(SimulateFlags),
    /// Estimate π on a cluster by Monte Carlo sampling.
    Pi(PiFlags),
    #[command(hide = true)]
    PiExecutor,
    /// Compute where particles land, from a file of trajectories.
    Particles(ParticlesFlags),
    #[command(hide = true)]
    ParticlesExecutor,
    /// Run a command as a task and stream its output.
    Execute(Box<ExecuteFlags>),
    /// Run Slurm's commands, such as sbatch, or install links to them.
    Slurm(SlurmFlags),
}

// The part of `mesos admin` that works on a machine's daemons and files. A doc comment would replace the summary of `admin`.
#[derive(Subcommand, Debug)]
enum AdminCommand {
    /// List and remove machines, and create join tokens.
    Nodes(Box<nodes::NodesFlags>),
    /// List, add and remove masters, and back up and restore the cluster.
    Masters(Box<masters::MastersFlags>),
}

impl Mesos {
    /// Runs the command line and returns its exit code. Call this first in `main`: agents re-execute this
    /// binary to launch containers.
    pub fn run(self) -> ExitCode {
        if let Some(code) = commands::slurm::run_if_invoked() {
            mesos_cli::signals::reraise_sigint();
            return code;
        }
        // Agents spawn these for every task, so they bypass flag parsing.
        let mut given = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
        match (given.next().as_deref(), given.next().as_deref()) {
            (Some("containerizer"), Some("fork-server")) => return commands::internal::fork_server(),
            (Some("containerizer"), Some("supervisor")) => return commands::internal::supervisor(),
            (Some("containerizer"), Some("reclaim")) => return commands::internal::reclaim(),
            (Some("containerizer"), Some("docker")) => return commands::internal::docker(),
            (Some("containerizer"), Some("terminal")) => return commands::internal::terminal(),
            (Some("executor"), Some("command")) => return commands::internal::command_executor(),
            (Some("executor"), Some("default")) => return commands::internal::default_executor(),
            (Some("executor"), Some("batch")) => return mesos_batch_worker::main(),
            _ => {}
        }
        mesos_cli::main(&Daemons(&self))
    }
}

struct Daemons<'a>(&'a Mesos);

impl mesos_cli::Extension for Daemons<'_> {
    fn define(&self, root: clap::Command, only: Option<&str>) -> clap::Command {
        let root = define_subcommands(root, only);
        if root.find_subcommand("admin").is_some() {
            root.mut_subcommand("admin", AdminCommand::augment_subcommands)
        } else {
            root
        }
    }

    fn normalize(
        &self,
        command: &clap::Command,
        given: &[String],
        env: Vec<(String, String)>,
    ) -> Result<Vec<String>, args::FlagError> {
        if matches!(command.get_name(), "agent" | "master") {
            args::misspelt_variables(command, env.iter().map(|(name, _)| name.clone()))
                .iter()
                .for_each(|it| eprintln!("mesos: warning: {it}"));
        }
        args::normalize(command, given, env.into_iter())
    }

    fn rules(&self) -> Rules {
        args::RULES
    }

    fn run(&self, matches: &ArgMatches) -> Option<anyhow::Result<ExitCode>> {
        match matches.subcommand()? {
            ("admin", admin) => AdminCommand::has_subcommand(admin.subcommand_name()?).then(|| {
                match AdminCommand::from_arg_matches(admin)? {
                    AdminCommand::Nodes(flags) => nodes::run(*flags),
                    AdminCommand::Masters(flags) => masters::run(*flags),
                }
            }),
            (name, _) => {
                Command::has_subcommand(name).then(|| execute(Command::from_arg_matches(matches)?, self.0))
            }
        }
    }
}

fn execute(command: Command, mesos: &Mesos) -> anyhow::Result<ExitCode> {
    match command {
        Command::Init(flags) => commands::init::run(flags),
        Command::Join(flags) => commands::join::run(flags),
        Command::Master(flags) => commands::master::run(flags, mesos),
        Command::Agent(flags) => commands::agent::run(flags, mesos),
        Command::Local(flags) => commands::local::run(flags, mesos),
        Command::Simulate(flags) => commands::simulate::run(flags),
        Command::Pi(flags) => commands::pi::run(flags),
        Command::PiExecutor => commands::internal::pi_executor(),
        Command::Particles(flags) => commands::particles::run(flags),
        Command::ParticlesExecutor => commands::internal::particles_executor(),
        Command::Execute(flags) => commands::execute::run(*flags),
        Command::Slurm(flags) => commands::slurm::run(flags),
    }
}

/// Builds the clap command with all subcommands.
pub(crate) fn command() -> clap::Command {
    mesos_cli::cli::command(&Daemons(&Mesos::new()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definitions_of_the_flags_are_consistent() {
        crate::args::complete(command()).debug_assert();
    }

    #[test]
    fn only_the_daemons_have_underscores_in_their_flags() {
        let mut commands = vec![command()];
        while let Some(command) = commands.pop() {
            let names = command.get_arguments().filter_map(clap::Arg::get_long);
            let wrong = Vec::from_iter(names.filter(|it| it.contains('_')));
            assert!(wrong.is_empty(), "{}: {wrong:?}", command.get_name());
            commands.extend(
                command.get_subcommands().filter(|it| !matches!(it.get_name(), "master" | "agent")).cloned(),
            );
        }
    }

    #[test]
    fn no_client_flag_shows_a_boolean_value() {
        let mut commands = vec![crate::args::complete(command())];
        while let Some(mut command) = commands.pop() {
            assert!(!command.render_long_help().to_string().contains("BOOL"), "{}", command.get_name());
            commands.extend(
                command.get_subcommands().filter(|it| !matches!(it.get_name(), "master" | "agent")).cloned(),
            );
        }
    }

    #[test]
    fn the_help_names_every_command() {
        let (command, help) = (command(), command().render_help().to_string());
        for name in command.get_subcommands().filter(|it| !it.is_hide_set()).map(clap::Command::get_name) {
            assert!(
                help.contains(&format!("\n  {name} "))
                    || help.contains(&format!(" {name},"))
                    || help.contains(&format!(" {name}\n")),
                "{name}"
            );
        }
    }
}
