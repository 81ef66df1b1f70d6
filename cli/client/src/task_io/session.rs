//! WebSocket client for exec and attach sessions: forwards stdin, stdout, stderr and the window size.

use std::io::{ErrorKind, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::process::ExitCode;
use std::sync::mpsc;

use anyhow::{Context, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use mesos_api::error::{ErrorCode, with_causes};
use mesos_batch_shipping::protocol::Data;
use mesos_client::{HttpClient, WebSocketMessage, WebSocketSender};
use mesos_detector::HostPort;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};

/// Maximum bytes of stdin in a text message, to stay below the agent's limit.
const TEXT_INPUT_BYTES: usize = 24 << 10;
/// The detach sequence, Ctrl-P Ctrl-Q.
const DETACH_KEYS: (u8, u8) = (16, 17);

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum ServerMessage {
    Output(Data),
    Errors(Data),
    Exit(u8),
    Refused(String),
    /// Precedes `Refused` if the reason has a code.
    ErrorCode(ErrorCode),
}

/// The agent's limit on a WebSocket message.
const REQUEST_KIB_MAX: usize = 64;

/// A message to the agent after the session has started.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum ClientMessage {
    /// Base64.
    Input(String),
    EndInput,
    /// Columns and rows.
    Resize((u16, u16)),
}

/// The agent did not start or attach the session.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct SessionRefused {
    pub(crate) code: Option<ErrorCode>,
    pub(crate) message: String,
}

fn send(to: &WebSocketSender, message: &ClientMessage) -> anyhow::Result<()> {
    Ok(to.send(serde_json::to_string(message)?)?)
}

/// Disables raw mode on drop.
pub struct RawModeGuard;

impl RawModeGuard {
    pub fn enable() -> std::io::Result<RawModeGuard> {
        crossterm::terminal::enable_raw_mode().map(|()| RawModeGuard)
    }
}

impl Drop for RawModeGuard {
    fn drop(&mut self) {
        let _ = crossterm::terminal::disable_raw_mode();
    }
}

/// Options of an exec or attach session.
#[derive(Default)]
pub struct SessionOptions {
    pub input: bool,
    /// Whether the remote process has a TTY.
    pub is_terminal: bool,
    /// Whether Ctrl-P Ctrl-Q detaches.
    pub can_detach: bool,
    /// Replaces stdin.
    pub source: Option<std::os::fd::OwnedFd>,
    /// Replaces stdout.
    pub sink: Option<std::os::fd::OwnedFd>,
    /// A user of the task's image, instead of the task's user.
    pub user: Option<String>,
    /// Counts the bytes of stdin and stdout.
    pub progress: Option<indicatif::ProgressBar>,
}

/// Returns the local terminal's size as (columns, rows).
pub(crate) fn size() -> (u16, u16) {
    crossterm::terminal::size().unwrap_or((80, 24))
}

/// An address at which an agent's exec API is reachable.
#[derive(Debug)]
pub struct Endpoint {
    pub(crate) to: HostPort,
    pub(crate) path: String,
    /// Has the credentials that this address may see.
    pub(crate) http: HttpClient,
}

