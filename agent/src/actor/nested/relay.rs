//! The actor that relays I/O between clients and a container.

use std::io::{ErrorKind, Write as _};
use std::os::fd::OwnedFd;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use libprocess::http::{StatusCode, WebSocket};
use libprocess::{Context, Future, Id, Pid, Process, SpawnError};
use mesos_api::error::{ErrorCode, with_causes};
use mesos_api::process_options::ProcessOptions;
use mesos_api::v1::agent::{ProcessIo, process_io};
use mesos_api::v1::{CommandInfo, ContainerId, DurationInfo, FrameworkId, TaskId};
use mesos_api::wait_status;
use mesos_auth::Permissions;
use mesos_containerizer::docker;
use mesos_containerizer::host::long_wait::on_own_thread;
use mesos_containerizer::host::stdio::{Input, Output, ReadResult};
use mesos_containerizer::host::{stdio, terminal};
use mesos_http::EventStream;
use serde::{Deserialize, Serialize, Serializer};

use crate::actor::Agent;
use crate::actor::nested::{AttachTarget, Console, Refused, SessionLaunch, SessionTarget};

/// Bytes to buffer for a slow client before applying backpressure to the command.
const WAITING_MAX: usize = 2 << 20;
const PAUSE: Duration = Duration::from_millis(4);
/// Heartbeat interval. Without heartbeats, a client may assume that the agent has died.
const HEARTBEAT: Duration = Duration::from_secs(30);
/// How long the stdin of an aborted command stays open. The container is killed well within this time.
const ABORTED_INPUT_LINGER: Duration = Duration::from_secs(10);
/// How long a client may take to close the connection after the last message.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(300);

/// A message from a WebSocket client.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum ClientMessage {
    /// A client that names a `user` calls it `run_as`, so that an agent which would ignore that field refuses the message.
    #[serde(alias = "run_as")]
    Run {
        framework_id: String,
        task_id: String,
        command: Vec<String>,
        /// Columns and rows, if a TTY is requested.
        terminal: Option<[u16; 2]>,
        /// Whether the client takes stdout as binary messages, which cost far less than Base64 in JSON.
        #[serde(default)]
        binary: bool,
        /// A `USER[:GROUP]` of the task's image, instead of the task's user.
        user: Option<String>,
    },
    /// Attach to a task's TTY.
    Attach {
        framework_id: String,
        task_id: String,
        /// How many bytes of the output the client has already read from the file `stdout`.
        offset: Option<u64>,
    },
    Input(String),
    EndInput,
    Resize([u16; 2]),
}

/// Input from a client to the command.
pub(crate) enum SessionInput {
    Input(Vec<u8>),
    End,
    /// The window size in columns and rows.
    Size([u16; 2]),
}

/// Serialized as Base64.
struct Bytes(Vec<u8>);

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64.encode(&self.0))
    }
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum ServerMessage {
    Output(Bytes),
    Errors(Bytes),
    /// The exit code as a shell reports it: 128 plus the signal number if killed by a signal.
    Exit(i32),
    Refused(String),
    /// Precedes `Refused` if the reason has a code. A WebSocket message has no header to carry it.
    ErrorCode(ErrorCode),
}

/// The connection to a client.
pub(crate) enum Client {
    Socket(WebSocket),
    Records(EventStream),
}

impl Client {
    fn n_waiting(&self) -> usize {
        match self {
            Client::Socket(socket) => socket.n_waiting(),
            Client::Records(records) => records.n_waiting(),
        }
    }

