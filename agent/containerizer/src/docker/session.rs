//! Exec sessions in Docker containers, and attaching to the containers. All functions block.
//!
//! The agent creates the engine's exec instance. The session's process on the host, `mesos containerizer docker exec`,
//! starts it, relays its streams and exits with its exit code, so the agent treats it as any other nested container.

use std::io::{self, IsTerminal, Write};
use std::net::Shutdown;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesos_api::v1::ContainerId;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::fs::{fstat, stat};
use rustix::termios::{OptionalActions, tcgetattr, tcgetwinsize, tcsetattr};
use serde_json::{Value, json};

use super::container::{Container, copy_output, is_in_container, name_of};
use super::engine::{Engine, EngineError, EngineRequest};
use crate::host::environment::variables;
use crate::host::stdio::{Input, Output};
use crate::plan::{ContainerConfig, Program};

const WHAT: &str = "run a command in the container";
/// How often the relay looks for a new window size, in milliseconds.
const SIZE_INTERVAL_MS: u16 = 100;
/// The engine may close the stream shortly before it records the exit code.
const EXIT_INTERVAL: Duration = Duration::from_millis(20);
/// How often the relay tries to kill its command.
const KILL_ATTEMPTS: u32 = 250;
/// How long a request to start an exec instance may take to reach the engine.
const REQUEST_TIME: Duration = Duration::from_secs(1);
/// How long the engine may take to start an exec instance.
const START_TIME: Duration = Duration::from_secs(60);
/// The EOF character of a terminal.
const CTRL_D: u8 = 4;

