//! Combines a command with the execution parameters of its image. See `config.md` of the OCI Image Format Specification.

use mesos_api::process_options::ProcessOptions;
use mesos_api::v1::CommandInfo;
use mesos_supervisor::{Scope, Stop};
use nix::sys::signal::Signal;

use crate::plan::{ExecutionParameters, ImageSemantics, Program};

/// The real-time signals as Docker numbers them, whatever the agent's C library reserves.
const SIGRTMIN: i32 = 34;
const SIGRTMAX: i32 = 64;

/// A container cannot run as its image's config says.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// The command has no `value`, and the image has neither `Entrypoint` nor `Cmd`.
    #[error("the command is empty, and the image has neither an entrypoint nor a command")]
    NoProgram,
    /// The image has this invalid `StopSignal`.
    #[error("the image's stop signal `{}` is invalid; expected a name such as SIGQUIT, or a number", libprocess::quoted(.0))]
    StopSignal(String),
}

/// Returns the stop signal in the command's [`ProcessOptions`], if it is valid.
pub(crate) fn stop_signal_of(options: &ProcessOptions) -> Option<i32> {
    options.stop_signal.filter(|it| (1..=SIGRTMAX).contains(it))
}

/// The part of an image's config that applies to a command.
#[derive(Debug, Clone)]
pub struct ImageCommand {
    entrypoint: Vec<String>,
    cmd: Vec<String>,
    /// `None` for [`Stop::default`].
    stop_signal: Option<i32>,
}

impl ImageCommand {
    pub(crate) fn new(
        runtime: &ExecutionParameters,
        semantics: ImageSemantics,
    ) -> Result<ImageCommand, RuntimeError> {
        let (mut entrypoint, mut cmd) = (runtime.entrypoint.clone(), runtime.cmd.clone());
        if entrypoint == [""] {
            // This is how a Dockerfile resets the entrypoint of its base image.
            entrypoint.clear();
        }
        let stop_signal = match semantics {
            ImageSemantics::Docker => {
                let text = &runtime.stop_signal;
                Some(parse_signal(text).ok_or_else(|| RuntimeError::StopSignal(text.clone()))?)
            }
            ImageSemantics::Mesos => {
                if entrypoint.is_empty() && !cmd.is_empty() {
                    entrypoint.push(cmd.remove(0));
                }
                None
            }
        };
        Ok(ImageCommand { entrypoint, cmd, stop_signal })
    }

    /// Returns the program to execute. As in `docker run`, the command's `arguments` replace the image's `Cmd`, and
    /// its `value` replaces both `Entrypoint` and `Cmd`.
    ///
    /// # Errors
    /// [`RuntimeError::NoProgram`] if that leaves nothing to execute.
    pub fn program(&self, command: &CommandInfo) -> Result<Program, RuntimeError> {
        let words: Vec<String> = match &command.value {
            Some(_) if command.shell() => return Program::of(command).ok_or(RuntimeError::NoProgram),
            // The first argument is `argv[0]`.
            Some(value) => std::iter::once(value).chain(command.arguments.iter().skip(1)).cloned().collect(),
            None if command.arguments.is_empty() => {
                self.entrypoint.iter().chain(&self.cmd).cloned().collect()
            }
            None => self.entrypoint.iter().chain(&command.arguments).cloned().collect(),
        };
        Ok(Program { path: words.first().ok_or(RuntimeError::NoProgram)?.clone(), arguments: words })
    }

    /// Returns how to stop the [program](Self::program) of `command`.
    pub fn stop(&self, command: &CommandInfo) -> Stop {
        let Some(signal) = self.stop_signal else { return Stop::default() };
        let scope = if command.shell() && command.value.is_some() { Scope::Shell } else { Scope::Main };
        Stop { signal, scope, ..Stop::default() }
    }
}

/// Parses `SIGQUIT`, `quit`, `3` or `SIGRTMIN+3`. An empty text means SIGTERM.
fn parse_signal(text: &str) -> Option<i32> {
    if text.is_empty() {
        return Some(Signal::SIGTERM as i32);
    }
    let text = text.to_ascii_uppercase();
    let name = text.strip_prefix("SIG").unwrap_or(&text);
    let real_time = |prefix: &str, base: i32| match name.strip_prefix(prefix)? {
        "" => Some(base),
        offset => base.checked_add(offset.parse().ok()?).filter(|number| *number >= SIGRTMIN),
    };
    let named = format!("SIG{name}").parse::<Signal>().ok().map(|signal| signal as i32);
    let number =
        named.or(name.parse().ok()).or(real_time("RTMIN", SIGRTMIN)).or(real_time("RTMAX", SIGRTMAX));
    number.filter(|number| (1..=SIGRTMAX).contains(number))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn run(config: &Value, semantics: ImageSemantics, command: Value) -> Option<(String, (Scope, i32))> {
        let image = ImageCommand::new(&serde_json::from_value(config.clone()).unwrap(), semantics).unwrap();
        let command: CommandInfo = mesos_api::json::from_value(&command).unwrap();
        let stop = image.stop(&command);
        Some((image.program(&command).ok()?.arguments.join(" "), (stop.scope, stop.signal)))
    }

    #[test]
    fn a_command_is_combined_with_entrypoint_and_cmd() {
        let both = json!({"Entrypoint": ["/run"], "Cmd": ["-v"], "StopSignal": "QUIT"});
        let only_cmd = json!({"Entrypoint": [""], "Cmd": ["/cmd", "-v"], "User": null, "Volumes": null});
        let arguments = json!({"shell": false, "arguments": ["a"]});
        for (config, command, line, stop) in [
            (&both, json!({}), "/run -v", (Scope::Main, 3)),
            (&both, arguments.clone(), "/run a", (Scope::Main, 3)),
            (
                &both,
                json!({"shell": false, "value": "/x", "arguments": ["x", "y"]}),
                "/x y",
                (Scope::Main, 3),
            ),
            (&both, json!({"value": "echo $A"}), "sh -c echo $A", (Scope::Shell, 3)),
            (&only_cmd, json!({}), "/cmd -v", (Scope::Main, 15)),
            (&only_cmd, arguments.clone(), "a", (Scope::Main, 15)),
        ] {
            assert_eq!(run(config, ImageSemantics::Docker, command), Some((line.to_owned(), stop)));
        }
        assert_eq!(
            run(&only_cmd, ImageSemantics::Mesos, arguments),
            Some(("/cmd a".into(), (Scope::All, 15)))
        );
        assert_eq!(run(&json!({}), ImageSemantics::Docker, json!({})), None);
    }

    #[test]
    fn a_signal_is_a_name_or_a_number() {
        assert_eq!(
            ["SIGINT", "quit", "9", "SIGRTMIN+3", "RTMAX-1"].map(parse_signal),
            [2, 3, 9, 37, 63].map(Some)
        );
        assert_eq!(["0", "-1", "65", "SIG", "RTMIN-1", "RTMAX+2147483647"].map(parse_signal), [None; 6]);
    }
}
