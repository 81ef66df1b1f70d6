//! Listens for the kernel's OOM notifications. One thread watches all containers.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use libprocess::{Future, Promise};
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{EventfdFlags, eventfd};

use crate::plan::Limitation;

type Describe = Box<dyn FnOnce() -> Limitation + Send>;

struct Watched {
    /// An eventfd in cgroups v1, or `memory.events.local` in v2.
    event: OwnedFd,
    group: PathBuf,
    is_v2: bool,
    exceeded: Option<(Promise<Limitation>, Describe)>,
}

/// The last key that was assigned, and the watches by key.
type Watches = (u64, BTreeMap<u64, Watched>);

struct Shared {
    epoll: OwnedFd,
    watched: Mutex<Watches>,
}

pub(super) struct OomWatch(Arc<Shared>);

impl OomWatch {
    pub(super) fn start() -> io::Result<OomWatch> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let shared = Arc::new(Shared { epoll, watched: Mutex::default() });
        let weak = Arc::downgrade(&shared);
        let descriptor = shared.epoll.try_clone()?;
        std::thread::Builder::new().name("memory".to_owned()).spawn(move || {
            let mut events = Vec::with_capacity(64);
            loop {
                events.clear();
                // Wake up periodically, to exit when the watcher is dropped.
                let pause = rustix::event::Timespec { tv_sec: 1, tv_nsec: 0 };
                let waited =
                    epoll::wait(&descriptor, rustix::buffer::spare_capacity(&mut events), Some(&pause));
                let Some(shared) = weak.upgrade() else { return };
                if waited.is_ok() {
                    events.iter().for_each(|event| shared.handle_event(event.data.u64()));
                }
            }
        })?;
        Ok(OomWatch(shared))
    }

    /// Returns a future that resolves when the cgroup runs out of memory.
    pub(super) fn add(
        &self,
        group: &Path,
        is_v2: bool,
        describe: impl FnOnce() -> Limitation + Send + 'static,
    ) -> io::Result<Future<Limitation>> {
        // Drop the watches of removed v2 cgroups: only v1 notifies on removal.
        self.0.watched().1.retain(|_, it| !it.is_v2 || it.group.exists());
        let event = if is_v2 {
            File::open(group.join("memory.events.local"))?.into()
        } else {
            let event = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
            let control = File::open(group.join("memory.oom_control"))?;
            let order = format!("{} {}", event.as_raw_fd(), control.as_raw_fd());
            fs::write(group.join("cgroup.event_control"), order)?;
            event
        };
        let (promise, exceeded) = Promise::new();
        let mut watched = self.0.watched();
        watched.0 += 1;
        let key = watched.0;
        // A cgroup file is always readable, and reports a change as EPOLLPRI until it is read again.
        let flags = if is_v2 { EventFlags::PRI } else { EventFlags::IN };
        epoll::add(&self.0.epoll, event.as_fd(), EventData::new_u64(key), flags)?;
        let exceeded_by = Some((promise, Box::new(describe) as Describe));
        let entry = Watched { event, group: group.to_owned(), is_v2, exceeded: exceeded_by };
        watched.1.insert(key, entry);
        Ok(exceeded)
    }
}

impl Shared {
    fn watched(&self) -> MutexGuard<'_, Watches> {
        self.watched.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn handle_event(&self, key: u64) {
        let mut watched = self.watched();
        let Some(entry) = watched.1.get_mut(&key) else { return };
        let mut told = [0; 4096];
        let _ = match entry.is_v2 {
            true => rustix::io::pread(&entry.event, &mut told, 0),
            false => rustix::io::read(&entry.event, &mut told),
        };
        // The kernel also notifies when a cgroup is removed.
        let is_there = entry.group.exists();
        if is_there && !has_reached_limit(&entry.group, entry.is_v2) {
            return;
        }
        let exceeded = entry.exceeded.take();
        // Closing the file descriptor removes it from the epoll set.
        watched.1.remove(&key);
        drop(watched);
        if let Some((promise, describe)) = exceeded.filter(|_| is_there) {
            promise.set(describe());
        }
    }
}

/// Returns whether this cgroup reached its own limit. The kernel also notifies about ancestors and
/// descendants.
pub(super) fn has_reached_limit(group: &Path, is_v2: bool) -> bool {
    let read = |name: &str| fs::read_to_string(group.join(name)).unwrap_or_default();
    if is_v2 {
        let is_it = |line: &str| line.strip_prefix("oom ").is_some_and(|n| n.trim() != "0");
        return read("memory.events.local").lines().any(is_it);
    }
    ["memory.failcnt", "memory.memsw.failcnt"].into_iter().any(|name| !matches!(read(name).trim(), "" | "0"))
}
