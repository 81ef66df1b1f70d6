//! `--json`, which every command has.

use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches, Command};

use crate::output::{capture, has_printed, outln};

const JSON: &str = "json_report";
/// The commands without a result: they run until they are stopped, or write an archive or a script. Slurm's have their own flags.
const WITHOUT: &[&str] = &["agent", "attach", "completion", "export", "local", "master", "slurm", "top"];

/// Adds the flag to `command` and its subcommands, unless they define it themselves.
pub(super) fn add(command: Command) -> Command {
    if WITHOUT.contains(&command.get_name()) {
        return command;
    }
    let json = Arg::new(JSON).long("json").action(ArgAction::SetTrue);
    let only_groups = command.has_subcommands() && command.get_arguments().next().is_none();
    let lacks = !only_groups && command.get_arguments().all(|it| it.get_long() != Some("json"));
    command
        .args(
            lacks.then(|| json.help("Print the result as one JSON object. The usual output goes to stderr")),
        )
        .mut_subcommands(add)
}

/// Calls `run`. With `--json`, stdout always gets JSON: what the command prints itself, or else a report.
pub(crate) fn run_with(
    matches: &ArgMatches,
    run: impl Fn() -> anyhow::Result<ExitCode>,
) -> anyhow::Result<ExitCode> {
    let is_set = |id| {
        std::iter::successors(Some(matches), |it| Some(it.subcommand()?.1))
            .any(|it| matches!(it.try_get_one(id), Ok(Some(&true))))
    };
    let (result, mut report) = if is_set(JSON) { capture(run) } else { (run(), Default::default()) };
    if is_set(JSON) || is_set("json") && result.is_err() && !has_printed() {
        report
            .fields
            .insert("ok".to_owned(), result.as_ref().is_ok_and(|it| *it == ExitCode::SUCCESS).into());
        report.fields.insert("output".to_owned(), report.text.lines().collect());
        report
            .fields
            .extend(result.as_ref().err().map(|error| ("error".to_owned(), format!("{error:#}").into())));
        outln!("{}", serde_json::Value::Object(report.fields));
    }
    result
}