/// Why a client cannot attach to a Docker container.
#[derive(Debug, thiserror::Error)]
pub enum AttachError {
    /// A request to the engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The container has exited, or has not started yet.
    #[error("the container is not running")]
    NotRunning,
    /// Only input was requested, and the container takes none.
    #[error("the container has no stdin; launch it with `tty_info` or the parameter `interactive`")]
    NoStdin,
    /// dup(2) failed.
    #[error("cannot duplicate the connection to the Docker engine")]
    Duplicate(#[from] io::Error),
}

/// Attaches to a container's stdin, and to its output if `has_output` is set.
pub fn attach(socket: &Path, id: &ContainerId, has_output: bool) -> Result<(Input, Output), AttachError> {
    let (engine, name) = (Engine::connect(socket)?, name_of(id));
    let found = Container::named(&engine, &name).inspect()?;
    let [is_terminal, has_input] = ["Tty", "OpenStdin"].map(|it| found["Config"][it] == true);
    if found["State"]["Running"] != true {
        return Err(AttachError::NotRunning);
    }
    if !has_input && !has_output {
        return Err(AttachError::NoStdin);
    }
    let path = format!("/containers/{name}");
    let query = format!("stream=1&stdin={has_input}&stdout={has_output}&stderr={has_output}");
    let stream =
        OwnedFd::from(engine.upgrade("attach to the container", &format!("{path}/attach?{query}"), "")?);
    let input = has_input.then(|| stream.try_clone()).transpose()?;
    let resize = is_terminal.then(|| Arc::new(move |size| engine.resize(&path, size)) as _);
    Ok((Input::remote(input.map(Into::into), resize), Output::remote(stream.into(), !is_terminal)))
}

/// Creates the exec instance of a session in the container `parent`, and returns its ID.
pub(super) fn create(
    engine: &Engine,
    parent: &ContainerId,
    program: Program,
    config: &ContainerConfig,
) -> Result<String, EngineError> {
    let is_terminal = config.stdio.as_ref().is_some_and(|it| it.input.starts_with("/dev/pts"));
    // The engine cannot set `argv[0]`.
    let words: Vec<_> = [program.path].into_iter().chain(program.arguments.into_iter().skip(1)).collect();
    // `config.environment` has the shim's variables, with the agent's credentials.
    let own = config.command.environment.iter().flat_map(variables);
    let own: Vec<_> = own.map(|(name, value)| format!("{name}={value}")).collect();
    // `config.user` is unset if the agent does not switch users.
    let user = config.user.as_ref().and(config.command.user.as_deref()).unwrap_or_default();
    let body = json!({ "Cmd": words, "Env": own, "User": user, "Tty": is_terminal,
        "AttachStdin": true, "AttachStdout": true, "AttachStderr": true });
    let path = format!("/containers/{}/exec", name_of(parent));
    let made = engine.post(&EngineRequest { body, ..EngineRequest::new(WHAT, path) })?;
    Ok(made["Id"].as_str().unwrap_or_default().to_owned())
}

fn inspect(engine: &Engine, exec: &str) -> Result<Value, EngineError> {
    engine.get(WHAT, &format!("/exec/{exec}/json"), &[])
}

/// Inspects an exec instance once it has a pid or an exit code, or once it is clear that nobody starts it. The engine
/// reports an instance as running before it knows the pid, and the command may already run by then.
#[expect(clippy::disallowed_methods, reason = "it waits for the engine, which is not simulated")]
fn inspect_started(engine: &Engine, exec: &str) -> Result<Value, EngineError> {
    let began = Instant::now();
    loop {
        let found = inspect(engine, exec)?;
        let limit = if found["Running"] == true { START_TIME } else { REQUEST_TIME };
        if found["Pid"] != 0 || !found["ExitCode"].is_null() || began.elapsed() > limit {
            return Ok(found);
        }
        std::thread::sleep(EXIT_INTERVAL);
    }
}

/// Kills the processes of an exec instance, even if it is still starting. The Engine API has no call for that.
pub(super) fn kill_processes(engine: &Engine, exec: &str) -> Result<(), EngineError> {
    let found = inspect_started(engine, exec)?;
    let pid = found["Pid"].as_u64().filter(|_| found["Running"] == true);
    if let Some(pid) = pid.filter(|pid| is_in_container(*pid, &found["ContainerID"])) {
        // All are stopped first, so that no stage of a pipeline sees EOF.
        mesos_process_tree::kill_tree(pid as u32);
    }
    Ok(())
}

/// Kills the command of a session whose agent is gone. The relay exits as soon as the command has.
#[expect(clippy::disallowed_methods, reason = "a process of its own, not an actor")]
fn abort(engine: &Engine, exec: &str) {
    for _ in 0..KILL_ATTEMPTS {
        let _ = kill_processes(engine, exec);
        std::thread::sleep(EXIT_INTERVAL);
    }
}

/// Returns whether stdin still exists at `path`, where the agent keeps it for the whole session. A dying process loses
/// `/proc/PID/fd` before its pipes close, so this tells the end of the input from the death of the agent without a race.
fn is_held_by_agent(path: &Path) -> bool {
    matches!((stat(path), fstat(io::stdin())), (Ok(a), Ok(b)) if (a.st_dev, a.st_ino) == (b.st_dev, b.st_ino))
}

/// Starts an exec instance with this process's standard streams, and returns its exit code. `input` is the path from
/// which stdin was opened. Kills the command if the agent exits.
#[expect(clippy::disallowed_methods, reason = "a process of its own, not an actor")]
pub(super) fn relay(socket: &Path, exec: &str, input: &Path) -> Result<Option<i64>, EngineError> {
    let is_terminal = io::stdin().is_terminal();
    let typed = if is_terminal { make_raw() } else { Vec::new() };
    let (engine, path) = (Engine::connect(socket)?, format!("/exec/{exec}"));
    let start = json!({ "Tty": is_terminal }).to_string();
    let stream = Arc::new(engine.upgrade(WHAT, &format!("{path}/start"), &start)?);
    let (to, client, id, input) = (stream.clone(), engine.clone(), exec.to_owned(), input.to_owned());
    std::thread::spawn(move || {
        let _ = copy_input(&to, &typed, |size| client.resize(&path, size));
        // After an EOF, the command would take truncated input for complete.
        if is_held_by_agent(&input) { drop(to.shutdown(Shutdown::Write)) } else { abort(&client, &id) }
    });
    let (client, id) = (engine.clone(), exec.to_owned());
    std::thread::spawn(move || {
        // Without events, poll(2) returns only when the agent's end is closed.
        while poll(&mut [PollFd::new(io::stdout().as_fd(), PollFlags::empty())], PollTimeout::NONE)
            == Err(nix::Error::EINTR)
        {}
        abort(&client, &id);
    });
    copy_output(&*stream, is_terminal);
    loop {
        let found = inspect(&engine, exec)?;
        if found["Running"] != true {
            return Ok(found["ExitCode"].as_i64());
        }
        std::thread::sleep(EXIT_INTERVAL);
    }
}

fn has_input(timeout: PollTimeout) -> bool {
    poll(&mut [PollFd::new(io::stdin().as_fd(), PollFlags::POLLIN)], timeout) == Ok(1)
}

/// Leaves line editing and signals to the container's terminal. Returns the lines that were typed before.
fn make_raw() -> Vec<u8> {
    let (mut typed, mut line) = (Vec::new(), [0; 4096]);
    // The switch would turn a pending EOF character into a NUL byte.
    while typed.len() < line.len() && has_input(PollTimeout::ZERO) {
        match rustix::io::read(io::stdin(), &mut line) {
            Ok(n @ 1..) => typed.extend(&line[..n]),
            _ => typed.push(CTRL_D),
        }
    }
    if let Ok(mut settings) = tcgetattr(io::stdin()) {
        settings.make_raw();
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &settings);
    }
    typed
}

/// Copies `typed`, then stdin until EOF, and reports each window size of stdin.
fn copy_input(mut to: &UnixStream, typed: &[u8], resize: impl Fn([u16; 2])) -> io::Result<()> {
    let (mut last, mut buffer) = (None, [0; 16 << 10]);
    let mut follow_size = || {
        let size = tcgetwinsize(io::stdin()).ok().map(|it| [it.ws_col, it.ws_row]);
        if std::mem::replace(&mut last, size) != size {
            size.into_iter().for_each(&resize);
        }
    };
    follow_size();
    to.write_all(typed)?;
    loop {
        let is_ready = has_input(SIZE_INTERVAL_MS.into());
        follow_size();
        if is_ready {
            match rustix::io::read(io::stdin(), &mut buffer)? {
                0 => return Ok(()),
                n => to.write_all(&buffer[..n])?,
            }
        }
    }
}
