//! Detects flags that have no effect in some combinations. Clap's `requires` and `conflicts_with` only test
//! whether a flag is present, not whether it is disabled or came from the environment.

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::verbs::filter_of;
use crate::commands::run::RunFlags;

/// The condition under which a flag has an effect.
#[derive(Clone, Copy, Debug)]
pub enum Requirement {
    /// One of these arguments has a value, and is not a switch that is off. Defaults count.
    With(&'static [&'static str]),
    /// None of these arguments is given.
    Without(&'static [&'static str]),
    /// The function gets these words, and returns the circumstance in which the flag has no effect.
    Custom(fn(&Invocation<'_>, &[&str]) -> Option<String>, &'static [&'static str]),
    /// The command prints a list, i.e. it is not `show NAME`.
    List,
    /// The command never uses the flag, for the given reason.
    Never(&'static str),
}
use Requirement::{Custom, List, Never, With, Without};

const LISTS: &[&str] = &["agents", "frameworks", "offers", "roles", "tasks"];
const REVISION_COMMANDS: &[&str] =
    &["run", "deploy", "stop", "scale", "restart", "promote", "rollback", "rm"];

/// The commands a rule applies to, the argument IDs, and the arguments' requirement.
pub type Rule<'a> = (&'a [&'a str], &'a [&'a str], Requirement);

/// Violations are errors, because the command would not do what the flag requests.
#[rustfmt::skip]
const REFUSED: &[Rule] = &[
    (LISTS, &["sort", "watch", "until"], List),
    (&["events"], &["until"], Never("events never change; use it with the list of tasks or agents")),
    (REVISION_COMMANDS, &["timeout"], With(&["wait"])),
    (&["secrets set"], &["timeout", "force"], With(&["roll"])),
    (&["secrets set"], &["timeout"], With(&["wait"])),
    (&["logs"], &["stdout", "stderr"], Without(&["agent", "leader"])),
];

/// The rules of the commands that an [`Extension`](crate::Extension) adds.
#[derive(Clone, Copy, Default)]
pub struct Rules {
    /// Violations are errors.
    pub refused: &'static [Rule<'static>],
    /// Violations are warnings.
    pub warned: &'static [Rule<'static>],
}

impl Rules {
    /// Returns the arguments that these rules or the client's name, and that `mesos` lacks.
    pub fn unknown_arguments(self, mesos: &clap::Command) -> Vec<String> {
        let mut unknown = Vec::new();
        for (paths, ids, need) in REFUSED.iter().chain(self.refused).chain(self.warned) {
            let others = if let With(others) | Without(others) = need { *others } else { &[] };
            for path in *paths {
                let command = path.split(' ').try_fold(mesos, |above, name| above.find_subcommand(name));
                let exists =
                    |id: &str| command.is_some_and(|it| it.get_arguments().any(|arg| arg.get_id() == id));
                unknown.extend(
                    ids.iter().chain(others).filter(|id| !exists(id)).map(|id| format!("{path} {id}")),
                );
            }
        }
        unknown
    }
}

/// A flag that has no effect.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{flag} has no effect {circumstance}")]
pub struct IneffectiveFlag {
    flag: String,
    circumstance: String,
}

impl IneffectiveFlag {
    /// `name` has no leading dashes.
    pub fn is_about(&self, name: &str) -> bool {
        self.flag.strip_prefix("--") == Some(name)
    }
}

/// A parsed command line.
pub struct Invocation<'a> {
    /// The command and subcommand, e.g. `secrets set`.
    pub(super) path: &'a str,
    pub(super) command: &'a clap::Command,
    pub(super) matches: &'a ArgMatches,
    /// Returns whether an environment variable sets the named flag.
    pub(super) is_in_environment: &'a dyn Fn(&str) -> bool,
}

impl Invocation<'_> {
    /// Returns the flags to warn about, or the first rejected flag as an error.
    pub(super) fn check(&self, more: Rules) -> Result<Vec<IneffectiveFlag>, IneffectiveFlag> {
        let spec_flags = if self.path == "run" { RunFlags::spec_flags() } else { Vec::new() };
        let ids = Vec::from_iter(spec_flags.iter().map(String::as_str));
        let of_run: [Rule; 2] = [
            (&["run"], &ids, Without(&["one_off"])),
            (&["run"], &ids, With(&["arguments", "image", "update"])),
        ];
        match self.violations(&[REFUSED, &of_run, more.refused].concat()).into_iter().next() {
            Some(refused) => Err(refused),
            None => Ok(self.violations(more.warned)),
        }
    }

    fn violations(&self, rules: &[Rule]) -> Vec<IneffectiveFlag> {
        // A daemon's environment is its configuration. A shell's environment holds defaults for many
        // commands, and no command has to use them all.
        let is_daemon = matches!(self.path, "master" | "agent");
        let is_meant =
            |id: &str| is_daemon || !(self.is_in_environment)(self.name(id).trim_start_matches('-'));
        let mut found = Vec::new();
        for (_, ids, need) in rules.iter().filter(|(commands, ..)| commands.contains(&self.path)) {
            let Some(circumstance) = self.unmet(*need) else { continue };
            let given = ids.iter().filter(|id| self.is_given(id) && is_meant(id));
            found.extend(
                given.map(|id| IneffectiveFlag { flag: self.name(id), circumstance: circumstance.clone() }),
            );
        }
        found
    }

    fn unmet(&self, need: Requirement) -> Option<String> {
        let any = |names: Vec<String>| format!("without {}", names.join(" or "));
        match need {
            With(ids) if ids.iter().any(|id| self.is_on(id)) => None,
            With(ids) => Some(any(ids.iter().map(|id| self.name(id)).collect())),
            Without(ids) => {
                ids.iter().find(|id| self.is_given(id)).map(|id| format!("with {}", self.name(id)))
            }
            Custom(unmet, words) => unmet(self, words),
            List => matches!(filter_of(self.matches)[..], ["show" | "inspect", ..])
                .then(|| "with `show`".to_owned()),
            Never(why) => Some(format!("here: {why}")),
        }
    }

    /// Returns the first value of an argument.
    pub fn value(&self, id: &str) -> Option<&str> {
        self.matches.try_get_raw(id).ok()??.next()?.to_str()
    }

    fn is_on(&self, id: &str) -> bool {
        match self.matches.try_get_one::<bool>(id) {
            Ok(is_on) => is_on == Some(&true),
            Err(_) => self.value(id).is_some(),
        }
    }

    /// A disabled flag does not count as given, except for `--no-shell`.
    fn is_given(&self, id: &str) -> bool {
        self.is_on(id) && self.matches.value_source(id) == Some(ValueSource::CommandLine)
            || id == "shell" && self.is_on("no-shell")
    }

    fn arg(&self, id: &str) -> Option<&clap::Arg> {
        self.command.get_arguments().find(|arg| arg.get_id() == id)
    }

    /// Returns the user-facing name of an argument ID: `--uri` for `uris`, `SCENARIO` for a positional
    /// argument.
    fn name(&self, id: &str) -> String {
        self.arg(id).and_then(clap::Arg::get_long).map_or_else(
            || {
                self.arg(id)
                    .and_then(|it| it.get_value_names()?.first())
                    .map_or(id.to_uppercase(), ToString::to_string)
            },
            |long| format!("--{}", long.trim_start_matches("no-")),
        )
    }
}
