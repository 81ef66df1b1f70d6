//! The flags that every command has, unless it defines them itself: `--json`, and `--watch` for a list.

use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches, Command};

use crate::output::{WatchFrame, capture, outln, watch};

const JSON: &str = "json_report";
const WATCH: &str = "watch_by_polling";
/// The commands that run until they are stopped, or whose stdout is a stream of something else.
#[rustfmt::skip]
const STREAMING: &[&str] = &["agent", "api", "attach", "completion", "exec", "execute", "export", "files", "local", "master", "slurm", "top"];

/// Adds the flags to `command` and its subcommands.
pub(super) fn add(command: Command) -> Command {
    if STREAMING.contains(&command.get_name()) {
        return command;
    }
    let has = |name| command.get_arguments().any(|it| it.get_long() == Some(name));
    let json = Arg::new(JSON)
        .long("json")
        .help("Print the result as one JSON object. The usual output goes to stderr");
    let watch = Arg::new(WATCH).short('w').long("watch").help("Keep running and print changes");
    let only_groups = command.has_subcommands() && command.get_arguments().next().is_none();
    let missing = [
        (!only_groups && !has("json")).then_some(json),
        (has("no-header") && !has("watch")).then_some(watch),
    ];
    command.args(missing.into_iter().flatten().map(|it| it.action(ArgAction::SetTrue))).mut_subcommands(add)
}

/// Calls `run` as these flags say.
pub(crate) fn run_with(
    matches: &ArgMatches,
    run: impl Fn() -> anyhow::Result<ExitCode>,
) -> anyhow::Result<ExitCode> {
    let is_set = |id| {
        std::iter::successors(Some(matches), |it| Some(it.subcommand()?.1))
            .any(|it| matches!(it.try_get_one(id), Ok(Some(&true))))
    };
    if is_set(WATCH) {
        let mut earlier = String::new();
        return watch(|| {
            let (result, captured) = capture(false, &run);
            let whole = result.map(|_| captured.text)?;
            let delta = if std::mem::replace(&mut earlier, whole.clone()) == whole {
                String::new()
            } else {
                whole.clone()
            };
            Ok(WatchFrame { whole, delta })
        });
    }
    if !is_set(JSON) {
        return run();
    }
    let (result, mut report) = capture(true, run);
    report.fields.insert("ok".to_owned(), result.as_ref().is_ok_and(|it| *it == ExitCode::SUCCESS).into());
    report.fields.insert("output".to_owned(), report.text.lines().collect());
    report
        .fields
        .extend(result.as_ref().err().map(|error| ("error".to_owned(), format!("{error:#}").into())));
    outln!("{}", serde_json::Value::Object(report.fields));
    result
}
