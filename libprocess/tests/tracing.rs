//! Spans and warnings. This is its own program, because it installs the global subscriber.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::Write;
use std::sync::{Mutex, Once, mpsc};

use libprocess::{Context, Message, Node, Process, Runtime, Undeliverable, Upid};
use mesos_testkit::{SOON, eventually_is, eventually_some};
use serde::{Deserialize, Serialize};

static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Log;

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        LOG.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn node() -> Node {
    static SUBSCRIBED: Once = Once::new();
    SUBSCRIBED.call_once(|| {
        tracing_subscriber::fmt()
            .with_max_level(tracing::Level::TRACE)
            .with_ansi(false)
            .with_writer(|| Log)
            .init();
    });
    Node::builder().runtime(Runtime::new(1).unwrap()).listen("127.0.0.1:0").start().unwrap()
}

fn lines_with(text: &str) -> Vec<String> {
    let log = String::from_utf8(LOG.lock().unwrap().clone()).unwrap();
    log.lines().filter(|line| line.contains(text)).map(str::to_owned).collect()
}

fn field(line: &str, name: &str) -> Option<String> {
    let value = line.split_once(&format!(" {name}="))?.1.trim_start_matches('"');
    Some(value.chars().take_while(char::is_ascii_hexdigit).collect())
}

/// The processes that it has yet to visit.
#[derive(Serialize, Deserialize, Message)]
struct Parcel(Vec<Upid>);

struct Courier;

impl Process for Courier {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(|_, Parcel(mut route): Parcel, ctx| {
            tracing::info!("a parcel has arrived");
            let wrapped = ctx.blocking(|| ());
            ctx.then(wrapped, move |_, _, ctx| {
                route.pop().into_iter().for_each(|next| ctx.send(next, Parcel(route.clone())))
            });
        });
    }
}

#[test]
fn a_trace_follows_messages_across_nodes_and_futures() {
    let (here, there) = (node(), node());
    let [first, second, third] = [(&here, "a"), (&there, "b"), (&there, "c")]
        .map(|(node, id)| node.spawn(id, Courier).unwrap().upid().clone());
    here.send(first, Parcel(vec![third, second]));
    let lines = eventually_some(SOON, "three hops", || {
        Some(lines_with("a parcel has arrived")).filter(|lines| lines.len() == 3)
    });
    assert_eq!((field(&lines[0], "trace_id").unwrap().len(), field(&lines[0], "parent_id")), (32, None));
    for hop in lines.windows(2) {
        assert_eq!(field(&hop[1], "trace_id"), field(&hop[0], "trace_id"), "{hop:?}");
        assert_eq!(field(&hop[1], "parent_id"), field(&hop[0], "span_id"), "{hop:?}");
    }
}

struct Stuck(mpsc::Receiver<()>);

impl Process for Stuck {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(|stuck, _: Parcel, _| _ = stuck.0.recv());
    }
}

#[test]
fn a_warning_names_the_process_and_the_message_that_block_a_worker() {
    let (node, (_release, released)) = (node(), mpsc::channel());
    node.send(node.spawn("stuck", Stuck(released)).unwrap(), Parcel(Vec::new()));
    let warning = eventually_some(SOON, "a warning", || {
        lines_with("process=stuck@").into_iter().find(|line| line.contains("WARN"))
    });
    assert!(warning.contains(Parcel::name()), "{warning}");
}

#[test]
fn only_the_first_undeliverable_messages_are_logged() {
    let node = node();
    let deaf = node.spawn("deaf", Courier).unwrap();
    (0..100_u32).for_each(|n| node.send(&deaf, n));
    eventually_is(SOON, "all to be dropped", 100, || node.n_undeliverable(Undeliverable::NoHandler));
    assert_eq!(lines_with("to deaf@").len(), 5);
}
