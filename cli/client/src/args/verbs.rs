//! Rejects verbs in filters: `mesos tasks stop web` must not print "no tasks" and succeed.

use clap::{ArgMatches, Command};

use crate::lists::without_list;

/// Words that users are likely to mean as a subcommand.
#[rustfmt::skip]
const VERBS: &[&str] = &[
    "abort", "activate", "add", "apply", "attach", "cancel", "change", "clear", "cordon", "create", "deactivate", "decline", "del",
    "delete", "deploy", "describe", "destroy", "disable", "drain", "drop", "edit", "enable", "end", "evict", "exec", "get", "gone",
    "grow", "help", "info", "inspect", "kill", "launch", "list", "log", "logs", "ls", "modify", "move", "new", "pause", "promote",
    "prune", "purge", "reactivate", "reboot", "reload", "remove", "rename", "rescind", "reserve", "resize", "restart", "resume", "rm",
    "rollback", "run", "scale", "set", "show", "shrink", "shutdown", "start", "status", "stop", "submit", "suspend", "teardown",
    "terminate", "trigger", "uncordon", "undo", "unreserve", "update", "upgrade", "wait", "watch", "wipe",
];

/// Hints, for commands whose own subcommands would mislead.
const ADVICE: [(&str, &str); 3] = [
    ("ps", "`mesos --help` lists the commands"),
    (
        "tasks",
        "only its framework can change a task: see `mesos stop`, `mesos restart` and `mesos frameworks teardown`",
    ),
    ("secrets", "it has set and remove, and only tasks receive the value of a secret"),
];

/// The commands that accept `show NAME`.
const SHOWS: &[&str] = &["admin masters", "agents", "events", "frameworks", "offers", "roles", "tasks"];

/// A filter contains a word that looks like a subcommand.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum VerbError {
    #[error("`mesos {command}` has no command `{verb}`; {advice}{hint}")]
    Unknown { command: String, verb: String, advice: String, hint: String },
    #[error("`{verb}` must come first and needs a name: `mesos {command} {verb} …`{hint}")]
    Misplaced { command: String, verb: String, hint: String },
}

/// Returns the values of the positional `filter` argument, if the command has one.
pub(super) fn filter_of(matches: &ArgMatches) -> Vec<&str> {
    let words = matches.try_get_many::<String>("filter").ok().flatten();
    words.into_iter().flatten().map(String::as_str).collect()
}

/// Rejects a verb in the filter of `command`, which the words in `name` run.
pub(super) fn check(name: &str, command: &Command, matches: &ArgMatches) -> Result<(), VerbError> {
    let words = filter_of(matches);
    let is_show = |word: &str| matches!(word, "show" | "inspect") && SHOWS.contains(&name);
    let is_list = command.get_arguments().any(|it| it.get_id() == "until");
    let has_list = is_list && without_list(&words).len() < words.len();
    // The audit log is searched for verbs.
    if has_list || name == "admin audit" || matches!(words[..], [first, _, ..] if is_show(first)) {
        return Ok(());
    }
    let is_verb =
        |word: &&&str| VERBS.contains(&&*word.to_lowercase()) || command.find_subcommand(word).is_some();
    let Some(verb) = words.iter().find(is_verb) else { return Ok(()) };
    let hint =
        if is_list { format!(". To filter by this word: `mesos {name} list {verb}`") } else { String::new() };
    if is_show(verb) || command.find_subcommand(verb).is_some() {
        return Err(VerbError::Misplaced { command: name.to_owned(), verb: (*verb).to_owned(), hint });
    }
    let advice = ADVICE
        .iter()
        .find(|(of, _)| *of == name)
        .map_or_else(|| overview(name, command), |(_, it)| (*it).to_owned());
    Err(VerbError::Unknown { command: name.to_owned(), verb: (*verb).to_owned(), advice, hint })
}

fn overview(name: &str, command: &Command) -> String {
    let own = command.get_subcommands().filter(|it| !it.is_hide_set()).map(Command::get_name);
    let all: Vec<_> = SHOWS.contains(&name).then_some("show").into_iter().chain(own).collect();
    if all.is_empty() { format!("see `mesos {name} --help`") } else { format!("it has {}", all.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(line: &str) -> Result<(), VerbError> {
        let mesos = crate::args::complete(crate::cli::command(&()));
        let matches =
            mesos.clone().try_get_matches_from(["mesos"].into_iter().chain(line.split(' '))).unwrap();
        match crate::args::check(&mesos, &matches, &|_| false, Default::default()) {
            Err(crate::args::FlagError::Verb(error)) => Err(error),
            _ => Ok(()),
        }
    }

    #[test]
    fn no_command_takes_a_verb_for_a_filter() {
        let mesos = crate::cli::command(&());
        let mut n_checked = 0;
        for command in
            mesos.get_subcommands().chain(mesos.find_subcommand("admin").unwrap().get_subcommands())
        {
            let name = crate::command_path::path_of(command.get_name());
            // An optional variadic argument accepts any word, so nothing else would catch a mistake.
            let is_open = |arg: &&clap::Arg| {
                matches!(arg.get_action(), clap::ArgAction::Append) && !arg.is_required_set()
            };
            let mut open = command.get_positionals().filter(is_open).filter(|arg| !arg.is_last_set());
            // These arguments are a program to run, or tasks or files that must exist.
            let Some(arg) = open.find(|arg| !["command", "files", "tasks"].contains(&arg.get_id().as_str()))
            else {
                continue;
            };
            assert_eq!(arg.get_id(), "filter", "`mesos {name}` has words that are not checked");
            for verb in ["kill", "delete", "rm", "Stop"] {
                // The first argument of `mesos ui` selects the page.
                let line =
                    if name == "ui" { format!("ui tasks {verb}") } else { format!("{name} {verb} web") };
                assert_eq!(checked(&line).is_err(), name != "admin audit", "{line}");
            }
            n_checked += 1;
        }
        assert!(n_checked >= 20, "{n_checked}");
    }

    #[test]
    fn the_error_names_the_right_command_and_the_way_to_filter() {
        assert_eq!(
            checked("agents rm a1").unwrap_err().to_string(),
            "`mesos agents` has no command `rm`; it has show, drain, deactivate, reactivate, gone. To filter by this word: `mesos agents list rm`"
        );
        for line in ["agents a1 drain", "agents -o json drain a1", "tasks show"] {
            assert!(matches!(checked(line), Err(VerbError::Misplaced { .. })), "{line}");
        }
        for line in ["ps list rm", "ps ls", "tasks show kill", "tasks name:kill", "tasks web state:failed"] {
            assert_eq!(checked(line), Ok(()), "{line}");
        }
    }
}
