//! Parses the command line, dispatches the subcommand, and maps errors to exit codes.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use clap::FromArgMatches;
use mesos_driver::run::NoMaster;

use crate::{Mesos, args, cli, commands, lists, logging, output};

impl Mesos {
    /// Runs the command line and returns its exit code. Call this first in `main`: agents re-execute this
    /// binary to launch containers.
    pub fn run(self) -> ExitCode {
        let code = run(&self);
        commands::reraise_sigint();
        code
    }
}

fn run(mesos: &Mesos) -> ExitCode {
    if let Some(code) = commands::slurm::run_if_invoked() {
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
    libprocess::open_files::raise_limit();
    let run = |matches| {
        args::run_with(&matches, || execute(cli::Command::from_arg_matches(&matches)?, mesos))
            .map_err(Failure::Failed)
    };
    let outcome = parse().and_then(run);
    match outcome.and_then(|code| crate::output::check_written().map(|()| code).map_err(Failure::Failed)) {
        Ok(code) => {
            logging::finish("");
            code
        }
        Err(Failure::Usage(error)) => {
            let code = if error.use_stderr() { USAGE } else { 0 };
            match error.print() {
                Err(error) if code == 0 && error.kind() != std::io::ErrorKind::BrokenPipe => {
                    report(&anyhow::anyhow!("could not write to stdout: {error}"))
                }
                _ => ExitCode::from(code),
            }
        }
        Err(Failure::Failed(error)) => report(&error),
    }
}

enum Failure {
    /// The command line is invalid, or requests `--help`.
    Usage(clap::Error),
    Failed(anyhow::Error),
}

fn parse() -> Result<clap::ArgMatches, Failure> {
    let given: Result<Vec<String>, _> = std::env::args_os().map(|word| word.into_string()).collect();
    let given = given.map_err(|word| {
        let text = format!("`{}` is not UTF-8", word.to_string_lossy());
        Failure::Usage(cli::command().error(clap::error::ErrorKind::InvalidUtf8, text))
    })?;
    let given = args::translate_legacy_commands(args::move_context_after_command(given));
    let mut command = args::complete(cli::command_for(given.get(1).map_or("", String::as_str)));
    if let [_, daemon, verb, ..] = &given[..]
        && matches!(&**daemon, "agent" | "master")
        && matches!(&**verb, "list" | "show")
    {
        let text =
            format!("`mesos {daemon}` runs one; `mesos {}` lists them", cli::path_of(&format!("{daemon}s")));
        return Err(Failure::Usage(command.error(clap::error::ErrorKind::InvalidSubcommand, text)));
    }
    if let Some(name) = given.get(1).filter(|it| cli::path_of(it) != **it) {
        let text = format!("there is no command `{name}`; did you mean `mesos {}`?", cli::path_of(name));
        return Err(Failure::Usage(command.error(clap::error::ErrorKind::InvalidSubcommand, text)));
    }
    // No Mesos variable has a non-UTF-8 value, so skip those.
    let variables = || {
        std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
    };
    let given = match given.get(1).and_then(|name| command.find_subcommand(name)) {
        Some(subcommand) => {
            if matches!(subcommand.get_name(), "agent" | "master") {
                for warning in args::misspelt_variables(subcommand, variables().map(|(name, _)| name)) {
                    mesos_api::try_eprintln!("mesos: warning: {warning}");
                }
            }
            let flags = args::normalize(subcommand, &given[2..], variables()).map_err(|error| {
                Failure::Usage(command.error(clap::error::ErrorKind::InvalidValue, error))
            })?;
            given[..2].iter().cloned().chain(flags).collect()
        }
        None => given,
    };
    let matches = command.try_get_matches_from_mut(given).map_err(Failure::Usage)?;
    let is_in_environment = |flag: &str| {
        variables().any(|(name, _)| name.eq_ignore_ascii_case(&format!("mesos_{}", flag.replace('-', "_"))))
    };
    let ineffective = args::check(&command, &matches, &is_in_environment).map_err(|error| {
        Failure::Usage(clap::Error::raw(clap::error::ErrorKind::ArgumentConflict, format!("{error}\n")))
    })?;
    for flag in ineffective {
        eprintln!("mesos: warning: {flag}");
    }
    Ok(matches)
}

fn execute(command: cli::Command, mesos: &Mesos) -> anyhow::Result<ExitCode> {
    use cli::Command;
    match command {
        Command::Init(flags) => commands::init::run(flags),
        Command::Join(flags) => commands::join::run(flags),
        Command::Master(flags) => commands::master::run(flags, mesos),
        Command::Agent(flags) => commands::agent::run(flags, mesos),
        Command::Local(flags) => commands::local::run(flags, mesos),
        Command::Run(flags) => commands::run::run(*flags),
        Command::Ps(flags) => commands::ps::run(flags),
        Command::Show(flags) => commands::show::run(flags),
        Command::Wait(flags) => commands::wait::run(flags),
        Command::Stop(flags) => commands::lifecycle::stop(flags),
        Command::Restart(flags) => commands::lifecycle::restart(flags),
        Command::Scale(flags) => commands::lifecycle::scale(flags),
        Command::Rollback(flags) => commands::lifecycle::rollback(flags),
        Command::Promote(flags) => commands::lifecycle::promote(flags),
        Command::Retry(flags) => commands::lifecycle::retry(flags),
        Command::Rm(flags) => commands::lifecycle::remove(flags),
        Command::Admin(flags) => commands::admin::run(flags),
        Command::Deploy(flags) => commands::deploy::run(*flags),
        Command::Simulate(flags) => commands::simulate::run(flags),
        Command::Pi(flags) => commands::pi::run(flags),
        Command::PiExecutor => commands::internal::pi_executor(),
        Command::Particles(flags) => commands::particles::run(flags),
        Command::ParticlesExecutor => commands::internal::particles_executor(),
        Command::Execute(flags) => commands::execute::run(*flags),
        Command::Submit(flags) => commands::submit::run(*flags),
        Command::Slurm(flags) => commands::slurm::run(flags),
        Command::Status(flags) => commands::status::run(flags),
        Command::Top(flags) => commands::top::run(flags),
        Command::Why(flags) => commands::why::run(flags),
        Command::Ui(flags) => commands::ui::run(flags),
        Command::Exec(flags) => commands::exec::run(flags),
        Command::Attach(flags) => commands::attach::run(flags),
        Command::Logs(flags) => commands::logs::run(flags),
        Command::Files(flags) => commands::files::run(flags),
        Command::Cp(flags) => commands::cp::run(flags),
        Command::Actors(flags) => commands::actors::run(flags),
        Command::Debug(flags) => commands::debug::run(flags),
        Command::Man { dir } => man(&dir),
        Command::Events(flags) => commands::events::run(flags),
        Command::Agents(flags) => commands::agents::run(*flags),
        Command::Frameworks(flags) => commands::frameworks::run(*flags),
        Command::Tasks(flags) => lists::run(&lists::TASKS, flags),
        Command::Roles(flags) => commands::roles::run(*flags),
        Command::Offers(flags) => lists::run(&lists::OFFERS, flags),
        Command::Reservations(flags) => commands::reservations::run(flags),
        Command::Secrets(flags) => commands::secrets::run(*flags),
        Command::Volumes(flags) => commands::volumes::run(flags),
        Command::Api(flags) => commands::api::run(flags),
        Command::Login(flags) => commands::login::login(flags),
        Command::Logout(flags) => commands::login::logout(flags),
        Command::Contexts(flags) => commands::contexts::run(flags),
        Command::Completion { shell } => {
            // Generate into a buffer, because clap_complete panics on write errors.
            let mut text = Vec::new();
            clap_complete::generate(shell, &mut args::complete(cli::command()), "mesos", &mut text);
            output::print(&String::from_utf8_lossy(&text));
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// Writes a man page for each command.
fn man(dir: &Path) -> anyhow::Result<ExitCode> {
    std::fs::create_dir_all(dir)?;
    clap_mangen::generate_to(args::complete(cli::command()), dir)
        .with_context(|| format!("could not write to `{}`", dir.display()))?;
    Ok(ExitCode::SUCCESS)
}

/// The exit code for an invalid command line.
const USAGE: u8 = 2;
/// The exit code if no master responded.
const NO_MASTER: u8 = 5;

/// Prints the error and its causes to stderr.
fn report(error: &anyhow::Error) -> ExitCode {
    let mut text = format!("mesos: {error}\n");
    text.extend(error.chain().skip(1).map(|cause| format!("  because: {cause}\n")));
    logging::finish(&crate::book::with_links(&text));
    if error.chain().any(|cause| cause.is::<NoMaster>()) {
        return ExitCode::from(NO_MASTER);
    }
    error
        .downcast_ref::<crate::error::CommandError>()
        .map_or(ExitCode::FAILURE, |error| ExitCode::from(error.exit_code()))
}
