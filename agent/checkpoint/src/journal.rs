//! Orders an actor's disk writes before the work that depends on them.
//!
//! Items run in FIFO order. Queued writes run as one batch on a blocking thread, and later items wait for the
//! batch. With no write pending, items run immediately. A write that fails is passed to the actor, and
//! later items go on.

use std::collections::VecDeque;
use std::sync::Arc;

use libprocess::{Context, Future, FutureError, Process};

use super::{CheckpointError, Disk, Write};

type Then<P> = Box<dyn FnOnce(&mut P, &mut Context<P>) + Send>;
type Wait<P> = Box<dyn FnOnce(&mut P, &mut Context<P>) -> Future<()> + Send>;

enum Item<P: Process> {
    Write(Write),
    Then(Then<P>),
    Wait(Wait<P>),
}

/// An actor with a journal.
pub trait Journaled: Process {
    /// The actor's journal. Must return the same one on every call.
    fn journal(&mut self) -> &mut Journal<Self>;

    /// Handles a failed write.
    fn write_failed(&mut self, write: Write, error: &CheckpointError, ctx: &mut Context<Self>);

    /// Handles a panic during a write. The disk state is unknown, so no later item runs.
    fn write_panicked(&mut self, ctx: &mut Context<Self>);
}

/// The queued items of an actor, in order.
pub struct Journal<P: Process> {
    disk: Arc<dyn Disk>,
    items: VecDeque<Item<P>>,
    /// The number of queued writes. Without any, `take_writes` need not search.
    n_writes: usize,
    /// Whether an item is in progress.
    busy: bool,
}

impl<P: Process> Journal<P> {
    /// Creates an empty journal that writes to `disk`.
    pub fn new(disk: Arc<dyn Disk>) -> Journal<P> {
        Journal { disk, items: VecDeque::new(), n_writes: 0, busy: false }
    }

    /// The disk that the journal writes to. Using it directly bypasses the queue and its ordering.
    pub fn disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }
}

/// Enqueues a write.
pub fn write<P: Journaled>(process: &mut P, write: Write) {
    let journal = process.journal();
    journal.n_writes += 1;
    journal.items.push_back(Item::Write(write));
}

/// Enqueues a callback that runs after all earlier items.
pub fn then<P: Journaled>(process: &mut P, f: impl FnOnce(&mut P, &mut Context<P>) + Send + 'static) {
    process.journal().items.push_back(Item::Then(Box::new(f)));
}

/// Enqueues an asynchronous step. Later items wait until its future resolves or is abandoned.
pub fn wait<P: Journaled>(
    process: &mut P,
    f: impl FnOnce(&mut P, &mut Context<P>) -> Future<()> + Send + 'static,
) {
    process.journal().items.push_back(Item::Wait(Box::new(f)));
}

/// Runs the queued items. Resumes automatically after a write or a `Wait`.
pub fn run<P: Journaled>(process: &mut P, ctx: &mut Context<P>) {
    if std::mem::replace(&mut process.journal().busy, true) {
        return;
    }
    loop {
        let writes = take_writes(process.journal());
        if !writes.is_empty() {
            return perform(process.journal().disk(), writes, ctx);
        }
        match process.journal().items.pop_front() {
            Some(Item::Then(f)) => f(process, ctx),
            Some(Item::Wait(f)) => {
                let over = f(process, ctx);
                return ctx.then(over, |process, _, ctx| {
                    process.journal().busy = false;
                    run(process, ctx);
                });
            }
            // `take_writes` has taken the writes before the next `Wait`.
            Some(Item::Write(_)) | None => {
                process.journal().busy = false;
                return;
            }
        }
    }
}

type FailedWrites = Vec<(Write, CheckpointError)>;

fn perform<P: Journaled>(disk: Arc<dyn Disk>, writes: Vec<Write>, ctx: &mut Context<P>) {
    let done = ctx.try_blocking(move || {
        let mut failed = FailedWrites::new();
        for write in writes {
            match disk.write(&write) {
                Err(error) => failed.push((write, error)),
                Ok(()) if write.replaces() => {
                    // This write supersedes earlier failed writes to the same file.
                    failed.retain(|(earlier, _)| earlier.path() != write.path());
                }
                Ok(()) => {}
            }
        }
        failed
    });
    ctx.then(done, written);
}

fn written<P: Journaled>(process: &mut P, done: Result<FailedWrites, FutureError>, ctx: &mut Context<P>) {
    // `busy` stays true, so no later item runs.
    let Ok(failed) = done else { return process.write_panicked(ctx) };
    failed.into_iter().for_each(|(write, error)| process.write_failed(write, &error, ctx));
    process.journal().busy = false;
    run(process, ctx);
}

