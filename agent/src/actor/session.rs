//! The process between the client and the container.

use std::io::{ErrorKind, Write as _};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::time::Duration;

use api::v1::agent::{ProcessIo, process_io};
use api::v1::{CommandInfo, ContainerId, DurationInfo, FrameworkId, TaskId};
use auth::Rights;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use libprocess::http::{StatusCode, WebSocket};
use libprocess::{Context, Future, Id, Pid, Process, Promise, SpawnError};
use serde::{Deserialize, Serialize, Serializer};
use web::EventStream;

use crate::actor::Agent;
use crate::actor::nested::{Attachable, Beside, Refused, SessionLaunch};
use crate::containers::long_wait::on_own_thread;
use crate::containers::stdio::{self, Input, Output, Written};
use crate::containers::{terminal, wait_status};

/// How much may wait for a slow client. After that the command waits.
const WAITING_MAX: usize = 1 << 20;
const PAUSE: Duration = Duration::from_millis(10);
/// A client that hears nothing for longer may take the agent for dead.
const HEARTBEAT: Duration = Duration::from_secs(30);

/// What a client says.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Heard {
    Run {
        framework_id: String,
        task_id: String,
        command: Vec<String>,
        /// The columns and rows of the terminal, if it is one.
        terminal: Option<[u16; 2]>,
    },
    /// See the terminal of a task, and type into it.
    Attach {
        framework_id: String,
        task_id: String,
    },
    Input(String),
    EndInput,
    Resize([u16; 2]),
}

/// What a client gives to the command.
pub(super) enum Given {
    Input(Vec<u8>),
    End,
    /// The columns and rows of its window.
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
enum Said {
    Output(Bytes),
    Errors(Bytes),
    /// As a shell has it: 128 and the number of a signal.
    Exit(i32),
    Refused(String),
}

/// The way to the client.
pub(super) enum Client {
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

