//! The actors with which the guarantees are tested.

use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::http::{Response, RouteOptions};
use libprocess::{Context, Future, HandlerResult, Mailbox, Message, Pid, Process, Promise, Upid};
use serde::{Deserialize, Serialize};

pub(super) const CAPACITY: usize = 300;
pub(super) const WORK: Duration = Duration::from_millis(50);

pub(super) type Nested = Result<Option<Option<()>>, Vec<(i128, String)>>;

#[derive(Serialize, Deserialize, Message)]
#[message(reply = Nested)]
pub(super) struct Echo(pub(super) Nested);

#[derive(Serialize, Deserialize, Message)]
#[message(reply = Option<Upid>)]
pub(super) struct WhoAsks;

#[derive(Clone, Serialize, Deserialize, Message)]
pub(super) struct Append(pub(super) u32);

/// Each request is answered with the log.
#[derive(Serialize, Deserialize, Message)]
#[message(reply = Vec<u32>)]
pub(super) enum Request {
    Read,
    Append(u32),
    /// Appends after some work, during which the mailbox waits.
    AppendSlowly(u32),
    AppendAndSave(u32),
    /// Pauses the mailbox until the observer has answered a [`Gate`].
    PauseFor(Upid),
    ReplyOnRelease,
    /// Whether to drop the promises of `ReplyOnRelease`.
    Release {
        drops: bool,
    },
    Join,
    Publish(u32),
    Panic,
    /// Fails while blocking work of this duration runs.
    FailDuring(Duration),
    /// After some work, has its child send the number to the observer, after more work.
    Report(Upid, u32),
    /// Sends the observer 1 in the name of the observer itself, and then 2 in its own.
    Impersonate(Upid),
    Padding(String),
}

/// Each is handled by an async handler, and answered with the log.
#[derive(Serialize, Deserialize, Message)]
#[message(reply = Vec<u32>)]
pub(super) enum Awaiting {
    /// Starts a timer that appends 0, and then appends the number after each of a sleep, a task, blocking work and a save.
    Append(u32),
    /// Waits until the observer has answered a [`Gate`].
    WaitFor(Upid),
    /// Asks itself.
    Deadlock,
    ReturnError,
    Panic,
    PanicInTask,
    /// Makes `on_stop` ask a child for the number, and send that to the observer.
    ReportOnStop(Upid, u32),
}

#[derive(Serialize, Deserialize, Message)]
#[message(reply = ())]
pub(super) struct Gate;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Probe {
    log: Vec<u32>,
    #[serde(skip)]
    waiting: Vec<Promise<Vec<u32>>>,
    #[serde(skip)]
    last_report: Option<LastReport>,
}

struct LastReport {
    observer: Upid,
    child: Pid<Reporter>,
    n: u32,
}

struct Reporter;

impl Process for Reporter {}

impl Process for Probe {
    const MAILBOX: Mailbox = Mailbox::DropNewest(CAPACITY);

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.load_state(|probe, log, _| probe.log = log.unwrap_or_default());
        ctx.install(|probe, Append(n), _| probe.log.push(n));
        ctx.install_ask(Self::handle);
        ctx.install_ask_async(Self::handle_async);
        ctx.install_ask(|_, Echo(value), _| value);
        ctx.install_ask(|_, WhoAsks, ctx| ctx.sender());
        ctx.route("/echo", |_, request, _| {
            Response::ok().body(format!("{:?} {}", request.rest, request.query_string))
        });
        ctx.route("/slow", |probe, _, ctx| {
            probe.log.push(1);
            ctx.sleep(4 * WORK).map(|()| Response::ok())
        });
        ctx.route_async(
            "/async",
            RouteOptions::default(),
            async |probe, _, ctx| -> HandlerResult<Response> {
                ctx.sleep(WORK).await?;
                probe.log.push(1);
                Ok(Response::ok())
            },
        );
        // A stop must wait for neither of these.
        drop(ctx.spawn_task(std::future::pending::<()>()));
        self.tick(ctx);
    }

    async fn on_stop(&mut self, ctx: &mut Context<Self>) -> HandlerResult {
        if let Some(LastReport { observer, child, n }) = self.last_report.take() {
            ctx.sleep(WORK).await?;
            let n = child.dispatch(move |_, _| n).await?;
            ctx.send(observer, Append(n));
        }
        Ok(())
    }
}

/// Unlike `panic!`, this prints nothing.
fn panic_quietly() {
    std::panic::resume_unwind(Box::new("as requested"))
}

