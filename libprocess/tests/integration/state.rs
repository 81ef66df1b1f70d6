//! Saved state: crashes, fencing, and stores that fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use libprocess::sim::{Seed, Simulation};
use libprocess::state::{StateStore, StoreError, Versioned};
use libprocess::{Context, Future, FutureError, Id, Message, Node, Process};
use mesos_testkit::SOON;
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

/// Appends this many bytes, and returns the new length.
#[derive(Serialize, Deserialize, Message)]
#[message(reply = usize)]
struct Grow(usize);

#[derive(Default)]
struct Log {
    text: String,
    /// Appended and saved in `finalize`.
    last_words: Option<char>,
}

impl Process for Log {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.load_state(|log, text, _| log.text = text.unwrap_or_default());
        ctx.install_ask(|log, Grow(n), ctx| {
            log.text.extend(std::iter::repeat_n('x', n));
            let length = log.text.len();
            ctx.save_state(&log.text).map(move |()| length)
        });
    }

    fn finalize(&mut self, ctx: &mut Context<Self>) {
        if let Some(last_words) = self.last_words {
            drop(ctx.save_state(&format!("{}{last_words}", self.text)));
        }
    }
}

/// Applies every third write without saying so, and refuses every fifth request.
struct Flaky(Arc<dyn StateStore>, AtomicU32);

impl StateStore for Flaky {
    fn read(&self, key: &str) -> Future<Result<Option<Versioned>, StoreError>> {
        match self.1.fetch_add(1, Ordering::Relaxed) % 5 {
            0 => Future::failed(FutureError::Abandoned),
            _ => self.0.read(key),
        }
    }

    fn compare_and_set(
        &self,
        key: &str,
        expected: Option<u64>,
        value: Vec<u8>,
    ) -> Future<Result<u64, StoreError>> {
        let is_lost = self.1.fetch_add(1, Ordering::Relaxed).is_multiple_of(3);
        let lost = Err(StoreError::Unavailable("the answer was lost".to_owned()));
        self.0.compare_and_set(key, expected, value).map(move |written| if is_lost { lost } else { written })
    }
}

proptest! {
    #[test]
    fn a_crash_at_any_moment_keeps_what_was_acknowledged(
        seed: u64,
        lives in prop::collection::vec((0..80_000_u64, any::<bool>()), 1..8),
    ) {
        let mut sim = Simulation::new(Seed(seed));
        let (node, mut acknowledged) = (sim.node(([10, 0, 0, 1], 5050).into()), 0);
        for (micros, is_flaky) in lives {
            let reference = sim.reference(node).unwrap();
            if is_flaky {
                reference.set_state_store(Arc::new(Flaky(reference.state_store().unwrap(), AtomicU32::new(0))));
            }
            let log = sim.spawn(node, "log", Log::default()).unwrap();
            let found = sim.ask(node, &log, Grow(0), SOON).unwrap();
            // Only the write that the crash interrupted is in doubt.
            prop_assert!((acknowledged..=acknowledged + 1).contains(&found), "{found} after {acknowledged}");
            let replies = [(); 5].map(|()| reference.ask(&log, Grow(1), SOON));
            sim.run_for(Duration::from_micros(micros));
            sim.crash(node);
            sim.restart(node);
            acknowledged = replies.into_iter().filter_map(|reply| reply.wait(Duration::ZERO).ok()).max().unwrap_or(found);
        }
    }
}

#[test]
fn a_save_in_finalize_is_retried_until_the_deadline_of_the_stop() {
    /// Is unavailable while the flag is set.
    struct Stalling(Arc<dyn StateStore>, Arc<AtomicBool>);
    impl StateStore for Stalling {
        fn read(&self, key: &str) -> Future<Result<Option<Versioned>, StoreError>> {
            self.0.read(key)
        }

        fn compare_and_set(
            &self,
            key: &str,
            expected: Option<u64>,
            value: Vec<u8>,
        ) -> Future<Result<u64, StoreError>> {
            match self.1.load(Ordering::Relaxed) {
                true => Future::failed(FutureError::Abandoned),
                false => self.0.compare_and_set(key, expected, value),
            }
        }
    }
    for (stall_secs, is_saved) in [(3, true), (20, false)] {
        let mut sim = Simulation::new(Seed(1));
        let (node, is_stalled) = (sim.node(([10, 0, 0, 1], 5050).into()), Arc::<AtomicBool>::default());
        let reference = sim.reference(node).unwrap();
        reference.set_state_store(Arc::new(Stalling(reference.state_store().unwrap(), is_stalled.clone())));
        let log = sim.spawn(node, "log", Log { last_words: Some('!'), ..Log::default() }).unwrap();
        assert_eq!(sim.ask(node, &log, Grow(0), SOON), Ok(0));
        is_stalled.store(true, Ordering::Relaxed);
        let stopped = reference.stop(&log, Duration::from_secs(10));
        sim.run_for(Duration::from_secs(stall_secs));
        is_stalled.store(false, Ordering::Relaxed);
        assert_eq!(sim.wait(stopped, SOON).is_ok(), is_saved);
        let log = sim.spawn(node, "log", Log::default()).unwrap();
        assert_eq!(sim.ask(node, &log, Grow(0), SOON), Ok(usize::from(is_saved)));
    }
}