    /// If it fails, the connection is closed, and this client is forgotten.
    fn say(&self, said: &Said) {
        match self {
            Client::Socket(socket) => {
                let _ = serde_json::to_string(said).map(|text| socket.send(text));
            }
            Client::Records(records) => {
                let (kind, data) = match said {
                    Said::Output(data) => (process_io::data::Type::Stdout, data),
                    Said::Errors(data) => (process_io::data::Type::Stderr, data),
                    // The end of the stream says it.
                    Said::Exit(_) | Said::Refused(_) => return,
                };
                let data = process_io::Data { r#type: Some(kind as i32), data: Some(data.0.clone()) };
                let kind = Some(process_io::Type::Data as i32);
                let _ = records.write(&ProcessIo { r#type: kind, data: Some(data), control: None });
            }
        }
    }
}

/// One command of a client, or one client at the terminal of a task.
pub(crate) struct Session {
    agent: Pid<Agent>,
    /// The first one is who wanted the command, which ends when he leaves. None until his connection is there.
    clients: Vec<(u64, Client)>,
    n_clients: u64,
    input: Option<Input>,
    /// The name of its container; empty if the container is a task.
    name: String,
    /// The exit code, once the command has ended.
    exit: Option<i32>,
    output_ended: bool,
    /// Whether somebody may still ask how the command has ended.
    is_kept: bool,
    /// Those of the client who wanted the session.
    rights: Rights,
    /// The only task that it is for.
    pub(super) only: Option<(FrameworkId, TaskId)>,
}

impl Session {
    /// `name` is that of the container to come.
    pub(super) fn start(
        name: String,
        rights: Rights,
        ctx: &mut Context<Agent>,
    ) -> Result<Pid<Session>, SpawnError> {
        let session = Session {
            agent: ctx.pid(),
            clients: Vec::new(),
            n_clients: 0,
            input: None,
            name,
            exit: None,
            output_ended: false,
            is_kept: false,
            rights,
            only: None,
        };
        ctx.spawn(Id::prefix("session"), session)
    }

    /// Somebody reads the output from now on.
    pub(super) fn welcome(&mut self, client: Client, ctx: &mut Context<Self>) {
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
            ctx.delay(HEARTBEAT, move |session, ctx| session.beat(number, ctx));
        }
        self.clients.push((number, client));
    }

    fn beat(&mut self, number: u64, ctx: &mut Context<Self>) {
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
        ctx.delay(HEARTBEAT, move |session, ctx| session.beat(number, ctx));
    }

    fn say(&self, said: &Said) {
        for (_, client) in &self.clients {
            client.say(said);
        }
    }

    fn n_waiting(&self) -> usize {
        // Nothing is lost before the first client is there.
        self.clients.iter().map(|client| client.1.n_waiting()).max().unwrap_or(usize::MAX)
    }

    /// Says the last word. The connection is closed when the client has read it.
    fn end(&mut self, said: &Said, ctx: &mut Context<Self>) {
        self.say(said);
        ctx.terminate_self();
    }

    /// The next message is read when the future is settled.
    pub(super) fn heard(&mut self, text: &str, ctx: &mut Context<Self>) -> Future<()> {
        match serde_json::from_str(text) {
            Ok(Heard::Run { framework_id, task_id, .. } | Heard::Attach { framework_id, task_id })
                if self
                    .only
                    .as_ref()
                    .is_some_and(|it| it.0.value != framework_id || it.1.value != task_id) =>
            {
                self.end(&Said::Refused("the connection is for another task".to_owned()), ctx);
            }
            Ok(Heard::Run { framework_id, task_id, command, terminal }) if self.input.is_none() => {
                let at = Beside::Task(framework_id.into(), task_id.into());
                let command = CommandInfo {
                    shell: Some(false),
                    value: command.first().cloned(),
                    arguments: command,
                    ..Default::default()
                };
                let started = self.run(at, command, terminal, ctx);
                ctx.then(started, |session, started, ctx| match started {
                    Ok(Ok(())) => {}
                    Ok(Err((_, why))) => session.end(&Said::Refused(why), ctx),
                    Err(_) => session.end(&Said::Refused("the agent ends".to_owned()), ctx),
                });
            }
            Ok(Heard::Attach { framework_id, task_id }) if self.input.is_none() => {
                let (framework_id, task_id) = (FrameworkId::from(framework_id), TaskId::from(task_id));
                let rights = self.rights.clone();
                let found = ctx.dispatch(&self.agent, move |agent, _| {
                    agent.terminal_of_task(&framework_id, &task_id, &rights)
                });
                let (attached, done) = Promise::new();
                ctx.then(found, |session, found, ctx| {
                    let attaches = match found {
                        Ok(Ok(Attachable::Terminal(directory))) => session.attach(directory, true, ctx),
                        Ok(Ok(Attachable::Session(_))) | Err(_) => return ctx.terminate_self(),
                        Ok(Err(refused)) => Future::ready(Err(refused)),
                    };
                    ctx.then(attaches, |session, attaches, ctx| {
                        if let Ok(Err((_, why))) = attaches {
                            session.end(&Said::Refused(why), ctx);
                        }
                        attached.set(());
                    });
                });
                return done;
            }
            Ok(Heard::Input(data)) => {
                if let Ok(data) = BASE64.decode(data) {
                    return self.give(Given::Input(data), ctx);
                }
            }
            Ok(Heard::EndInput) => return self.give(Given::End, ctx),
            Ok(Heard::Resize(size)) => return self.give(Given::Size(size), ctx),
            Ok(Heard::Run { .. } | Heard::Attach { .. }) => {}
            Err(error) => self.end(&Said::Refused(format!("the message is not understood: {error}")), ctx),
        }
        Future::ready(())
    }

    /// Settled when the container can take more.
    pub(super) fn give(&mut self, given: Given, ctx: &mut Context<Self>) -> Future<()> {
        let Some(input) = &mut self.input else { return Future::ready(()) };
        match given {
            Given::Input(data) => {
                let Some(file) = input.file() else { return Future::ready(()) };
                // The command may not read any more.
                return on_own_thread(ctx, move || drop((&*file).write_all(&data)));
            }
            Given::End => input.end(),
            Given::Size(size) => input.resize(size),
        }
        Future::ready(())
    }

    /// Goes to the terminal that is served in `directory`, to type into it, and perhaps to see it.
    pub(super) fn attach(
        &mut self,
        directory: PathBuf,
        sees: bool,
        ctx: &mut Context<Self>,
    ) -> Future<Result<(), Refused>> {
        let (promise, done) = Promise::new();
        let attached = ctx.blocking(move || terminal::attach(&directory));
        ctx.then(attached, move |session, attached, ctx| {
            let Ok(attached) = attached else { return };
            promise.set(match attached {
                Ok((input, output)) => {
                    session.input = Some(input);
                    // The task reports itself how it ends.
                    session.exit = Some(0);
                    if sees {
                        session.read(output, ctx);
                    }
                    Ok(())
                }
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    let why = "this container has no terminal, because nobody asked for one (`tty_info`)";
                    Err((StatusCode::INTERNAL_SERVER_ERROR, why.to_owned()))
                }
                Err(error) => {
                    let why = format!("cannot reach the terminal; the container may have ended: {error}");
                    Err((StatusCode::INTERNAL_SERVER_ERROR, why))
                }
            });
        });
        done
    }

    /// Settled when the command runs.
    pub(super) fn run(
        &mut self,
        at: Beside,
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
        let rights = self.rights.clone();
        let launch = SessionLaunch { name, at, command, stdio, is_terminal, session, rights };
        let launched = ctx.dispatch(&self.agent, |agent, ctx| agent.launch_session(launch, ctx)).flatten();
        let (promise, started) = Promise::new();
        ctx.then(launched, move |session, launched, ctx| {
            drop(others.outputs);
            let Ok(launched) = launched else { return };
            promise.set(launched.map(|container| session.launched(container, output, others.input, ctx)));
        });
        started
    }

    fn launched(&mut self, container: ContainerId, output: Output, input: OwnedFd, ctx: &mut Context<Self>) {
        let ended = ctx.dispatch(&self.agent, move |agent, _| agent.wait_for_nested(&container));
        ctx.then(ended, |_, waits, ctx| {
            let Ok(Ok(ended)) = waits else { return ctx.terminate_self() };
            ctx.then(ended, |session, ended, ctx| {
                drop(input);
                let status = ended.ok().and_then(|ended| ended.status).unwrap_or(9);
                session.exit = Some(wait_status::exit_code(status).unwrap_or(128 + (status & 0x7f)));
                session.end_if_over(ctx);
            });
        });
        self.read(output, ctx);
    }

    /// Passes on what the command writes, as fast as the client reads.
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
                Written::Output(data) => session.say(&Said::Output(Bytes(data))),
                Written::Errors(data) => session.say(&Said::Errors(Bytes(data))),
                Written::Nothing => {}
                Written::End => {
                    session.output_ended = true;
                    return session.end_if_over(ctx);
                }
            }
            session.read(output, ctx);
        });
    }

    /// The command and its output may end in any order.
    fn end_if_over(&mut self, ctx: &mut Context<Self>) {
        if let (Some(exit), true) = (self.exit, self.output_ended) {
            self.end(&Said::Exit(exit), ctx);
        }
    }
}

impl Process for Session {
    fn finalize(&mut self, ctx: &mut Context<Self>) {
        let (session, is_kept) = (ctx.upid().clone(), self.is_kept);
        self.agent.call(move |agent, _| agent.end_session(&session, is_kept));
    }
}
