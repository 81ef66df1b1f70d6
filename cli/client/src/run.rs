//! Parses the command line, dispatches the subcommand, and maps errors to exit codes.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use clap::FromArgMatches;
use mesos_driver::run::NoMaster;

use crate::args::combinations::Rules;
use crate::command_path::path_of;
use crate::{args, cli, logging, output, signals};

/// Adds commands to those of this crate. `()` adds none.
pub trait Extension {
    /// Adds its subcommand `only` to `root`, if it has that. `None` adds all.
    fn define(&self, root: clap::Command, _only: Option<&str>) -> clap::Command {
        root
    }

    /// Calls [`args::normalize`] for a subcommand.
    fn normalize(
        &self,
        command: &clap::Command,
        given: &[String],
        env: Vec<(String, String)>,
    ) -> Result<Vec<String>, args::FlagError> {
        args::normalize(command, given, env.into_iter(), &mut |_, _| Ok(false))
    }

    /// Says which flags of its commands have no effect together.
    fn rules(&self) -> Rules {
        Rules::default()
    }

    /// Runs the command, or returns `None` if it is not its own.
    fn run(&self, _matches: &clap::ArgMatches) -> Option<anyhow::Result<ExitCode>> {
        None
    }
}

impl Extension for () {}

/// Runs the command line of this process, and returns its exit code. After Ctrl-C, ends the process by SIGINT instead.
pub fn main(extension: &dyn Extension) -> ExitCode {
    let code = run(extension);
    signals::reraise_sigint();
    code
}

fn run(extension: &dyn Extension) -> ExitCode {
    libprocess::open_files::raise_limit();
    let run = |matches| {
        args::run_with(&matches, || {
            extension
                .run(&matches)
                .unwrap_or_else(|| cli::Command::from_arg_matches(&matches)?.execute(extension))
        })
        .map_err(Failure::Failed)
    };
    let outcome = parse(extension).and_then(run);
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

fn parse(extension: &dyn Extension) -> Result<clap::ArgMatches, Failure> {
    let given: Result<Vec<String>, _> = std::env::args_os().map(|word| word.into_string()).collect();
    let given = given.map_err(|word| {
        let text = format!("`{}` is not UTF-8", word.to_string_lossy());
        Failure::Usage(cli::command(extension).error(clap::error::ErrorKind::InvalidUtf8, text))
    })?;
    let given = args::translate_legacy_commands(args::move_context_after_command(given));
    let mut command = args::complete(cli::command_for(given.get(1).map_or("", String::as_str), extension));
    if let [_, daemon, verb, ..] = &given[..]
        && matches!(&**daemon, "agent" | "master")
        && matches!(&**verb, "list" | "show")
    {
        let text =
            format!("`mesos {daemon}` runs one; `mesos {}` lists them", path_of(&format!("{daemon}s")));
        return Err(Failure::Usage(command.error(clap::error::ErrorKind::InvalidSubcommand, text)));
    }
    if let Some(name) = given
        .get(1)
        .filter(|it| !it.starts_with('-') && *it != "help" && command.find_subcommand(it).is_none())
    {
        let tip = cli::meant_by(name, &command)
            .map_or("see `mesos --help`".to_owned(), |it| format!("did you mean `mesos {it}`?"));
        let text = format!("there is no command `{name}`; {tip}");
        return Err(Failure::Usage(command.error(clap::error::ErrorKind::InvalidSubcommand, text)));
    }
    // No Mesos variable has a non-UTF-8 value, so skip those.
    let variables = || {
        std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
    };
    let given = match given.get(1).and_then(|name| command.find_subcommand(name)) {
        Some(subcommand) => {
            let flags =
                extension.normalize(subcommand, &given[2..], variables().collect()).map_err(|error| {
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
    let ineffective =
        args::check(&command, &matches, &is_in_environment, extension.rules()).map_err(|error| {
            Failure::Usage(clap::Error::raw(clap::error::ErrorKind::ArgumentConflict, format!("{error}\n")))
        })?;
    for flag in ineffective {
        eprintln!("mesos: warning: {flag}");
    }
    Ok(matches)
}

pub(crate) fn completion(shell: clap_complete::Shell, extension: &dyn Extension) -> ExitCode {
    // Generate into a buffer, because clap_complete panics on write errors.
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut args::complete(cli::command(extension)), "mesos", &mut text);
    output::print(&String::from_utf8_lossy(&text));
    ExitCode::SUCCESS
}

/// Writes a man page for each command.
pub(crate) fn man(dir: &Path, extension: &dyn Extension) -> anyhow::Result<ExitCode> {
    std::fs::create_dir_all(dir)?;
    clap_mangen::generate_to(args::complete(cli::command(extension)), dir)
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
    if error.chain().any(|cause| {
        cause.is::<NoMaster>() || matches!(cause.downcast_ref(), Some(mesos_client::Error::NoLeader(_)))
    }) {
        return ExitCode::from(NO_MASTER);
    }
    error
        .downcast_ref::<crate::error::CommandError>()
        .map_or(ExitCode::FAILURE, |error| ExitCode::from(error.exit_code()))
}
