//! Async handlers on one node. The guarantees that hold in every mode are in `tests/actors/guarantees`.

use std::io::{self, Write};
use std::net::{TcpListener, TcpStream};
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use libprocess::http::{Realm, Response, RouteOptions};
use libprocess::{
    Context, ExitReason, Future, FutureError, HandlerResult, Message, Node, Process, RestartPolicy,
    STUCK_AFTER, sim,
};
use serde::{Deserialize, Serialize};

use crate::support::{Idle, SOON, http, listening, nodes, simulation};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize, Message)]
#[message(name = "Hang", reply = ())]
struct Hang;

/// Its reply is no message.
#[derive(Serialize, Deserialize, Message)]
#[message(reply = (u32, [u8; 2]))]
struct Count;

#[derive(Serialize, Deserialize, Message)]
struct AddSlowly(u32);

#[derive(Message)]
#[message(local, reply = io::Result<TcpStream>)]
struct Greet(TcpStream);

#[derive(Default)]
struct Worker(u32);

#[libprocess::handlers]
impl Process for Worker {
    #[handler]
    async fn hang(&mut self, Hang: Hang) {
        std::future::pending().await
    }

    #[handler]
    fn count(&self, Count: Count) -> (u32, [u8; 2]) {
        (self.0, [1, 2])
    }

    /// Loses an addition if it overlaps with another one.
    #[handler]
    async fn add_slowly(&mut self, AddSlowly(n): AddSlowly, ctx: &mut Context<Self>) -> HandlerResult {
        let before = Rc::new(self.0);
        let sum = stream::iter(0..n).count().await;
        ctx.sleep(SECOND / 100).await?;
        self.0 = *before + sum as u32;
        Ok(())
    }

    #[handler]
    fn greet(&mut self, Greet(mut socket): Greet) -> io::Result<TcpStream> {
        socket.write_all(b"hello")?;
        Ok(socket)
    }
}

#[test]
fn a_seed_replays_handlers_that_await() {
    sim::check(0..5, |sim| {
        let [here, there] = nodes(sim);
        let worker = sim.spawn(there, "worker", Worker(0)).unwrap().addr();
        for n in 1..=10 {
            sim.send(if n % 2 == 0 { here } else { there }, &worker, AddSlowly(n));
        }
        sim.run_for(10 * SECOND);
        assert_eq!(sim.ask(here, &worker, Count, SOON), Ok((55, [1, 2])));
    });
}

#[test]
fn a_handler_uses_the_timers_and_channels_of_tokio() {
    let worker = Node::local().unwrap().spawn("worker", Worker(1)).unwrap();
    let sum = worker.dispatch_async(async |worker, _| {
        tokio::time::sleep(Duration::from_millis(1)).await;
        worker.0 += tokio::spawn(async { 2 }).await.unwrap();
        worker.0
    });
    assert_eq!(sum.wait(SOON), Ok(3));
}

#[test]
fn a_local_message_carries_a_socket_and_does_not_leave_its_node() {
    let (here, there) = (listening(), listening());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let connect = || TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let worker = here.spawn("worker", Worker(0)).unwrap().addr();

    let socket = here.ask(&worker, Greet(connect()), SOON).wait(SOON).unwrap().unwrap();
    drop(socket);
    assert_eq!(io::read_to_string(listener.accept().unwrap().0).unwrap(), "hello");

    let error = there.ask(&worker, Greet(connect()), SOON).wait(SOON).unwrap_err();
    assert_eq!(error, FutureError::Undeliverable(libprocess::Undeliverable::Unencodable));
}

#[test]
fn a_stuck_actor_is_reported_with_its_message() {
    let (mut sim, [node]) = simulation();
    let worker = sim.spawn(node, "worker", Worker(0)).unwrap();
    sim.send(node, &worker, Hang);
    sim.run_for(STUCK_AFTER - SECOND);
    assert!(!sim.log().contains("is stuck"));
    sim.run_for(10 * STUCK_AFTER);
    assert_eq!(sim.log().matches("is stuck on Hang").count(), 1);
    assert_eq!(worker.upid().busy_with().map(|busy| busy.handler), Some("Hang"));
}

#[test]
fn a_policy_replaces_a_stuck_actor_and_no_busy_one() {
    let (mut sim, [node]) = simulation();
    let policy = RestartPolicy { stuck_after: Some(SECOND), ..RestartPolicy::default() };
    let worker = sim.supervise(node, "worker", policy, Worker::default).unwrap();
    for _ in 0..500 {
        sim.send(node, &worker, AddSlowly(1));
    }
    assert_eq!(sim.ask(node, &worker, Count, SOON).unwrap().0, 500);

    let stuck = ExitReason::Failed("it was stuck on `Hang` for 1s".to_owned());
    assert_eq!(sim.ask(node, &worker, Hang, SOON), Err(FutureError::NoReply(stuck)));
    sim.run_for(SECOND);
    assert_eq!(sim.ask(node, &worker, Count, SOON).unwrap().0, 0);
}

