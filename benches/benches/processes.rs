//! `cargo bench -p mesos-benches --bench processes`: the time to spawn and terminate a libprocess process,
//! and its memory usage.

use std::sync::mpsc;

use libprocess::{Context, Id, Node, Process, Runtime, Upid};
use mesos_benches::{TIMEOUT, Target, best_of, resident_bytes, row, sized, timed};

struct Idle;

impl Process for Idle {}

/// Spawns processes, links to them, terminates them, and reports when the last one has exited.
struct Parent {
    n_children: usize,
    children: Vec<Upid>,
    n_exited: usize,
    done: mpsc::Sender<()>,
}

impl Parent {
    fn spawn_all(&mut self, ctx: &mut Context<Self>) {
        for _ in 0..self.n_children {
            let child = ctx.spawn(Id::prefix("idle"), Idle).expect("spawned");
            ctx.link(&child);
            self.children.push(child.upid().clone());
        }
    }

    fn terminate_all(&mut self, ctx: &mut Context<Self>) {
        for child in self.children.drain(..) {
            ctx.terminate(child);
        }
    }
}

impl Process for Parent {
    fn exited(&mut self, _: &Upid, _: &mut Context<Self>) {
        self.n_exited += 1;
        if self.n_exited == self.n_children {
            self.n_exited = 0;
            let _ = self.done.send(());
        }
    }
}

fn main() {
    let node = Node::builder().runtime(Runtime::new(2).expect("two arbiters")).start().expect("a node");
    let (done, finished) = mpsc::channel();
    let n_children = sized(10_000);
    let parent = Parent { n_children, children: Vec::new(), n_exited: 0, done };
    let parent = node.spawn_on(0, "parent", parent).expect("spawned");

    let before = resident_bytes();
    parent.call(Parent::spawn_all);
    parent.dispatch(|_, _| ()).wait(TIMEOUT).expect("spawned");
    let each = resident_bytes().saturating_sub(before) as f64 / n_children as f64;
    parent.call(Parent::terminate_all);
    finished.recv_timeout(TIMEOUT).expect("all processes exit");

    let took = best_of(10, || {
        timed(|| {
            parent.call(|parent, ctx| {
                parent.spawn_all(ctx);
                parent.terminate_all(ctx);
            });
            finished.recv_timeout(TIMEOUT).expect("all processes exit");
        })
    });
    let ms = took.as_secs_f64() * 1e3;
    row("spawn, link and terminate 10,000 processes", ms, "ms", Target::AtMost(20.0));
    row("memory of an idle process and the link to it", each, "bytes", Target::AtMost(1024.0));
    std::process::exit(0);
}
