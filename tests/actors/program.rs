//! The actor under test, and a program that must behave the same in every mode.

use std::time::Duration;

use libprocess::{
    Context, ExitReason, Future, FutureError, Message, Process, RestartPolicy, Undeliverable, Upid,
};
use mesos_actors::{ActorError, ActorOptions, ActorTypes, Cluster};
use mesos_testkit::SOON;
use serde::{Deserialize, Serialize};

use crate::guarantees::probe::Probe;

pub(crate) const RESOURCES: &str = "cpus:0.1;mem:64";

#[derive(Serialize, Deserialize, Message)]
#[message(reply = u64)]
pub(crate) enum Request {
    Add(u64),
    /// Asks another counter to add the number, and replies with that counter's total.
    AddTo(Upid, u64),
    /// Joins a group, and replies when the group has this many members.
    Meet(usize),
    /// Increments the total, which must be this number.
    Expect(u64),
    /// Sends another counter an `Expect`, after a second.
    Tell(Upid, u64),
    Block,
    Pause(Duration),
    OsPid,
    /// Replies with the length of this environment variable.
    Variable(String),
    /// Ignored, like a large message that has been handled.
    Padding(String),
    Panic,
    Finish,
}

#[derive(Serialize, Deserialize, Message)]
#[message(reply = ())]
struct Unknown;

#[derive(Serialize, Deserialize)]
pub(crate) struct Counter(pub(crate) u64);

impl Counter {
    fn handle(&mut self, from: &Upid, request: Request, ctx: &mut Context<Self>) {
        let from = from.clone();
        match request {
            Request::Add(n) => {
                self.0 += n;
                ctx.reply(self.0);
            }
            Request::AddTo(other, n) => {
                let total = ctx.ask(other, Request::Add(n), SOON);
                ctx.then(total, |_, total, ctx| ctx.send(from, total.unwrap()));
            }
            Request::Tell(other, n) => {
                let slept = ctx.sleep(Duration::from_secs(1));
                ctx.then(slept, move |_, _, ctx| ctx.send(other, Request::Expect(n)));
            }
            Request::Meet(n) => {
                ctx.join("counters");
                ctx.watch_group("counters", move |_, members, ctx| {
                    if members.len() == n {
                        ctx.send(&from, n as u64);
                    }
                });
            }
            Request::Expect(n) => assert_eq!(std::mem::replace(&mut self.0, n + 1), n),
            Request::Block => loop {
                std::thread::park();
            },
            Request::Variable(name) => ctx.reply(std::env::var(name).unwrap().len() as u64),
            Request::Padding(_) => {}
            Request::Pause(duration) => {
                ctx.pause_mailbox();
                let slept = ctx.sleep(duration);
                ctx.then(slept, |_, _, _| {});
            }
            Request::OsPid => ctx.reply(u64::from(std::process::id())),
            // Unlike `panic!`, this prints nothing.
            Request::Panic => std::panic::resume_unwind(Box::new("as requested")),
            Request::Finish => {
                ctx.reply(self.0);
                ctx.terminate_self();
            }
        }
    }
}

struct Cache;

impl Process for Cache {}

impl Process for Counter {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_from(Self::handle);
        // Every instance has this child, wherever it runs.
        ctx.spawn_child("cache", Cache).unwrap();
    }
}

pub(crate) fn types() -> ActorTypes {
    let types = ActorTypes::new().register::<Counter>().register::<Probe>().register::<crate::team::Tally>();
    crate::counter::example::register(types)
}

/// Waits for a future, in real or in virtual time.
pub(crate) trait Wait {
    fn wait_for<T: Send + 'static>(&mut self, future: Future<T>) -> Result<T, FutureError>;
}

pub(crate) fn run(cluster: &Cluster, world: &mut impl Wait) {
    let ask = |name: &str, request| cluster.node().ask(cluster.pid(name), request, SOON);
    let restart = RestartPolicy { max_restarts: 1, window: Duration::MAX, ..RestartPolicy::default() };
    let options = ActorOptions { restart, stop_timeout: SOON, ..RESOURCES.into() };
    let one = cluster.spawn("one", Counter(100), options.clone()).unwrap();
    let two = cluster.spawn("two", Counter(200), options.clone()).unwrap();

    // Messages that are sent before the actor runs arrive, in order.
    let totals = Future::all((0..50).map(|_| ask("one", Request::Add(1))));
    assert_eq!(world.wait_for(totals), Ok((101..=150).collect()));
    assert_eq!(world.wait_for(ask("two", Request::AddTo(one.upid().clone(), 1))), Ok(151));
    assert_eq!(
        world.wait_for(Future::all(["one", "two"].map(|name| ask(name, Request::Meet(2))))),
        Ok(vec![2, 2])
    );
    let unhandled = world.wait_for(cluster.node().ask(&one, Unknown, SOON));
    assert_eq!(unhandled, Err(FutureError::Undeliverable(Undeliverable::NoHandler)));

    // After a panic, the same name reaches a new instance, also from another actor.
    let panicked = ExitReason::Panicked("as requested".to_owned());
    assert_eq!(world.wait_for(ask("one", Request::Panic)), Err(FutureError::NoReply(panicked.clone())));
    assert_eq!(world.wait_for(ask("two", Request::AddTo(one.upid().clone(), 1))), Ok(101));
    cluster.node().send(&one, Request::Panic);
    let failure = Err(ActorError::RestartLimit(panicked));
    assert_eq!(world.wait_for(one.exited()), Ok(failure.clone()));

    // An actor's last reply arrives, and it is not restarted after a normal exit.
    assert_eq!(world.wait_for(ask("two", Request::Finish)), Ok(200));
    assert_eq!(world.wait_for(two.exited()), Ok(Ok(())));

    // The name is free again. A shutdown delivers the messages that were sent before it, and repeats the failure.
    cluster.spawn("two", Counter(300), options).unwrap();
    let last = ask("two", Request::Add(1));
    assert_eq!(
        world.wait_for(Future::all([cluster.shutdown(), cluster.shutdown()])),
        Ok(vec![failure.clone(); 2])
    );
    assert_eq!(world.wait_for(cluster.shutdown()), Ok(failure));
    assert_eq!(world.wait_for(last), Ok(301));
}
