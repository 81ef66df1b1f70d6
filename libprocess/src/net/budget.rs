//! Program-wide limits on the memory buffered by connections.
//!
//! Each connection has its own limits, but ten thousand connections at their limits would exhaust memory.
//! Buffered bytes are therefore also charged to a shared budget. When it is exceeded, the oldest holders are
//! evicted or the per-connection limits shrink, which applies backpressure sooner (see `unhandled.rs`).
//!
//! All input from clients and peers is bounded: bodies, frames, queues and unhandled messages. A full queue
//! applies backpressure or closes the connection.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicIsize, Ordering};
use std::sync::{OnceLock, Weak};

use parking_lot::Mutex;

/// Accounting granularity in bytes, so that small messages do not contend on the shared counter.
pub(crate) const STEP: usize = 64 << 10;

/// Returns how many more bytes to allocate for a full buffer with `n_bytes` of an incomplete message.
///
/// Each growth copies the buffer, and doubling would copy a large message once more in total. The room is bounded, because
/// only the bytes that have arrived are charged.
pub(crate) fn room_after(n_bytes: usize) -> usize {
    const GROWTH: usize = 7;
    const ROOM_MAX: usize = 4 << 20;
    (GROWTH * n_bytes).min(ROOM_MAX)
}
/// Each budget is 1/16 of available memory, clamped to between 64 MiB and 512 MiB.
const MEMORY_DIVISOR: u64 = 16;
const BUDGET_MIN: u64 = 64 << 20;
const BUDGET_MAX: u64 = 512 << 20;

/// Request bodies that are still arriving, and response streams that clients have not read yet.
pub(crate) static BODIES: Budget = Budget::new();
/// Messages queued for a local process or for a connection to another node.
pub(crate) static MESSAGES: Budget = Budget::new();

/// A memory limit shared by many holders.
pub(crate) struct Budget {
    max: OnceLock<isize>,
    /// In units of `STEP`. Briefly negative if one thread releases memory before another has charged it.
    used: AtomicIsize,
    holders: Mutex<Holders>,
}

/// The evictable holders, oldest first.
struct Holders {
    next: u64,
    by_age: BTreeMap<u64, Weak<dyn Holder>>,
}

/// A body or connection whose memory can be reclaimed.
pub(crate) trait Holder: Send + Sync {
    /// Frees the memory and sets the holder's [`Share`] to zero.
    fn evict(&self);
}

impl Budget {
    const fn new() -> Budget {
        Budget {
            max: OnceLock::new(),
            used: AtomicIsize::new(0),
            holders: Mutex::new(Holders { next: 0, by_age: BTreeMap::new() }),
        }
    }

    /// Accounts for a change from `before` to `after` bytes. Returns true if usage grew by at least one step.
    pub(crate) fn change(&self, before: usize, after: usize) -> bool {
        let more = (after / STEP) as isize - (before / STEP) as isize;
        if more != 0 {
            self.used.fetch_add(more, Ordering::Relaxed);
        }
        more > 0
    }

    /// Returns whether total usage exceeds the limit.
    pub(crate) fn is_exceeded(&self) -> bool {
        let max = self.max.get_or_init(|| (part_of(memory()) / STEP as u64) as isize);
        self.used.load(Ordering::Relaxed) > *max
    }

    /// Evicts holders, oldest first, until usage is within the limit. The caller must not hold a lock that
    /// [`Holder::evict`] takes.
    pub(crate) fn make_room(&self) {
        while self.is_exceeded() {
            let Some((_, oldest)) = self.holders.lock().by_age.pop_first() else { return };
            if let Some(oldest) = oldest.upgrade() {
                oldest.evict();
            }
        }
    }
}

/// One holder's share of a budget, released on drop.
pub(crate) struct Share {
    of: &'static Budget,
    bytes: usize,
    /// The holder's key in `Holders`, if it is evictable.
    listed: Option<u64>,
}

impl Share {
    pub(crate) fn of(budget: &'static Budget) -> Share {
        Share { of: budget, bytes: 0, listed: None }
    }

    /// Sets the share to `bytes` evictable bytes. Returns true if the caller must call [`Budget::make_room`].
    pub(crate) fn set(&mut self, bytes: usize, holder: impl FnOnce() -> Weak<dyn Holder>) -> bool {
        let more = self.of.change(self.bytes, bytes);
        self.bytes = bytes;
        if bytes < STEP {
            self.unlist();
        } else if self.listed.is_none() {
            let mut holders = self.of.holders.lock();
            holders.next += 1;
            let key = holders.next;
            holders.by_age.insert(key, holder());
            self.listed = Some(key);
        }
        more && self.of.is_exceeded()
    }