#[test]
fn no_timer_runs_before_the_state_is_loaded() {
    struct Meter(Vec<&'static str>);

    impl Process for Meter {
        fn initialize(&mut self, ctx: &mut Context<Self>) {
            ctx.load_state(|meter, _: Option<u64>, _| meter.0.push("loaded"));
            ctx.delay(Duration::ZERO, |meter, _| meter.0.push("timer"));
        }

        async fn on_start(&mut self, ctx: &mut Context<Self>) -> HandlerResult {
            ctx.sleep(SECOND).await?;
            self.0.push("started");
            Ok(())
        }
    }

    let (mut sim, [node]) = simulation();
    sim.blocking_takes(node, SECOND..2 * SECOND);
    let meter = sim.spawn(node, "meter", Meter(Vec::new())).unwrap();
    sim.run_for(20 * SECOND);
    assert_eq!(sim.with(&meter, |meter| meter.0.clone()).unwrap(), ["loaded", "started", "timer"]);
}

#[test]
fn a_paused_handler_gets_its_own_stream_and_dispatches() {
    let (mut sim, [node]) = simulation();
    let worker = sim.spawn(node, "worker", Worker(0)).unwrap();
    let done = worker.dispatch(|_, ctx| {
        ctx.pause_mailbox();
        let own = ctx.pid();
        let followed = ctx.follow(stream::iter([1, 2]), |worker, n, _| worker.0 += n);
        let dispatched =
            ctx.spawn_task(async move { own.dispatch(|worker, _| worker.0 += 4).await.unwrap() });
        Future::all([followed, dispatched])
    });
    sim.wait(done.flatten(), SOON).unwrap();
    assert_eq!(sim.ask(node, &worker, Count, SOON).unwrap().0, 7);
}

#[test]
fn a_handler_that_awaits_its_own_continuation_gets_an_error() {
    let worker = Node::local().unwrap().spawn("worker", Idle).unwrap();
    let result = worker.dispatch_async(async |_, ctx| ctx.map(Future::ready(()), |_, (), _| ()).await);
    assert_eq!(result.wait(SOON), Ok(Err(FutureError::Deadlock)));
}

#[test]
fn a_stop_fails_if_cleanup_is_lost() {
    enum Cleanup {
        Fails,
        StartsTaskTooLate,
    }

    impl Process for Cleanup {
        async fn on_stop(&mut self, _: &mut Context<Self>) -> HandlerResult {
            match self {
                Cleanup::Fails => Err("the database is down".into()),
                Cleanup::StartsTaskTooLate => Ok(()),
            }
        }

        fn finalize(&mut self, ctx: &mut Context<Self>) {
            if let Cleanup::StartsTaskTooLate = self {
                drop(ctx.spawn_task(async {}));
            }
        }
    }

    for cleanup in [Cleanup::Fails, Cleanup::StartsTaskTooLate] {
        let node = Node::local().unwrap();
        node.spawn("cleanup", cleanup).unwrap();
        assert!(matches!(node.shutdown_gracefully(SOON).wait(SOON), Err(FutureError::Stop(_))));
    }
}

#[test]
fn a_stop_handles_every_message_whose_sender_was_told_of_room() {
    struct Narrow(mpsc::Sender<u32>);

    #[libprocess::handlers]
    impl Process for Narrow {
        const MAILBOX: libprocess::Mailbox = libprocess::Mailbox::DropNewest(2);

        #[handler]
        async fn add(&mut self, AddSlowly(n): AddSlowly, ctx: &mut Context<Self>) -> HandlerResult {
            ctx.sleep(SECOND).await?;
            Ok(self.0.send(n)?)
        }
    }

    let (mut sim, [node]) = simulation();
    let (handled, numbers) = mpsc::channel();
    let narrow = sim.spawn(node, "narrow", Narrow(handled)).unwrap();
    let node = sim.reference(node).unwrap();
    let sent = Future::all((0..10).map(|n| node.send_timeout(&narrow, AddSlowly(n), SOON).outcome()));
    sim.run_for(SECOND / 2);
    assert_eq!(sim.wait(node.stop(&narrow, SOON), SOON), Ok(()));
    let n_accepted = sim.wait(sent, SOON).unwrap().iter().filter(|sent| sent.is_ok()).count();
    assert_eq!(numbers.try_iter().count(), n_accepted);
    assert!((2..10).contains(&n_accepted), "{n_accepted}");
}

#[actix_rt::test]
async fn a_supervisor_retries_an_async_creation() {
    let node = Node::local().unwrap();
    let n_calls = Arc::new(AtomicUsize::new(0));
    let (created, creations) = mpsc::channel();
    let create = async move || match n_calls.fetch_add(1, Ordering::SeqCst) {
        1 => Err("the database is down".into()),
        2 => std::future::pending().await,
        n => {
            created.send(n)?;
            Ok(Worker(0))
        }
    };
    let policy = RestartPolicy { always: true, stuck_after: Some(SECOND), ..RestartPolicy::default() };
    let worker = node.supervise_async("worker", policy, create).await.unwrap();
    assert_eq!(node.ask(&worker, Count, SOON).await.unwrap().0, 0);
    node.terminate(libprocess::Upid::new("worker", node.address()));
    assert_eq!([(); 2].map(|()| creations.recv_timeout(SOON).unwrap()), [0, 3]);
}

#[test]
fn a_route_with_a_realm_is_not_served_without_a_guard() {
    let node = listening();
    let shop = node.spawn("shop", Idle).unwrap();
    let routed = shop.dispatch(|_, ctx| {
        let options = RouteOptions { realm: Some(Realm::ReadWrite), ..RouteOptions::default() };
        ctx.route_with("/reset", options, |_, _, _| Response::ok());
        ctx.route("/open", |_, _, _| Response::ok());
    });
    routed.wait(SOON).unwrap();
    assert_eq!(http(&node, "POST /shop/reset", "", b"").0, 403);
    assert_eq!(http(&node, "POST /shop/open", "", b"").0, 200);
}