/// Takes all writes before the next `Wait`. Writes may be reordered before a `Then`: writing an update before
/// it is sent is safe, whereas the reverse is not.
fn take_writes<P: Process>(journal: &mut Journal<P>) -> Vec<Write> {
    if journal.n_writes == 0 {
        return Vec::new();
    }
    let items = &mut journal.items;
    let until = items.iter().position(|item| matches!(item, Item::Wait(_))).unwrap_or(items.len());
    if !items.iter().take(until).any(|item| matches!(item, Item::Write(_))) {
        return Vec::new();
    }
    let behind = items.split_off(until);
    let mut writes = Vec::new();
    for item in std::mem::take(items) {
        match item {
            Item::Write(write) => writes.push(write),
            other => items.push_back(other),
        }
    }
    items.extend(behind);
    journal.n_writes -= writes.len();
    writes
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::time::Duration;

    use libprocess::{Node, Promise};
    use mesos_testkit::eventually;

    use super::*;
    use crate::FileSystem;

    struct TestActor {
        journal: Journal<TestActor>,
        /// The items that ran, and whether the file existed then.
        happened: Vec<(&'static str, bool)>,
        n_failed: usize,
        write_panicked: bool,
        waits_for: Option<Promise<()>>,
    }

    impl Process for TestActor {}

    impl TestActor {
        fn new() -> TestActor {
            let journal = Journal::new(Arc::new(FileSystem { directory: "/".into() }));
            let (happened, waits_for) = (Vec::new(), None);
            TestActor { journal, happened, n_failed: 0, write_panicked: false, waits_for }
        }
    }

    impl Journaled for TestActor {
        fn journal(&mut self) -> &mut Journal<Self> {
            &mut self.journal
        }

        fn write_failed(&mut self, _write: Write, _error: &CheckpointError, _ctx: &mut Context<Self>) {
            self.n_failed += 1;
        }

        fn write_panicked(&mut self, _ctx: &mut Context<Self>) {
            self.write_panicked = true;
        }
    }

    fn record(actor: &mut TestActor, what: &'static str, file: PathBuf) {
        then(actor, move |actor, _| actor.happened.push((what, file.exists())));
    }

    #[track_caller]
    fn wait_until(
        actor: &libprocess::Pid<TestActor>,
        state: fn(&TestActor) -> bool,
    ) -> Vec<(&'static str, bool)> {
        let limit = Duration::from_secs(20);
        eventually(limit, "the actor reaches the state", || {
            actor.dispatch(move |actor, _| state(actor)).wait(limit).unwrap()
        });
        actor.dispatch(|actor, _| actor.happened.clone()).wait(limit).unwrap()
    }

    #[test]
    fn items_after_a_write_wait_for_it_and_others_run_at_once() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        let node = Node::local().unwrap();
        let actor = node.spawn("actor", TestActor::new()).unwrap();
        let path = file.clone();
        let at_once = actor.dispatch(move |actor, ctx| {
            record(actor, "alone", path.clone());
            run(actor, ctx);
            let at_once = actor.happened.len();
            write(actor, Write::marker(path.clone()));
            record(actor, "behind", path.clone());
            wait(actor, |actor, _| {
                let (promise, future) = Promise::new();
                actor.waits_for = Some(promise);
                future
            });
            record(actor, "later", path);
            run(actor, ctx);
            at_once
        });
        assert_eq!(at_once.wait(Duration::from_secs(20)).unwrap(), 1);
        let happened = wait_until(&actor, |actor| actor.waits_for.is_some());
        assert_eq!(happened, [("alone", false), ("behind", true)]);
        actor.call(|actor, _| actor.waits_for.take().unwrap().set(()));
        let happened = wait_until(&actor, |actor| actor.happened.len() == 3);
        assert_eq!(happened[2], ("later", true));
        node.shutdown().wait(Duration::from_secs(20)).unwrap();
    }

    #[test]
    fn a_failed_write_is_reported_and_later_items_run() {
        let directory = tempfile::tempdir().unwrap();
        let node = Node::local().unwrap();
        let actor = node.spawn("actor", TestActor::new()).unwrap();
        let (in_the_way, other) = (directory.path().join("in the way"), directory.path().join("other"));
        std::fs::write(&in_the_way, "").unwrap();
        actor.call(move |actor, ctx| {
            write(actor, Write::marker(in_the_way.join("file")));
            write(actor, Write::marker(other.clone()));
            record(actor, "later", other);
            run(actor, ctx);
        });
        assert_eq!(wait_until(&actor, |actor| actor.n_failed == 1), [("later", true)]);
        node.shutdown().wait(Duration::from_secs(20)).unwrap();
    }

    #[test]
    fn no_item_runs_after_a_write_that_panicked() {
        let node = Node::local().unwrap();
        let actor = node.spawn("actor", TestActor::new()).unwrap();
        actor.call(|actor, ctx| {
            // Does what `run` does, with a write that panics.
            actor.journal.busy = true;
            let done = ctx.try_blocking(|| -> FailedWrites { panic!("on purpose") });
            ctx.then(done, written);
            record(actor, "behind", PathBuf::from("/"));
            run(actor, ctx);
        });
        assert_eq!(wait_until(&actor, |actor| actor.write_panicked), []);
        node.shutdown().wait(Duration::from_secs(20)).unwrap();
    }
}
