//! `ask`, on one node, between two, and in a simulation.

use std::time::Duration;

use libprocess::{Context, ExitReason, FutureError, Message, Process, Undeliverable, Upid};
use serde::{Deserialize, Serialize};

use crate::support::{Idle, SOON, listening, simulation};

#[derive(Serialize, Deserialize, Message)]
#[message(reply = u64)]
struct Square(u64);

#[derive(Serialize, Deserialize, Message)]
#[message(reply = u64)]
enum Misbehave {
    Ignore,
    WrongType,
    Fail,
    Later,
}

struct Server;

impl Server {
    fn misbehave(&mut self, from: &Upid, how: Misbehave, ctx: &mut Context<Self>) {
        match how {
            Misbehave::Ignore => {}
            Misbehave::WrongType => ctx.reply("seven".to_owned()),
            Misbehave::Fail => ctx.fail("out of paper"),
            Misbehave::Later => {
                let from = from.clone();
                ctx.delay(Duration::from_millis(10), move |_, ctx| ctx.send(from, 7_u64));
            }
        }
    }
}

impl Process for Server {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_ask(|_, Square(n), _| n * n);
        ctx.install_from(Self::misbehave);
    }
}

/// Checks every outcome of an `ask`. `idle` has no handlers.
fn check_outcomes(
    server: &Upid,
    idle: &Upid,
    mut ask: impl FnMut(&Upid, Misbehave, Duration) -> Result<u64, FutureError>,
) {
    let brief = Duration::from_millis(50);
    let undeliverable = |reason| Err(FutureError::Undeliverable(reason));
    assert_eq!(ask(server, Misbehave::Later, SOON), Ok(7));
    assert_eq!(ask(server, Misbehave::Ignore, brief), Err(FutureError::TimedOut(brief)));
    assert!(matches!(ask(server, Misbehave::WrongType, SOON), Err(FutureError::InvalidReply(_))));
    assert_eq!(ask(idle, Misbehave::Later, SOON), undeliverable(Undeliverable::NoHandler));
    assert_eq!(ask(&idle.sibling("nobody"), Misbehave::Later, SOON), undeliverable(Undeliverable::NoProcess));
    let failed = ExitReason::Failed("out of paper".to_owned());
    assert_eq!(ask(server, Misbehave::Fail, SOON), Err(FutureError::NoReply(failed)));
}

#[test]
fn every_outcome_is_the_same_on_one_node_and_between_two() {
    for is_remote in [false, true] {
        let there = listening();
        let here = if is_remote { listening() } else { there.clone() };
        let (server, idle) = (there.spawn("server", Server).unwrap(), there.spawn("idle", Idle).unwrap());
        check_outcomes(server.upid(), idle.upid(), |to, how, timeout| {
            here.ask(to, how, timeout).wait(2 * SOON)
        });
    }
}

#[test]
fn every_outcome_is_the_same_in_a_simulation() {
    for asker in 0..2 {
        let (mut sim, nodes) = simulation::<2>();
        let (server, idle) =
            (sim.spawn(nodes[0], "server", Server).unwrap(), sim.spawn(nodes[0], "idle", Idle).unwrap());
        check_outcomes(server.upid(), idle.upid(), |to, how, timeout| {
            sim.ask(nodes[asker], to, how, timeout)
        });
    }
}

#[test]
fn concurrent_requests_get_their_own_replies() {
    let (here, there) = (listening(), listening());
    let server = there.spawn("server", Server).unwrap();
    let client = here.spawn("client", Idle).unwrap();
    let replies = client.dispatch(move |_, ctx| {
        libprocess::Future::all((0..5000).map(|n| ctx.ask(&server, Square(n), SOON)))
    });
    assert_eq!(replies.flatten().wait(SOON), Ok((0..5000).map(|n| n * n).collect()));
}

#[test]
fn a_request_fails_when_the_node_of_its_receiver_crashes() {
    let (mut sim, [a, b]) = simulation();
    let server = sim.spawn(b, "server", Server).unwrap();
    let to = server.clone();
    let reply =
        sim.spawn(a, "client", Idle).unwrap().dispatch(move |_, ctx| ctx.ask(&to, Misbehave::Ignore, SOON));
    sim.run_for(Duration::from_secs(1));
    sim.crash(b);
    assert_eq!(sim.wait(reply.flatten(), SOON), Err(FutureError::NoReply(ExitReason::ConnectionLost)));
    assert_eq!(sim.ask(a, &server, Square(2), SOON), Err(FutureError::NoReply(ExitReason::NodeDown)));
}

#[test]
fn a_duplicated_reply_does_not_answer_the_next_request() {
    let (mut sim, [a, b]) = simulation();
    let server = sim.spawn(b, "server", Server).unwrap();
    sim.network().duplication(1.0);
    assert_eq!([2, 3, 4].map(|n| sim.ask(a, &server, Square(n), SOON)), [Ok(4), Ok(9), Ok(16)]);
}

#[test]
fn a_panic_while_decoding_a_reply_fails_only_that_request() {
    #[derive(Serialize, Deserialize, Message)]
    #[message(reply = Poison)]
    struct Fetch;
    #[derive(Debug, PartialEq, Serialize, Message)]
    struct Poison;
    impl<'de> Deserialize<'de> for Poison {
        fn deserialize<D: serde::Deserializer<'de>>(_: D) -> Result<Poison, D::Error> {
            panic!("a bug")
        }
    }
    let (here, there) = (listening(), listening());
    let server = there.spawn("server", Server).unwrap();
    server.dispatch(|_, ctx| ctx.install_ask(|_, Fetch, _| Poison)).wait(SOON).unwrap();
    assert_eq!(here.ask(&server, Fetch, SOON).wait(SOON), Err(FutureError::Panicked("a bug".to_owned())));
    assert_eq!(here.ask(&server, Square(3), SOON).wait(SOON), Ok(9));
}
