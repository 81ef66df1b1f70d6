//! Extends [`mesos_cli::args`] to the daemons, which also accept the flags that only Apache Mesos has.

mod apache;
mod combinations;

use apache::ApacheFlags;
pub(crate) use apache::with_reasons;
use clap::{ArgMatches, Command};
pub(crate) use combinations::RULES;
use mesos_cli::args::combinations::IneffectiveFlag;
pub(crate) use mesos_cli::args::{FlagError, complete, entries};
use mesos_cli::args::{names, underscored};
use mesos_services_api::nearest_match;

/// The agent flags whose default in Apache Mesos is an empty path. Any other empty path stays an error, because an unset
/// variable in `--credential=$FILE` must not turn authentication off.
const EMPTY_DEFAULTS: &[&str] = &["--frameworks_home=", "--hadoop_home="];

/// As [`mesos_cli::args::normalize`]. Drops or refuses the flags that only the daemons of Apache Mesos have.
pub(crate) fn normalize(
    command: &Command,
    given: &[String],
    env: impl Iterator<Item = (String, String)>,
) -> Result<Vec<String>, FlagError> {
    let mut apache = ApacheFlags::of(command.get_name());
    let mut out =
        mesos_cli::args::normalize(command, given, env, &mut |name, value| apache.take(name, value))?;
    if command.get_name() == "agent" {
        out.retain(|it| !EMPTY_DEFAULTS.contains(&it.as_str()));
    }
    out.splice(..0, apache.into_argument());
    Ok(out)
}

/// As [`mesos_cli::args::check`], with the rules of all commands.
pub(crate) fn check(
    mesos: &Command,
    matches: &ArgMatches,
    is_in_environment: &dyn Fn(&str) -> bool,
) -> Result<Vec<IneffectiveFlag>, FlagError> {
    mesos_cli::args::check(mesos, matches, is_in_environment, RULES)
}

/// Returns a warning for each of the environment's variables that `daemon` ignores although it resembles one of its flags.
/// Other unknown variables may be meant for other programs.
pub(crate) fn misspelt_variables(daemon: &Command, variables: impl Iterator<Item = String>) -> Vec<String> {
    let (flags, mut apache) = (names(daemon), ApacheFlags::of(daemon.get_name()));
    let warning = |variable: String| {
        let name = underscored(variable.to_ascii_lowercase().strip_prefix("mesos_")?);
        // A shell may set MESOS_MASTER for the client commands.
        if name == "master" || flags.contains(&name) || apache.take(&name, None) != Ok(false) {
            return None;
        }
        // The prefix of a much longer flag, such as MESOS_USER, is no typo.
        let similar = flags.iter().map(String::as_str).filter(|flag| flag.len().abs_diff(name.len()) <= 2);
        let flag = nearest_match(&name, similar)?.to_ascii_uppercase();
        Some(format!("{variable} is ignored, because there is no such flag; did you mean MESOS_{flag}?"))
    };
    variables.filter_map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_variable_that_resembles_a_flag_is_reported() {
        let mesos = crate::cli::command();
        let names =
            ["MESOS_WORKDIR", "MESOS_WORK_DIR", "MESOS_MASTER", "MESOS_USER", "MESOS_MODULES", "PORT"];
        for daemon in ["master", "agent"] {
            let warnings = misspelt_variables(
                mesos.find_subcommand(daemon).unwrap(),
                names.into_iter().map(str::to_owned),
            );
            assert_eq!(
                warnings,
                ["MESOS_WORKDIR is ignored, because there is no such flag; did you mean MESOS_WORK_DIR?"]
            );
        }
    }

    #[test]
    fn flags_that_only_apaches_daemons_have_are_left_out_or_refused() {
        let check = |given: &[&str], env: &[(&str, &str)]| {
            let given: Vec<String> = given.iter().map(|s| (*s).to_owned()).collect();
            let env = env.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned()));
            normalize(&Command::new("master").arg(clap::Arg::new("port").long("port")), &given, env)
                .map_err(|error| error.to_string())
        };
        let env = [("MESOS_MEMORY_PROFILING", "1"), ("MESOS_MODULES", "")];
        assert_eq!(
            check(&["--memory-profiling", "1", "--no-registry_strict", "--port=1"], &env).unwrap(),
            ["--ignored_flags=memory_profiling,registry_strict,modules", "--port=1"]
        );
        assert!(check(&["--modules", "file:///m"], &[]).is_err());
        // Clap reports it.
        assert_eq!(check(&["--nonsense=1"], &[]).unwrap(), ["--nonsense=1"]);
    }
}
