//! Normalizes the flag syntax of Apache Mesos to the single form that clap parses. Mesos accepts names in any
//! case, with underscores or dashes, `--no-name` for booleans, `MESOS_NAME` environment variables, and
//! `file://` values.
//!
//! No part of a command line is silently ignored. `verbs.rs` rejects a verb in a filter, and
//! `combinations.rs` lists the flags that require or exclude other flags.

pub mod combinations;
mod common;
mod verbs;

use std::any::TypeId;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Command};
use combinations::{IneffectiveFlag, Invocation, Rules};
pub(crate) use common::run_with;
use verbs::VerbError;

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum FlagError {
    #[error("flag `--{0}` is given twice")]
    Duplicate(String),
    #[error("`--no-{0}` is invalid, because `--{0}` is not a boolean flag")]
    NotBoolean(String),
    #[error("`--no-{0}` takes no value; write `--{0}=false`")]
    NegatedWithValue(String),
    #[error("`{value}` for `--{flag}` is neither true nor false")]
    NotTrueOrFalse { flag: String, value: String },
    #[error("could not read the value of `--{flag}` from `{path}`: {reason}")]
    File { flag: String, path: String, reason: String },
    #[error("`--{flag}`, or MESOS_{} in the environment, is not supported: {why}", flag.to_ascii_uppercase())]
    Refused { flag: String, why: &'static str },
    #[error(transparent)]
    Verb(#[from] VerbError),
    #[error(transparent)]
    IneffectiveFlag(#[from] IneffectiveFlag),
}

/// Rejects a parsed command line if part of it would be ignored. Returns the ineffective daemon flags that
/// only cause a warning.
pub fn check(
    mesos: &Command,
    matches: &ArgMatches,
    is_in_environment: &dyn Fn(&str) -> bool,
    more: Rules,
) -> Result<Vec<IneffectiveFlag>, FlagError> {
    let (mut command, mut matches, mut path) = (mesos, matches, Vec::new());
    while let Some((name, inner)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        (command, matches) = (subcommand, inner);
        path.push(name);
    }
    let path = path.join(" ");
    verbs::check(&path, command, matches)?;
    Ok(Invocation { path: &path, command, matches, is_in_environment }.check(more)?)
}

#[derive(Clone)]
struct Flag {
    /// Without the `no-` of a switch that turns something off.
    name: String,
    boolean: bool,
    /// For a flag that takes no value, what its presence means.
    switch: Option<bool>,
    /// False for a switch.
    has_value: bool,
    /// Whether the next argument is its value, unless it has one after `=`.
    takes_next: bool,
    repeatable: bool,
    /// Whether the value is a comma-separated list. A list read from a file may have one entry per line, and
    /// comments.
    is_list: bool,
    file_url: FileUrl,
}

/// How to handle a value such as `file:///etc/mesos/value`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FileUrl {
    /// Substitute the file's contents.
    Read,
    /// Substitute the file's path, because the flag takes a path.
    ToPath,
    Keep,
}

/// Flags that keep the URL, because the file is re-read at run time.
const KEEP_FILE_URL: &[&str] = &["master", "docker_config"];

/// Normalizes a command's arguments and adds the flags set in `env`, the environment. Flags in `given` take
/// precedence, and unknown variables are ignored. `drops` takes the name and the value of a flag that the
/// command lacks, and returns whether to leave it out.
pub fn normalize(
    command: &Command,
    given: &[String],
    env: impl Iterator<Item = (String, String)>,
    drops: &mut impl FnMut(&str, Option<&str>) -> Result<bool, FlagError>,
) -> Result<Vec<String>, FlagError> {
    let flags = flags(command);
    // Clap would parse `drain` as a filter in `mesos agents --master=m1 drain a71`, so move the flags after
    // it.
    if command.is_args_conflicts_with_subcommands_set()
        && let Some(at) = first_positional(&flags, given)
        && let Some(inner) = command.find_subcommand(&given[at])
    {
        let rest: Vec<_> = given[..at].iter().chain(&given[at + 1..]).cloned().collect();
        let rest = normalize(inner, &rest, env, drops)?;
        return Ok(std::iter::once(given[at].clone()).chain(rest).collect());
    }
    let mut out = Vec::new();
    let mut seen = BTreeSet::new();
    let mut rest = given.iter();
    // In `mesos exec web ls --all`, the flags after the second word belong to another program.
    let (program_at, mut n_words) = (command.get_positionals().position(Arg::is_trailing_var_arg_set), 0);
    while let Some(arg) = rest.next() {
        if arg == "--" {
            out.push(arg.clone());
            out.extend(rest.cloned());
            break;
        }
        let spelled_out = long_form(command, arg);
        let Some(body) =
            spelled_out.as_ref().unwrap_or(arg).strip_prefix("--").filter(|body| !body.is_empty())
        else {
            out.push(arg.clone());
            n_words += usize::from(!arg.starts_with('-'));
            if program_at.is_some_and(|at| n_words > at) {
                out.extend(rest.cloned());
                break;
            }
            continue;
        };
        let (name, value) = match body.split_once('=') {
            Some((name, value)) => (underscored(name), Some(value.to_owned())),
            None => (underscored(body), None),
        };
        // Daemons have no positional arguments, so this is the value of a flag of Apache Mesos.
        let next_word = rest.as_slice().first().map(String::as_str).filter(|next| !next.starts_with('-'));
        let (flag, value) = if let Some(flag) = flags.get(&name) {
            // The value may be the next argument: `--port 5050`.
            let value = if flag.takes_next { value.or_else(|| rest.next().cloned()) } else { value };
            (flag, value)
        } else if let Some(flag) = name.strip_prefix("no_").and_then(|name| flags.get(name)) {
            if !flag.boolean {
                return Err(FlagError::NotBoolean(flag.name.clone()));
            }
            if value.is_some_and(|value| !value.is_empty()) {
                return Err(FlagError::NegatedWithValue(flag.name.clone()));
            }
            (flag, Some("false".to_owned()))
        } else if drops(&name, value.as_deref().or(next_word))? {
            if value.is_none() && next_word.is_some() {
                rest.next();
            }
            continue;
        } else {
            // Clap reports the unknown flag.
            out.push(arg.clone());
            continue;
        };
        if !seen.insert(&flag.name) && !flag.repeatable {
            return Err(FlagError::Duplicate(flag.name.clone()));
        }
        out.extend(flag.argument(value)?);
    }
    // `--context` on the command line overrides MESOS_MASTER, and `--master` overrides MESOS_CONTEXT.
    let names_cluster = |name: &str| matches!(name, "master" | "context");
    let has_cluster = seen.iter().any(|name| names_cluster(name));
    let mut variables: BTreeMap<&String, (&Flag, String)> = BTreeMap::new();
    for (name, value) in env {
        let Some(name) = name.to_ascii_lowercase().strip_prefix("mesos_").map(underscored) else { continue };
        if let Some(flag) = flags.get(&name) {
            // MESOS_MASTER is an address, not a value for the switch of `mesos join --master`.
            let is_ignored = names_cluster(&flag.name) && (has_cluster || flag.boolean);
            if !is_ignored && !seen.contains(&flag.name) {
                variables.insert(&flag.name, (flag, value));
            }
        } else {
            drops(&name, Some(&value))?;
        }
    }
    for (flag, value) in variables.into_values() {
        // At the front, because `--` ends the flags.
        out.splice(..0, flag.argument(Some(value))?);
    }
    Ok(out)
}

/// Returns `--interactive=false` for `-i=false`, which Docker's users write.
fn long_form(command: &Command, arg: &str) -> Option<String> {
    let (short, value) = arg.strip_prefix('-')?.split_once('=')?;
    let flag = command
        .get_arguments()
        .find(|it| has_type::<bool>(it) && it.get_short().is_some_and(|it| short.parse() == Ok(it)))?;
    Some(format!("--{}={value}", flag.get_long()?))
}

/// Returns the index of the first positional argument.
fn first_positional(flags: &BTreeMap<String, Flag>, given: &[String]) -> Option<usize> {
    let mut at = 0;
    while let Some(flag) = given.get(at)?.strip_prefix("--") {
        if flag.is_empty() {
            return None;
        }
        // The value may be the next argument.
        let has_value = flags.get(&underscored(flag)).is_some_and(|flag| flag.takes_next);
        at += if has_value { 2 } else { 1 };
    }
    Some(at)
}

/// Translates the syntax of the Apache Mesos CLI: `mesos task exec web` becomes `mesos exec web`, and `mesos
/// agent inspect a71` becomes `mesos agents inspect a71`.
pub(crate) fn translate_legacy_commands(mut given: Vec<String>) -> Vec<String> {
    let noun_and_verb = given.get(1..3).map(|words| (words[0].as_str(), words[1].as_str()));
    match noun_and_verb {
        Some(("task", "exec" | "attach")) => drop(given.remove(1)),
        Some(("agent", "inspect")) => given[1].push('s'),
        _ => {}
    }
    given
}

/// Rewrites `mesos --context test agents` to `mesos agents --context test`.
pub(crate) fn move_context_after_command(mut given: Vec<String>) -> Vec<String> {
    let n_words = match given.get(1).map(String::as_str) {
        Some("--context") => 2,
        Some(word) if word.starts_with("--context=") => 1,
        _ => return given,
    };
    if given.len() > 1 + n_words {
        let context: Vec<_> = given.drain(1..=n_words).collect();
        // Arguments after `--` belong to another program. For `exec` the `--` is optional.
        let exec = given.iter().take(3).position(|word| word == "exec").map(|at| at + 1);
        let exec = exec.filter(|end| *end == 2 || given[1] == "task");
        let end = exec.or_else(|| given.iter().position(|word| word == "--")).unwrap_or(given.len());
        let rest = given.split_off(end);
        given.extend(context.into_iter().chain(rest));
    }
    given
}

/// Adds the [common] flags, and makes switches of the boolean flags that have a value.
pub fn complete(command: Command) -> Command {
    with_switches(common::add(command))
}

/// For a daemon, `--quiet` means `--quiet=true`. Other commands get the pair `--tty` and `--no-tty`.
fn with_switches(command: Command) -> Command {
    let is_boolean = |arg: &Arg| has_type::<bool>(arg) && matches!(arg.get_action(), ArgAction::Set);
    let is_daemon = matches!(command.get_name(), "master" | "agent");
    let negation = |arg: &Arg| format!("no-{}", arg.get_long().unwrap_or_default());
    let negations =
        Vec::from_iter(command.get_arguments().filter(|it| !is_daemon && is_boolean(it)).map(|arg| {
            let help = format!("The opposite of --{}", arg.get_long().unwrap_or_default());
            Arg::new(negation(arg))
                .long(negation(arg))
                .action(ArgAction::SetTrue)
                .conflicts_with(arg.get_id())
                .help(help)
                .hide(arg.is_hide_set())
        }));
    let switch = |arg: Arg| match (is_boolean(&arg), negation(&arg)) {
        (false, _) => arg,
        _ if is_daemon => {
            arg.num_args(0..=1).require_equals(true).default_missing_value("true").value_name("BOOL")
        }
        (_, negation) => arg
            .num_args(0)
            .value_names([""; 0])
            .default_missing_value("true")
            .default_value_if(negation, "true", "false"),
    };
    command.mut_args(switch).args(negations).mut_subcommands(with_switches)
}

fn has_type<T: 'static>(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<T>()
}

pub fn underscored(name: &str) -> String {
    name.to_ascii_lowercase().replace('-', "_")
}

/// Returns the names and aliases of a command's flags, with underscores.
pub fn names(command: &Command) -> BTreeSet<String> {
    flags(command).into_keys().collect()
}

/// Returns a command's flags, keyed by name and by alias.
fn flags(command: &Command) -> BTreeMap<String, Flag> {
    let mut flags = BTreeMap::new();
    for arg in command.get_arguments() {
        let Some(name) = arg.get_long() else { continue };
        let switch = match arg.get_action() {
            ArgAction::SetTrue => Some(true),
            ArgAction::SetFalse => Some(false),
            _ => None,
        };
        // The negation of another flag is a value of that flag.
        if name
            .strip_prefix("no-")
            .is_some_and(|name| command.get_arguments().any(|it| it.get_long() == Some(name)))
        {
            continue;
        }
        let name = name.strip_prefix("no-").filter(|_| switch == Some(false)).unwrap_or(name);
        let boolean = switch.is_some() || has_type::<bool>(arg);
        let flag = Flag {
            name: name.to_owned(),
            switch,
            boolean,
            has_value: arg.get_num_args().is_none_or(|it| it.takes_values()),
            takes_next: !boolean && !arg.is_require_equals_set(),
            repeatable: matches!(arg.get_action(), ArgAction::Append),
            is_list: arg.get_value_delimiter() == Some(','),
            file_url: match name {
                _ if has_type::<PathBuf>(arg) => FileUrl::ToPath,
                name if KEEP_FILE_URL.contains(&name) => FileUrl::Keep,
                _ => FileUrl::Read,
            },
        };
        for name in arg.get_all_aliases().unwrap_or_default().into_iter().chain([name]) {
            flags.insert(underscored(name), flag.clone());
        }
    }
    flags
}

impl Flag {
    /// Formats the flag and its value as one argument for clap. A switch with its default value needs none.
    fn argument(&self, value: Option<String>) -> Result<Option<String>, FlagError> {
        let name = &self.name;
        let Some(value) = value.or(self.boolean.then(String::new)) else {
            return Ok(Some(format!("--{name}")));
        };
        let value = match (value.strip_prefix("file://"), self.file_url) {
            (None, _) | (_, FileUrl::Keep) => value,
            (Some(path), FileUrl::ToPath) => path.to_owned(),
            (Some(path), FileUrl::Read) => match std::fs::read_to_string(path) {
                Ok(content) if self.is_list => entries(&content).join(","),
                Ok(content) => content.trim_end().to_owned(),
                Err(error) => {
                    let (flag, path) = (name.clone(), path.to_owned());
                    return Err(FlagError::File { flag, path, reason: error.to_string() });
                }
            },
        };
        if !self.boolean {
            return Ok(Some(format!("--{name}={value}")));
        }
        let is_on = match value.to_ascii_lowercase().as_str() {
            "" | "true" | "1" => true,
            "false" | "0" => false,
            _ => return Err(FlagError::NotTrueOrFalse { flag: name.clone(), value }),
        };
        Ok(match self.switch {
            None if self.has_value => Some(format!("--{name}={is_on}")),
            sets => sets
                .is_none_or(|it| it == is_on)
                .then(|| format!("--{}{name}", if is_on { "" } else { "no-" })),
        })
    }
}

/// Returns the lines of a list file, without blank lines and `#` comments.
pub fn entries(file: &str) -> Vec<&str> {
    file.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalize(
        command: &Command,
        given: &[String],
        env: impl Iterator<Item = (String, String)>,
    ) -> Result<Vec<String>, FlagError> {
        super::normalize(command, given, env, &mut |_, _| Ok(false))
    }

    #[test]
    fn a_list_in_a_file_may_have_lines_and_comments() {
        assert_eq!(entries("# The cluster\nm1\n\n m2,m3 \n"), ["m1", "m2,m3"]);
    }

    fn command() -> Command {
        let boolean = Arg::new("quiet").long("quiet").value_parser(clap::value_parser!(bool));
        Command::new("test")
            .arg(Arg::new("work_dir").long("work_dir"))
            .arg(Arg::new("port").long("port"))
            .arg(Arg::new("role_sorter").long("role_sorter").alias("user_sorter"))
            .arg(Arg::new("credentials").long("credentials").value_parser(clap::value_parser!(PathBuf)))
            .arg(Arg::new("master").long("master"))
            .arg(boolean)
    }

    fn check(given: &[&str], env: &[(&str, &str)]) -> Result<Vec<String>, FlagError> {
        let given: Vec<String> = given.iter().map(|s| (*s).to_owned()).collect();
        normalize(&command(), &given, env.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())))
    }

    #[test]
    fn names_may_have_capitals_and_dashes_and_values_may_follow() {
        assert_eq!(
            check(&["--Work-Dir=/x", "--port", "5050", "--quiet"], &[]).unwrap(),
            ["--work_dir=/x", "--port=5050", "--quiet=true"]
        );
    }

    #[test]
    fn a_context_may_come_before_the_command() {
        let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        for (given, moved) in [
            ("mesos --context a tasks x", "mesos tasks x --context a"),
            ("mesos --context=a agents drain a71", "mesos agents drain a71 --context=a"),
            ("mesos --context a exec web -- ls -l", "mesos exec --context a web -- ls -l"),
            ("mesos --context a task exec web ls", "mesos task exec --context a web ls"),
        ] {
            assert_eq!(move_context_after_command(words(given)), words(moved));
        }
        assert_eq!(move_context_after_command(words("mesos --context a")), words("mesos --context a"));
    }

    #[test]
    fn flags_may_come_before_a_subcommand() {
        let inner = Command::new("drain").arg(Arg::new("master").long("master")).arg(Arg::new("agent"));
        let command = command().args_conflicts_with_subcommands(true).subcommand(inner);
        let check = |given: &str| {
            let given: Vec<_> = given.split(' ').map(str::to_owned).collect();
            normalize(&command, &given, std::iter::empty()).unwrap().join(" ")
        };
        assert_eq!(check("--master m1 drain a71"), "drain --master=m1 a71");
        assert_eq!(check("--master=m1 drain a71"), "drain --master=m1 a71");
        assert_eq!(check("--quiet --master drain a71"), "--quiet=true --master=drain a71");
        assert_eq!(check("-- drain"), "-- drain");
    }

    #[test]
    fn old_names_of_commands_mean_the_new_ones() {
        let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        for (old, new) in [
            ("mesos task exec web -- ls", "mesos exec web -- ls"),
            ("mesos task attach web", "mesos attach web"),
            ("mesos agent inspect a71", "mesos agents inspect a71"),
            ("mesos agent --port=1", "mesos agent --port=1"),
            ("mesos task", "mesos task"),
        ] {
            assert_eq!(translate_legacy_commands(words(old)), words(new));
        }
    }

    #[test]
    fn a_cluster_on_the_command_line_overrides_that_of_the_environment() {
        let command = command().arg(Arg::new("context").long("context"));
        let env = [("MESOS_MASTER".to_owned(), "m1".to_owned())];
        let check = |given: &str| normalize(&command, &[given.to_owned()], env.iter().cloned()).unwrap();
        assert_eq!(check("--context=a"), ["--context=a"]);
        assert_eq!(check("--port=1"), ["--master=m1", "--port=1"]);
    }

    #[test]
    fn a_switch_takes_apaches_spellings() {
        let mesos = crate::cli::command(&());
        let check = |given: &str| {
            let given: Vec<_> = given.split(' ').map(str::to_owned).collect();
            let env = [("MESOS_YES".to_owned(), "1".to_owned())];
            normalize(mesos.find_subcommand("rm").unwrap(), &given, env.into_iter()).unwrap().join(" ")
        };
        assert_eq!(check("--dry_run=true --wait=false web"), "--yes --dry-run --no-wait web");
        assert_eq!(check("--no-dry-run --wait --yes=false web"), "web");
    }

    #[test]
    fn only_booleans_can_be_negated() {
        assert_eq!(check(&["--no-quiet"], &[]).unwrap(), ["--quiet=false"]);
        assert_eq!(check(&["--no-port"], &[]), Err(FlagError::NotBoolean("port".into())));
        assert_eq!(check(&["--no-quiet=1"], &[]), Err(FlagError::NegatedWithValue("quiet".into())));
        assert!(matches!(check(&["--quiet=maybe"], &[]), Err(FlagError::NotTrueOrFalse { .. })));
    }

    #[test]
    fn the_command_line_overrides_the_environment() {
        let env = [("MESOS_WORK_DIR", "/env"), ("MESOS_UNKNOWN", "1"), ("HOME", "/h"), ("mesos_quiet", "0")];
        assert_eq!(check(&["--port=1"], &env).unwrap(), ["--work_dir=/env", "--quiet=false", "--port=1"]);
        assert_eq!(check(&["--work_dir=/cli"], &env[..1]).unwrap(), ["--work_dir=/cli"]);
    }

    #[test]
    fn a_flag_given_twice_is_an_error() {
        assert_eq!(check(&["--port=1", "--PORT=2"], &[]), Err(FlagError::Duplicate("port".into())));
    }

    #[test]
    fn old_names_mean_the_new_flag() {
        let env = [("MESOS_USER_SORTER", "random")];
        assert_eq!(check(&[], &env).unwrap(), ["--role_sorter=random"]);
        assert_eq!(check(&["--user-sorter", "drf"], &env).unwrap(), ["--role_sorter=drf"]);
        let both = ["--role_sorter=drf", "--user_sorter=drf"];
        assert_eq!(check(&both, &[]), Err(FlagError::Duplicate("role_sorter".into())));
    }

    #[test]
    fn file_urls_are_read_unless_the_flag_takes_a_path() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("port");
        std::fs::write(&path, "5055\n").unwrap();
        let arg = format!("--port=file://{}", path.display());
        assert_eq!(check(&[&arg], &[]).unwrap(), ["--port=5055"]);
        assert_eq!(check(&["--credentials=file:///c"], &[]).unwrap(), ["--credentials=/c"]);
        assert_eq!(check(&["--master=file:///m"], &[]).unwrap(), ["--master=file:///m"]);
        assert!(matches!(check(&["--port=file:///no/such"], &[]), Err(FlagError::File { .. })));
    }

    #[test]
    fn arguments_after_two_dashes_are_unchanged() {
        assert_eq!(check(&["--port=1", "--", "--port=2"], &[]).unwrap(), ["--port=1", "--", "--port=2"]);
    }
}