fn grow(node: &Node, n: usize) -> Result<usize, String> {
    node.ask(node.find("log").unwrap(), Grow(n), SOON).wait(SOON).map_err(|error| error.to_string())
}

fn start(dir: &tempfile::TempDir, log: Log) -> Node {
    let node = Node::builder().state_dir(dir.path().join("new/state")).start().unwrap();
    node.spawn("log", log).unwrap();
    node
}

#[test]
fn a_replaced_instance_cannot_write() {
    let dir = tempfile::tempdir().unwrap();
    let old = start(&dir, Log { last_words: Some('!'), ..Log::default() });
    assert_eq!(grow(&old, 1), Ok(1));
    let new = start(&dir, Log::default());
    assert_eq!(grow(&new, 0), Ok(1));
    let error = grow(&old, 10).unwrap_err();
    assert!(error.ends_with("could not save its state: a newer instance has loaded it"), "{error}");
    assert_eq!(grow(&new, 1), Ok(2));
    assert_eq!(grow(&start(&dir, Log::default()), 0), Ok(2));
}

#[test]
fn a_stop_waits_for_a_save_in_finalize_and_reports_its_failure() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = [0, 0].map(|length| {
        let node = start(&dir, Log { last_words: Some('!'), ..Log::default() });
        assert_eq!(grow(&node, 0), Ok(length));
        node
    });
    let [fenced, current] = nodes.map(|node| node.shutdown_gracefully(SOON).wait(SOON));
    assert!(fenced.unwrap_err().to_string().contains("a newer instance"));
    assert_eq!(current, Ok(()));
    assert_eq!(grow(&start(&dir, Log::default()), 0), Ok(1));
}

#[test]
fn state_that_cannot_be_kept_fails_the_process() {
    struct Parent(Option<libprocess::Promise<String>>);
    impl Process for Parent {
        fn exited(&mut self, _: &libprocess::Upid, ctx: &mut Context<Self>) {
            self.0.take().unwrap().set(ctx.exit_reason().unwrap().to_string());
        }
    }
    let exit_of = |node: Node, id: Id| {
        let (promise, reason) = libprocess::Promise::new();
        let parent = node.spawn("parent", Parent(Some(promise))).unwrap();
        parent.call(|_, ctx| drop(ctx.spawn_child(id, Log::default())));
        reason.wait(SOON).unwrap()
    };
    let dir = tempfile::tempdir().unwrap();
    assert!(grow(&start(&dir, Log::default()), 1 << 20).unwrap_err().contains("the limit is 1 MiB"));
    assert_eq!(grow(&start(&dir, Log::default()), 3), Ok(3));

    let with_store = || Node::builder().state_dir(dir.path().join("new/state")).start().unwrap();
    assert!(exit_of(Node::local().unwrap(), "log".into()).contains("set `NodeBuilder::state_dir`"));
    assert!(exit_of(with_store(), Id::prefix("log")).contains("use a fixed ID"));
    let file = dir.path().join("new/state/log.state");
    let mut content = std::fs::read(&file).unwrap();
    *content.last_mut().unwrap() ^= 1;
    std::fs::write(&file, &content).unwrap();
    assert!(exit_of(with_store(), "log".into()).contains("`log.state` is damaged"));
    assert_eq!(std::fs::read(&file).unwrap(), content);
}

#[test]
fn a_state_that_would_not_load_does_not_replace_the_saved_one() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder().state_dir(dir.path().join("new/state")).start().unwrap();
    let log = node.spawn("log", Log::default()).unwrap();
    assert_eq!(grow(&node, 2), Ok(2));
    let saved = log.dispatch(|_, ctx| ctx.save_state(&7)).flatten();
    assert_eq!(saved.wait(SOON), Err(FutureError::Abandoned));
    assert_eq!(grow(&start(&dir, Log::default()), 0), Ok(2));
}