/// Sends `ask` to the first reachable endpoint and relays I/O until the command exits. Returns the command's
/// exit code.
pub fn exec_session(
    ways: &[Endpoint],
    ask: &serde_json::Value,
    mut options: SessionOptions,
) -> anyhow::Result<ExitCode> {
    let ask = ask.to_string();
    if ask.len() > REQUEST_KIB_MAX << 10 {
        bail!("the command is longer than {REQUEST_KIB_MAX} KiB; pass its data on stdin");
    }
    let mut failures = Vec::new();
    let opened = ways.iter().find_map(|way| {
        way.http.websocket(&way.to, &way.path).map_err(|why| failures.push(with_causes(&why))).ok()
    });
    let Some((to, mut from)) = opened else { bail!("{}", failures.join("; ")) };
    to.send(ask)?;
    let _raw = if options.is_terminal && std::io::stdin().is_terminal() {
        forward_resizes(to.clone())?;
        Some(RawModeGuard::enable()?)
    } else {
        None
    };
    let (stop, stopped) = mpsc::channel();
    if options.input {
        // `Stdin` would report a descriptor that is not open for reading as EOF.
        let stdin = options.source.take().map_or_else(|| std::io::stdin().as_fd().try_clone_to_owned(), Ok);
        let stdin = std::fs::File::from(stdin.context("could not read stdin; aborted the session")?);
        let (to, progress) = (to.clone(), options.progress.clone());
        let pass = move || {
            if let Some(reason) = forward_stdin(stdin, &to, options.can_detach, progress) {
                // Sent first, so that the receive loop does not report a lost connection.
                let _ = stop.send(reason);
                to.shutdown();
            }
        };
        std::thread::Builder::new().name("input".to_owned()).spawn(pass)?;
    } else {
        send(&to, &ClientMessage::EndInput)?;
    }
    let mut out: Box<dyn Write> = match options.sink.take() {
        Some(sink) => Box::new(std::fs::File::from(sink)),
        None if crate::output::captured().is_some() => Box::new(std::io::stderr()),
        None => Box::new(std::io::stdout()),
    };
    let mut code = None;
    loop {
        let received = from.receive_any();
        match stopped.try_recv() {
            Ok(Stop::Detached) => return Ok(ExitCode::SUCCESS),
            Ok(Stop::ReadFailed(error)) => {
                return Err(error).context("could not read stdin; aborted the session");
            }
            Err(_) => {}
        }
        let received = received.context("lost the connection to the agent")?;
        let Some(message) = received else { bail!("the agent has closed the connection") };
        let message = match message {
            WebSocketMessage::Text(text) => serde_json::from_str(&text)?,
            WebSocketMessage::Binary(data) => ServerMessage::Output(Data::from(data)),
        };
        // A closed pipe, as in `| head`, stops the command.
        let written = match message {
            ServerMessage::Output(Data(data)) => {
                options.progress.iter().for_each(|bar| bar.inc(data.len() as u64));
                out.write_all(&data).and_then(|()| out.flush())
            }
            ServerMessage::Errors(Data(data)) => std::io::stderr().write_all(&data),
            ServerMessage::Exit(code) => return Ok(ExitCode::from(code)),
            ServerMessage::Refused(message) if code == Some(ErrorCode::PermissionDenied) => {
                bail!(crate::client::forbidden(message))
            }
            ServerMessage::Refused(message) => bail!(SessionRefused { code, message }),
            ServerMessage::ErrorCode(received) => {
                code = Some(received);
                continue;
            }
        };
        match written {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                return Ok(ExitCode::from(crate::error::CLOSED_PIPE));
            }
            Err(error) => return Err(error).context("could not write the output"),
        }
    }
}

/// Why the client closes a session before the command exits.
enum Stop {
    Detached,
    ReadFailed(std::io::Error),
}

/// Forwards stdin until EOF, a read error or the detach sequence. A read error is not forwarded as EOF, because the command
/// would take truncated input for complete.
fn forward_stdin(
    mut stdin: std::fs::File,
    to: &WebSocketSender,
    can_detach: bool,
    progress: Option<indicatif::ProgressBar>,
) -> Option<Stop> {
    let is_terminal = stdin.is_terminal();
    let mut piece = vec![0; to.binary_limit().unwrap_or(TEXT_INPUT_BYTES)];
    let mut last = 0;
    loop {
        let read = match stdin.read(&mut piece) {
            // The terminal was closed.
            Err(error) if is_terminal && error.raw_os_error() == Some(Errno::EIO as i32) => Ok(0),
            read => read,
        };
        let sent = match read {
            Ok(0) => {
                let _ = send(to, &ClientMessage::EndInput);
                return None;
            }
            // Another process may have set `O_NONBLOCK` on a shared stdin.
            Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {
                let _ = poll(&mut [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE);
                continue;
            }
            Err(error) => return Some(Stop::ReadFailed(error)),
            Ok(n) => {
                progress.iter().for_each(|it| it.inc(n as u64));
                let typed = &piece[..n];
                if can_detach && has_detach_keys(last, typed) {
                    return Some(Stop::Detached);
                }
                last = typed[n - 1];
                send_input(to, typed)
            }
        };
        if sent.is_err() {
            return None;
        }
    }
}

fn has_detach_keys(previous_key: u8, typed: &[u8]) -> bool {
    let previous_keys = std::iter::once(&previous_key).chain(typed);
    previous_keys.zip(typed).any(|(first, second)| (*first, *second) == DETACH_KEYS)
}

/// During a rolling upgrade, the agent or the master in front of it may take only text.
fn send_input(to: &WebSocketSender, input: &[u8]) -> anyhow::Result<()> {
    if to.binary_limit().is_some() {
        Ok(to.send_bytes(input.to_vec())?)
    } else {
        send(to, &ClientMessage::Input(BASE64.encode(input)))
    }
}

/// Sends the new window size to the agent on SIGWINCH.
fn forward_resizes(to: WebSocketSender) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    std::thread::Builder::new().name("size".to_owned()).spawn(move || {
        runtime.block_on(async {
            let Ok(mut changes) = signal(SignalKind::window_change()) else { return };
            while changes.recv().await.is_some() {
                if send(&to, &ClientMessage::Resize(size())).is_err() {
                    return;
                }
            }
        });
    })?;
    Ok(())
}