    /// Sends a message. If that fails, the connection closes and the client is dropped.
    fn send_message(&self, said: &ServerMessage) {
        match self {
            Client::Socket(socket) => {
                let _ = serde_json::to_string(said).map(|text| socket.send(text));
            }
            Client::Records(records) => {
                let (kind, data) = match said {
                    ServerMessage::Output(data) => (process_io::data::Type::Stdout, data),
                    ServerMessage::Errors(data) => (process_io::data::Type::Stderr, data),
                    // An HTTP client only sees the stream close.
                    ServerMessage::Exit(_) | ServerMessage::Refused(_) | ServerMessage::ErrorCode(_) => {
                        return;
                    }
                };
                let data = process_io::Data { r#type: Some(kind as i32), data: Some(data.0.clone()) };
                let kind = Some(process_io::Type::Data as i32);
                let _ = records.write(&ProcessIo { r#type: kind, data: Some(data), control: None });
            }
        }
    }
}

/// An exec session, or one client attached to a task's TTY.
pub(crate) struct Session {
    agent: Pid<Agent>,
    /// Connected clients. The first one started the command, which is killed when it disconnects. Empty until
    /// that client connects.
    clients: Vec<(u64, Client)>,
    n_clients: u64,
    input: Option<Input>,
    /// The name of the session's container. Empty when attached to a task.
    name: String,
    /// The exit code, once the command has exited.
    exit: Option<i32>,
    /// Whether the agent is shutting down, so that the command's exit is not its own.
    is_aborted: bool,
    output_ended: bool,
    /// Whether stdout goes to a WebSocket as binary messages.
    is_binary: bool,
    /// Whether the session only waits for its client to disconnect.
    is_finished: bool,
    /// Whether clients may still wait for the exit status after the session closes.
    is_kept: bool,
    /// The permissions of the client that opened the session.
    permissions: Permissions,
    /// If set, the only task that the session may access.
    pub(crate) only: Option<(FrameworkId, TaskId)>,
}

impl Session {
    /// Spawns a session. `name` names the container that it will launch.
    pub(crate) fn start(
        name: String,
        permissions: Permissions,
        ctx: &mut Context<Agent>,
    ) -> Result<Pid<Session>, SpawnError> {
        let session = Session {
            agent: ctx.pid(),
            clients: Vec::new(),
            n_clients: 0,
            input: None,
            name,
            exit: None,
            is_aborted: false,
            output_ended: false,
            is_binary: false,
            is_finished: false,
            is_kept: false,
            permissions,
            only: None,
        };
        ctx.spawn(Id::prefix("session"), session)
    }

    /// Closes a session whose token has expired. The agent cannot tell whether the client still has its account.
    pub(crate) fn expire(&mut self, ctx: &mut Context<Self>) {
        let why = "the token has expired; longer sessions must go through the master";
        self.close_with(&ServerMessage::Refused(why.to_owned()), ctx);
    }

    /// Adds a client, which receives all further output.
    pub(crate) fn add_client(&mut self, client: Client, ctx: &mut Context<Self>) {
        let number = self.n_clients;
        self.n_clients += 1;
        let closed = match &client {
            Client::Socket(socket) => socket.closed(),
            Client::Records(records) => records.closed(),
        };
        ctx.then(closed, move |session, _, ctx| {
            session.clients.retain(|client| client.0 != number);
            if number == 0 {
                ctx.terminate_self();
            }
        });
        if matches!(client, Client::Records(_)) {
            self.is_kept = true;
            ctx.delay(HEARTBEAT, move |session, ctx| session.send_heartbeat(number, ctx));
        }
        self.clients.push((number, client));
    }

    fn send_heartbeat(&mut self, number: u64, ctx: &mut Context<Self>) {
        let Some((_, Client::Records(records))) = self.clients.iter().find(|client| client.0 == number)
        else {
            return;
        };
        let interval = Some(DurationInfo { nanoseconds: HEARTBEAT.as_nanos() as i64 });
        let control = process_io::Control {
            r#type: Some(process_io::control::Type::Heartbeat as i32),
            heartbeat: Some(process_io::control::Heartbeat { interval }),
            tty_info: None,
        };
        let kind = Some(process_io::Type::Control as i32);
        let _ = records.write(&ProcessIo { r#type: kind, data: None, control: Some(control) });
        ctx.delay(HEARTBEAT, move |session, ctx| session.send_heartbeat(number, ctx));
    }

    fn send_message(&self, said: &ServerMessage) {
        for (_, client) in &self.clients {
            client.send_message(said);
        }
    }

    fn send_output(&self, data: Vec<u8>) {
        match &self.clients[..] {
            // If this fails, the connection closes and the client is dropped.
            [(_, Client::Socket(socket))] if self.is_binary => _ = socket.send_bytes(data),
            _ => self.send_message(&ServerMessage::Output(Bytes(data))),
        }
    }

    fn n_waiting(&self) -> usize {
        // Apply backpressure until the first client connects, so that no output is lost.
        self.clients.iter().map(|client| client.1.n_waiting()).max().unwrap_or(usize::MAX)
    }

    /// Sends a final message and terminates. The connection closes once the client has read it.
    fn close_with(&mut self, said: &ServerMessage, ctx: &mut Context<Self>) {
        self.send_message(said);
        ctx.terminate_self();
    }

    /// Sends the outcome of the command. `mesos exec` may still be sending stdin, and to close a connection with unread data resets
    /// it, which discards the output on its way. So that client closes the connection itself.
    fn finish_with(&mut self, said: &ServerMessage, ctx: &mut Context<Self>) {
        if !self.is_binary {
            return self.close_with(said, ctx);
        }
        self.send_message(said);
        self.input = None;
        self.is_finished = true;
        ctx.delay(CLOSE_TIMEOUT, |_, ctx| ctx.terminate_self());
    }

    /// Handles a WebSocket message. The next message is read once the future resolves.
    pub(crate) fn handle_message(&mut self, text: &str, ctx: &mut Context<Self>) -> Future<()> {
        if self.is_finished {
            return Future::ready(());
        }
        match serde_json::from_str(text) {
            Ok(
                ClientMessage::Run { framework_id, task_id, .. }
                | ClientMessage::Attach { framework_id, task_id, .. },
            ) if self.only.as_ref().is_some_and(|it| it.0.value != framework_id || it.1.value != task_id) => {
                self.close_with(
                    &ServerMessage::Refused("the connection is for another task".to_owned()),
                    ctx,
                );
            }
            Ok(ClientMessage::Run { framework_id, task_id, command, terminal, binary, user })
                if self.input.is_none() =>
            {
                self.is_binary = binary;
                let at = SessionTarget::Task(framework_id.into(), task_id.into());
                let mut command = CommandInfo {
                    shell: Some(false),
                    value: command.first().cloned(),
                    arguments: command,
                    ..Default::default()
                };
                if user.is_some() {
                    ProcessOptions { image_user: user, ..ProcessOptions::default() }.store_in(&mut command);
                }
                let started = self.run(at, command, terminal, ctx);
                ctx.then(started, |session, started, ctx| match started {
                    Ok(Ok(())) => {}
                    Ok(Err((_, why))) => session.finish_with(&ServerMessage::Refused(why), ctx),
                    Err(_) => session.close_with(&ServerMessage::Refused("agent failed".to_owned()), ctx),
                });
            }
            Ok(ClientMessage::Attach { framework_id, task_id, offset }) if self.input.is_none() => {
                let (framework_id, task_id) = (FrameworkId::from(framework_id), TaskId::from(task_id));
                let permissions = self.permissions.clone();
                let found = ctx.dispatch(&self.agent, move |agent, _| {
                    agent.terminal_of_task(&framework_id, &task_id, &permissions)
                });
                return ctx.and_then(found.outcome(), move |session, found, ctx| {
                    let attaches = match found {
                        Ok(Ok(AttachTarget::Console(console))) => session.attach(console, true, offset, ctx),
                        Ok(Ok(AttachTarget::Session(_))) | Err(_) => {
                            ctx.terminate_self();
                            return Future::ready(());
                        }
                        Ok(Err(refused)) => Future::ready(Err(refused)),
                    };
                    ctx.map(attaches.outcome(), |session, attaches, ctx| {
                        if let Ok(Err((_, why))) = attaches {
                            session.close_with(&ServerMessage::Refused(why), ctx);
                        }
                    })
                });
            }
            Ok(ClientMessage::Input(data)) => {
                if let Ok(data) = BASE64.decode(data) {
                    return self.write_input(SessionInput::Input(data), ctx);
                }
            }
            Ok(ClientMessage::EndInput) => return self.write_input(SessionInput::End, ctx),
            Ok(ClientMessage::Resize(size)) => return self.write_input(SessionInput::Size(size), ctx),
            Ok(ClientMessage::Run { .. } | ClientMessage::Attach { .. }) => {}
            Err(error) => self.close_with(&ServerMessage::Refused(format!("invalid message: {error}")), ctx),
        }
        Future::ready(())
    }

    /// Passes input to the command. The future resolves when the container can accept more.
    pub(crate) fn write_input(&mut self, given: SessionInput, ctx: &mut Context<Self>) -> Future<()> {
        let Some(input) = &mut self.input else { return Future::ready(()) };
        match given {
            SessionInput::Input(data) => {
                let Some(file) = input.file() else { return Future::ready(()) };
                // Ignore errors: the command may have closed its stdin.
                return on_own_thread(ctx, move || drop((&*file).write_all(&data)));
            }
            SessionInput::End => input.close(),
            SessionInput::Size(size) => match input.remote_resize() {
                Some(resize) => return ctx.try_blocking(move || resize(size)),
                None => input.resize(size),
            },
        }
        Future::ready(())
    }

    /// Attaches to a task's container for input, and also for output if `sees` is set. For `offset`, see
    /// [`terminal::attach`].
    pub(crate) fn attach(
        &mut self,
        console: Console,
        sees: bool,
        offset: Option<u64>,
        ctx: &mut Context<Self>,
    ) -> Future<Result<(), Refused>> {
        let attached = ctx.try_blocking(move || match console {
            Console::Terminal(directory) => terminal::attach(&directory, offset),
            Console::Docker(socket, id) => docker::attach(&socket, &id, sees).map_err(std::io::Error::other),
        });
        ctx.map(attached, move |session, attached, ctx| {
            match attached {
                Ok((input, output)) => {
                    session.input = Some(input);
                    // The task's exit status is reported through status updates.
                    session.exit = Some(0);
                    if sees {
                        session.read(output, ctx);
                    }
                    Ok(())
                }
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    session.send_message(&ServerMessage::ErrorCode(ErrorCode::NoTerminal));
                    let why = "this container has no terminal, because it was launched without `tty_info`";
                    Err((StatusCode::INTERNAL_SERVER_ERROR, why.to_owned()))
                }
                Err(error) => {
                    let why = match error.get_ref() {
                        Some(cause) if cause.is::<docker::AttachError>() => with_causes(cause),
                        _ => format!("cannot reach the terminal; the container may have exited: {error}"),
                    };
                    Err((StatusCode::INTERNAL_SERVER_ERROR, why))
                }
            }
        })
    }

    /// Launches the command. The future resolves once it is running.
    pub(crate) fn run(
        &mut self,
        at: SessionTarget,
        command: CommandInfo,
        terminal: Option<[u16; 2]>,
        ctx: &mut Context<Self>,
    ) -> Future<Result<(), Refused>> {
        let (input, output, others, stdio) = match stdio::open(terminal) {
            Ok(opened) => opened,
            Err(error) => {
                let why = format!("cannot open a terminal: {error}");
                return Future::ready(Err((StatusCode::INTERNAL_SERVER_ERROR, why)));
            }
        };
        self.input = Some(input);
        let (name, is_terminal) = (self.name.clone(), terminal.is_some());
        let session = Some(ctx.pid());
        let permissions = self.permissions.clone();
        let launch = SessionLaunch { name, at, command, stdio, is_terminal, session, permissions };
        let launched = ctx.dispatch(&self.agent, |agent, ctx| agent.launch_session(launch, ctx)).flatten();
        ctx.map(launched, move |session, launched, ctx| {
            drop(others.outputs);
            launched.map(|container| session.launched(container, output, others.input, ctx))
        })
    }

    fn launched(&mut self, container: ContainerId, output: Output, input: OwnedFd, ctx: &mut Context<Self>) {
        let ended = ctx.dispatch(&self.agent, move |agent, _| agent.wait_for_nested(&container));
        ctx.then(ended, |_, waits, ctx| {
            let Ok(Ok(ended)) = waits else { return ctx.terminate_self() };
            ctx.then(ended, |session, ended, ctx| {
                drop(input);
                session.is_aborted = ended.is_err();
                let status = ended.ok().and_then(|ended| ended.status).unwrap_or(9);
                session.exit = Some(wait_status::exit_code(status).unwrap_or(128 + (status & 0x7f)));
                session.close_if_done(ctx);
            });
        });
        self.read(output, ctx);
    }

    /// Forwards the command's output, with backpressure from the slowest client.
    fn read(&mut self, mut output: Output, ctx: &mut Context<Self>) {
        if self.n_waiting() > WAITING_MAX {
            ctx.delay(PAUSE, |session, ctx| session.read(output, ctx));
            return;
        }
        let read = on_own_thread(ctx, move || {
            let written = output.read();
            (output, written)
        });
        ctx.then(read, |session, read, ctx| {
            let Ok((output, written)) = read else { return };
            match written {
                ReadResult::Output(data) => session.send_output(data),
                ReadResult::Errors(data) => session.send_message(&ServerMessage::Errors(Bytes(data))),
                ReadResult::Nothing => {}
                ReadResult::End => {
                    session.output_ended = true;
                    return session.close_if_done(ctx);
                }
            }
            session.read(output, ctx);
        });
    }

    /// Closes the session once the command has exited and its output has reached EOF, in either order.
    fn close_if_done(&mut self, ctx: &mut Context<Self>) {
        if let (Some(exit), true) = (self.exit, self.output_ended) {
            // Without an exit code, the client reports a lost connection.
            if self.is_aborted {
                ctx.terminate_self()
            } else {
                self.finish_with(&ServerMessage::Exit(exit), ctx)
            }
        }
    }
}

impl Process for Session {
    fn finalize(&mut self, ctx: &mut Context<Self>) {
        let (session, is_kept) = (ctx.upid().clone(), self.is_kept);
        // If stdin closed before the asynchronous kill, the command would take truncated input for complete.
        let input = self.input.take().filter(|_| self.exit.is_none());
        self.agent.call(move |agent, ctx| {
            agent.end_session(&session, is_kept);
            if let Some(input) = input {
                ctx.delay(ABORTED_INPUT_LINGER, move |_, _| drop(input));
            }
        });
    }
}
