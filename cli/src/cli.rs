//! The entry point of the `mesos` binary, and the commands that it adds to those of [`mesos_cli`].

use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches, Subcommand};
use mesos_cli::args::combinations::Rules;

use crate::commands::{self, *};
use crate::{Mesos, args};

mesos_cli::subcommands! {
    |mesos: &Mesos|
    /// Create a secure cluster, with a master and an agent on this machine.
    Init(it: init::InitFlags) => init::run(*it, command()),
    /// Add this machine to a cluster.
    Join(it: join::JoinFlags) => join::run(*it, command()),
    /// Run a master.
    #[command(version)]
    Master(it: master::MasterFlags) => master::run(it, mesos),
    /// Run an agent.
    #[command(version)]
    Agent(it: agent::AgentFlags) => agent::run(it, mesos),
    /// Run a single-process cluster for development.
    Local(it: local::LocalFlags) => local::run(*it, mesos),
    /// Simulate a cluster in virtual time and report allocations.
    Simulate(it: simulate::SimulateFlags) => simulate::run(*it),
    /// Estimate π on a cluster by Monte Carlo sampling.
    Pi(it: pi::PiFlags) => pi::run(*it),
    #[command(hide = true)]
    PiExecutor => internal::pi_executor(),
    /// Compute where particles land, from a file of trajectories.
    Particles(it: particles::ParticlesFlags) => particles::run(*it),
    #[command(hide = true)]
    ParticlesExecutor => internal::particles_executor(),
    /// Run a command as a task and stream its output.
    Execute(it: execute::ExecuteFlags) => execute::run(*it),
    /// Run Slurm's commands, such as sbatch, or install links to them.
    Slurm(it: slurm::SlurmFlags) => slurm::run(*it),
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
                    AdminCommand::Masters(flags) => masters::run(*flags, command()),
                }
            }),
            (name, _) => {
                Command::has_subcommand(name).then(|| Command::from_arg_matches(matches)?.execute(self.0))
            }
        }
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
    fn everyday_commands_do_not_speak_of_the_objects_of_mesos() {
        let everyday = "deploy run submit ps show logs why exec cp wait stop restart scale rollback promote retry rm status ui login \
                        secrets volumes local";
        let mut mesos = crate::args::complete(command());
        for name in everyday.split(' ') {
            let help = mesos.find_subcommand_mut(name).unwrap().render_long_help().to_string().to_lowercase();
            for word in
                ["offer", "framework", "role", "executor", "reservation", "marathon", " app ", " apps "]
            {
                assert!(!help.contains(word), "`mesos {name} --help` has `{word}`");
            }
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