impl Probe {
    async fn handle_async(&mut self, request: Awaiting, ctx: &mut Context<Self>) -> HandlerResult<Vec<u32>> {
        match request {
            Awaiting::Append(n) => {
                ctx.delay(Duration::ZERO, |probe, _| probe.log.push(0));
                ctx.sleep(WORK).await?;
                self.log.push(n);
                self.log.push(ctx.spawn_task(async move { n }).await?);
                self.log.push(ctx.blocking(move || n).await?);
                ctx.save_state(&self.log).await?;
                self.log.push(n);
            }
            Awaiting::WaitFor(observer) => ctx.ask(observer, Gate, Duration::MAX).await?,
            Awaiting::Deadlock => _ = ctx.ask(ctx.pid(), Request::Read, Duration::MAX).await?,
            Awaiting::ReturnError => return Err("as requested".into()),
            Awaiting::Panic => {
                ctx.sleep(WORK).await?;
                panic_quietly();
            }
            Awaiting::PanicInTask => {
                drop(ctx.spawn_task(async { panic_quietly() }));
                std::future::pending::<()>().await;
            }
            Awaiting::ReportOnStop(observer, n) => {
                self.last_report = Some(LastReport {
                    observer,
                    child: ctx.spawn_child(libprocess::Id::prefix("child"), Reporter)?,
                    n,
                });
            }
        }
        Ok(self.log.clone())
    }

    fn tick(&mut self, ctx: &mut Context<Self>) {
        let overlapping = ctx.sleep(8 * WORK);
        ctx.then(overlapping, |_, _, _| {});
        ctx.delay(4 * WORK, Self::tick);
    }

    fn handle(&mut self, request: Request, ctx: &mut Context<Self>) -> Future<Vec<u32>> {
        let mut done = Future::ready(());
        match request {
            Request::Read | Request::Padding(_) => {}
            Request::Impersonate(observer) => {
                ctx.send_as(&observer, &observer, Append(1));
                ctx.send(&observer, Append(2));
            }
            Request::Append(n) => self.log.push(n),
            Request::AppendSlowly(n) => {
                ctx.pause_mailbox();
                let (mut log, slept) = (self.log.clone(), ctx.sleep(WORK));
                let task = ctx.spawn_task(async move {
                    slept.await.unwrap();
                    log.push(n);
                    log
                });
                return ctx.map(task, |probe, log, _| {
                    probe.log = log;
                    probe.log.clone()
                });
            }
            Request::AppendAndSave(n) => {
                self.log.push(n);
                done = ctx.save_state(&self.log);
            }
            Request::PauseFor(observer) => {
                ctx.pause_mailbox();
                done = ctx.ask(observer, Gate, Duration::MAX);
            }
            Request::ReplyOnRelease => {
                let (promise, reply) = Promise::new();
                self.waiting.push(promise);
                return reply;
            }
            Request::Release { drops: true } => self.waiting.clear(),
            Request::Release { .. } => self.waiting.drain(..).for_each(|reply| reply.set(self.log.clone())),
            Request::Join => ctx.join("probes"),
            Request::Publish(n) => self.log.push(ctx.publish("probes", Append(n)) as u32),
            Request::Panic => panic_quietly(),
            Request::FailDuring(duration) => {
                #[allow(clippy::disallowed_methods, reason = "it stands for a slow disk")]
                drop(ctx.blocking(move || std::thread::sleep(duration)));
                ctx.fail("as requested");
            }
            Request::Report(observer, n) => {
                let (child, slept) =
                    (ctx.spawn_child(libprocess::Id::prefix("child"), Reporter).unwrap(), ctx.sleep(WORK));
                ctx.then(slept, move |_, _, _| {
                    child.call(move |_, ctx| {
                        let slept = ctx.sleep(WORK);
                        ctx.then(slept, move |_, _, ctx| ctx.send(observer, Append(n)));
                    });
                });
            }
        }
        let log = self.log.clone();
        done.map(|()| log)
    }
}

/// Runs on the test's own node.
#[derive(Default)]
pub(super) struct Observer {
    pub(super) log: Vec<u32>,
    pub(super) exits: Vec<String>,
    pub(super) gates: Vec<Promise<()>>,
    pub(super) responsive: Vec<bool>,
}

impl Process for Observer {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(|observer, Append(n), _| observer.log.push(n));
        ctx.install_ask(|observer, Gate, _| {
            let (gate, opened) = Promise::new();
            observer.gates.push(gate);
            opened
        });
    }

    fn exited(&mut self, _: &Upid, ctx: &mut Context<Self>) {
        self.exits.extend(ctx.exit_reason().map(ToString::to_string));
    }

    fn unresponsive(&mut self, _: &Upid, _: &mut Context<Self>) {
        self.responsive.push(false);
    }

    fn responsive(&mut self, _: &Upid, _: &mut Context<Self>) {
        self.responsive.push(true);
    }
}
