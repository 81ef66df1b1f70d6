//! tokio tasks, streams, subprocesses, actix actors and actix-web scopes.

use std::io::ErrorKind;
use std::process::{Command, ExitStatus, Output};
use std::sync::mpsc::channel;
use std::time::Duration;

use actix_web::{HttpResponse, web};
use futures_util::stream;
use libprocess::http::RouteOptions;
use libprocess::{ActixBridge, Context, FutureError, Message, Node, Process, Promise, Subprocess, Upid};
use mesos_testkit::{eventually, eventually_some};
use serde::{Deserialize, Serialize};

use crate::support::{Idle, Inbox, SOON, http, listening, simulation};

#[test]
fn a_task_can_use_tokio_and_is_dropped_with_its_process() {
    let node = Node::local().unwrap();
    let idle = node.spawn("idle", Idle).unwrap();
    let slept =
        idle.dispatch(|_, ctx| ctx.spawn_task(async { tokio::time::sleep(Duration::from_millis(1)).await }));
    assert_eq!(slept.flatten().wait(SOON), Ok(()));
    let (guard, dropped) = Promise::<()>::new();
    let endless = async move {
        std::future::pending::<()>().await;
        drop(guard);
    };
    let endless = idle.dispatch(|_, ctx| ctx.spawn_task(endless)).wait(SOON).unwrap();
    node.terminate(&idle);
    assert_eq!(
        (dropped.wait(SOON), endless.wait(SOON)),
        (Err(FutureError::Abandoned), Err(FutureError::Discarded))
    );
}

#[test]
fn a_stream_is_polled_only_as_fast_as_its_items_are_handled() {
    let (mut sim, [a]) = simulation();
    let (sender, steps) = channel();
    let polled = sender.clone();
    let items = stream::iter((1..=2).inspect(move |n| polled.send(format!("polled {n}")).unwrap()));
    let idle = sim.spawn(a, "idle", Idle).unwrap();
    let done = idle
        .dispatch(|_, ctx| ctx.follow(items, move |_, n, _| sender.send(format!("handled {n}")).unwrap()));
    assert_eq!(sim.wait(done.flatten(), SOON), Ok(()));
    assert_eq!(steps.try_iter().collect::<Vec<_>>(), ["polled 1", "handled 1", "polled 2", "handled 2"]);
}

fn shell(script: &str) -> Subprocess {
    let mut command = Command::new("sh");
    command.args(["-c", script]);
    command.into()
}

#[test]
fn a_subprocess_gets_its_input_and_its_output_is_bounded() {
    let idle = Node::local().unwrap().spawn("idle", Idle).unwrap();
    let run = |subprocess: Subprocess| {
        idle.dispatch(|_, ctx| ctx.subprocess(subprocess)).flatten().wait(SOON).unwrap()
    };
    let stdin = vec![b'x'; 1 << 20];
    let output = run(Subprocess { stdin: stdin.clone(), ..shell("cat; echo oops >&2; exit 3") }).unwrap();
    assert_eq!(
        (output.status.code(), output.stdout == stdin, &*output.stderr),
        (Some(3), true, &b"oops\n"[..])
    );
    assert_eq!(
        run(Subprocess { max_output: 100, ..shell("yes") }).unwrap_err().kind(),
        ErrorKind::FileTooLarge
    );
    assert_eq!(run(Command::new("/nonexistent").into()).unwrap_err().kind(), ErrorKind::NotFound);
}

#[test]
fn a_discarded_subprocess_is_killed_and_reaped() {
    let directory = tempfile::tempdir().unwrap();
    let pid_file = directory.path().join("pid");
    let script = shell(&format!("echo $$ >{}; sleep 1000", pid_file.display()));
    let idle = Node::local().unwrap().spawn("idle", Idle).unwrap();
    let running = idle.dispatch(|_, ctx| ctx.subprocess(script)).flatten();
    let pid: u32 =
        eventually_some(SOON, "its PID", || std::fs::read_to_string(&pid_file).ok()?.trim().parse().ok());
    running.discard();
    eventually(SOON, "the subprocess to be gone", || !std::fs::exists(format!("/proc/{pid}")).unwrap());
}

#[test]
fn a_simulation_asks_its_stand_in_for_the_output_of_a_subprocess() {
    let (mut sim, [a]) = simulation();
    let idle = sim.spawn(a, "idle", Idle).unwrap();
    let run = || idle.dispatch(|_, ctx| ctx.subprocess(Command::new("uptime"))).flatten();
    assert_eq!(sim.wait(run(), SOON).unwrap().unwrap_err().kind(), ErrorKind::Unsupported);
    sim.set_subprocesses(|subprocess| {
        let stdout = subprocess.command.get_program().as_encoded_bytes().to_vec();
        Ok(Output { status: ExitStatus::default(), stdout, stderr: Vec::new() })
    });
    assert_eq!(sim.wait(run(), SOON).unwrap().unwrap().stdout, b"uptime");
}

#[derive(Serialize, Deserialize, Message)]
struct Greet(Upid);

impl actix::Message for Greet {
    type Result = ();
}

struct Greeter(Node);

impl actix::Actor for Greeter {
    type Context = actix::Context<Self>;
}

impl actix::Handler<Greet> for Greeter {
    type Result = ();

    fn handle(&mut self, Greet(whom): Greet, _: &mut Self::Context) {
        self.0.send(whom, "hello".to_owned());
    }
}

#[test]
fn an_actix_actor_exchanges_messages_with_another_node() {
    let (here, there) = (listening(), listening());
    let own = there.clone();
    let address = there.start_actix(|_| Greeter(own));
    let greeter = there.spawn("greeter", ActixBridge::new(address).send::<Greet>()).unwrap();
    let (inbox, received) = Inbox::<String>::spawn(&here);
    here.send(&greeter, Greet(inbox));
    assert_eq!(received.recv_timeout(SOON).unwrap(), "hello");
}

struct Shop;

impl Process for Shop {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.mount("/api", RouteOptions { max_body: 100, ..Default::default() }, |scope| {
            let order = async |item: web::Path<String>, counts: web::Json<Vec<u32>>| {
                format!("{item}: {:?}", counts.0)
            };
            let chunks = || stream::iter(["one", "two"].map(|text| Ok::<_, std::io::Error>(text.into())));
            scope.route("/orders/{item}", web::post().to(order));
            scope
                .route("/feed", web::get().to(move || async move { HttpResponse::Ok().streaming(chunks()) }));
            scope.route("/bug", web::get().to(async || -> String { panic!("a bug") }));
        });
    }
}

#[test]
fn an_actix_web_scope_is_served_on_the_port_of_the_node() {
    let node = listening();
    let shop = node.spawn("shop", Shop).unwrap();
    let post = |body: &[u8]| {
        http(&node, "POST /shop/api/orders/green%20tea", "Content-Type: application/json\r\n", body)
    };
    let get = |path: &str| http(&node, &format!("GET /shop/api/{path}"), "", b"");
    assert_eq!(post(b"[1, 2]"), (200, "green tea: [1, 2]".to_owned()));
    assert_eq!([post(b"{").0, post(&[b' '; 101]).0, get("bug").0, get("missing").0], [400, 413, 500, 404]);
    let (_, feed) = get("feed");
    assert!(feed.contains("one"), "{feed:?}");
    assert!(feed.ends_with("two\r\n0\r\n\r\n"), "{feed:?}");
    node.terminate(&shop);
    node.wait(&shop).wait(SOON).unwrap();
    assert_eq!(get("feed").0, 404);
}