    /// Sets the share to `bytes` bytes that cannot be evicted.
    pub(crate) fn keep(&mut self, bytes: usize) {
        self.of.change(self.bytes, bytes);
        self.bytes = bytes;
        self.unlist();
    }

    fn unlist(&mut self) {
        if let Some(key) = self.listed.take() {
            let given = self.of.holders.lock().by_age.remove(&key);
            // Drop outside the lock, because this may be the last reference.
            drop(given);
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.keep(0);
    }
}

fn part_of(memory: u64) -> u64 {
    (memory / MEMORY_DIVISOR).clamp(BUDGET_MIN, BUDGET_MAX)
}

/// Returns the bytes of memory available to this program: total RAM, or the cgroup limit if lower.
fn memory() -> u64 {
    let machine = crate::os::linux::system().map_or(u64::MAX, |it| it.mem_total_bytes);
    let own = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    limits(Path::new("/sys/fs/cgroup"), &own).into_iter().fold(machine, u64::min)
}

/// Returns the memory limits of the cgroups in `own` (the contents of `/proc/self/cgroup`) and of their
/// ancestors. See cgroups(7).
fn limits(root: &Path, own: &str) -> Vec<u64> {
    let files = own.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (root, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            "memory" => (root.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        let group = root.join(path.trim_start_matches('/'));
        // In a container this path may not exist, because the container sees its own cgroup as the root.
        let groups: Vec<PathBuf> =
            group.ancestors().take_while(|group| group.starts_with(&root)).map(Path::to_owned).collect();
        Some(groups.into_iter().map(move |group| group.join(file)))
    });
    files.flatten().filter_map(|file| std::fs::read_to_string(file).ok()?.trim().parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    struct TestHolder(Mutex<Share>);

    impl Holder for TestHolder {
        fn evict(&self) {
            self.0.lock().keep(0);
        }
    }

    impl TestHolder {
        fn new(budget: &'static Budget) -> Arc<TestHolder> {
            Arc::new(TestHolder(Mutex::new(Share::of(budget))))
        }

        fn hold(self: &Arc<Self>, n_steps: usize) {
            let weak = Arc::downgrade(self);
            let short = self.0.lock().set(n_steps * STEP, || weak);
            let budget = self.0.lock().of;
            if short {
                budget.make_room();
            }
        }

        fn held(&self) -> usize {
            self.0.lock().bytes / STEP
        }
    }

    fn budget_of(n_steps: isize) -> &'static Budget {
        let budget = Box::leak(Box::new(Budget::new()));
        budget.max.set(n_steps).unwrap();
        budget
    }

    #[test]
    fn evicts_oldest_holders_until_within_limit() {
        let budget = budget_of(10);
        let holders: Vec<_> = (0..4).map(|_| TestHolder::new(budget)).collect();
        let held = || holders.iter().map(|holder| holder.held()).collect::<Vec<_>>();
        holders[1].hold(4);
        holders[0].hold(3);
        holders[2].hold(3);
        assert_eq!(held(), [3, 4, 3, 0]);
        holders[3].hold(1);
        assert_eq!(held(), [3, 0, 3, 1]);
        // A holder that was empty counts as new.
        holders[0].hold(0);
        holders[0].hold(3);
        holders[3].hold(5);
        assert_eq!(held(), [3, 0, 0, 5]);
        drop(holders);
        assert_eq!(budget.used.load(Ordering::Relaxed), 0);
        assert!(budget.holders.lock().by_age.is_empty());
    }

    #[test]
    fn kept_memory_is_not_evicted_and_crowds_out_new_holders() {
        let budget = budget_of(10);
        let (kept, new) = (TestHolder::new(budget), TestHolder::new(budget));
        kept.hold(9);
        kept.0.lock().keep(9 * STEP);
        new.hold(2);
        assert_eq!((kept.held(), new.held()), (9, 0));
    }

    #[test]
    fn reads_cgroup_memory_limits() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        write("a.slice/memory.max", "1000\n");
        write("a.slice/b.service/memory.max", "max\n");
        write("memory/docker/memory.limit_in_bytes", "2000\n");
        assert_eq!(limits(root.path(), "0::/a.slice/b.service\n"), [1000]);
        assert_eq!(limits(root.path(), "5:cpu,cpuacct:/x\n4:memory:/docker\n"), [2000]);
        assert!(limits(root.path(), "nonsense").is_empty());
        assert_eq!(
            [part_of(1 << 20), part_of(4 << 30), part_of(1 << 40)],
            [BUDGET_MIN, 256 << 20, BUDGET_MAX]
        );
    }
}
