//! Hears from the kernel when a container has no memory left. One thread watches all containers.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use libprocess::{Future, Promise};
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{EventfdFlags, eventfd};
use rustix::fs::inotify;

use crate::containers::isolators::Limitation;

type Describe = Box<dyn FnOnce() -> Limitation + Send>;

struct Watched {
    /// An eventfd of version 1, or an inotify of version 2.
    event: OwnedFd,
    group: PathBuf,
    is_v2: bool,
    exceeded: Option<(Promise<Limitation>, Describe)>,
}

/// The number of the latest one, and all that are watched, by their numbers.
type All = (u64, BTreeMap<u64, Watched>);

struct Shared {
    epoll: OwnedFd,
    watched: Mutex<All>,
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
                // Wakes up now and then, to end with the agent.
                let pause = rustix::event::Timespec { tv_sec: 1, tv_nsec: 0 };
                let waited =
                    epoll::wait(&descriptor, rustix::buffer::spare_capacity(&mut events), Some(&pause));
                let Some(shared) = weak.upgrade() else { return };
                if waited.is_ok() {
                    events.iter().for_each(|event| shared.happened(event.data.u64()));
                }
            }
        })?;
        Ok(OomWatch(shared))
    }

    /// Settled when the group lacks memory.
    pub(super) fn add(
        &self,
        group: &Path,
        is_v2: bool,
        describe: impl FnOnce() -> Limitation + Send + 'static,
    ) -> io::Result<Future<Limitation>> {
        // Of the end of a group, the kernel tells only in version 1. Each user can have only so many inotifies.
        self.0.watched().1.retain(|_, it| !it.is_v2 || it.group.exists());
        let event = if is_v2 {
            let changes = inotify::init(inotify::CreateFlags::CLOEXEC | inotify::CreateFlags::NONBLOCK)?;
            inotify::add_watch(&changes, group.join("memory.events.local"), inotify::WatchFlags::MODIFY)?;
            changes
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
        epoll::add(&self.0.epoll, event.as_fd(), EventData::new_u64(key), EventFlags::IN)?;
        let exceeded_by = Some((promise, Box::new(describe) as Describe));
        let entry = Watched { event, group: group.to_owned(), is_v2, exceeded: exceeded_by };
        watched.1.insert(key, entry);
        Ok(exceeded)
    }
}

impl Shared {
    fn watched(&self) -> MutexGuard<'_, All> {
        self.watched.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn happened(&self, key: u64) {
        let mut watched = self.watched();
        let Some(entry) = watched.1.get_mut(&key) else { return };
        let mut told = [0; 4096];
        let _ = rustix::io::read(&entry.event, &mut told);
        // The kernel also tells of the end of a group.
        let is_there = entry.group.exists();
        if is_there && !has_reached_limit(&entry.group, entry.is_v2) {
            return;
        }
        let exceeded = entry.exceeded.take();
        // Closes the descriptor, which leaves the epoll by that.
        watched.1.remove(&key);
        drop(watched);
        if let Some((promise, describe)) = exceeded.filter(|_| is_there) {
            promise.set(describe());
        }
    }
}

/// Whether it is this group that had no memory left. The kernel also tells of groups around it, or inside.
pub(super) fn has_reached_limit(group: &Path, is_v2: bool) -> bool {
    let read = |name: &str| fs::read_to_string(group.join(name)).unwrap_or_default();
    if is_v2 {
        let is_it = |line: &str| line.strip_prefix("oom ").is_some_and(|n| n.trim() != "0");
        return read("memory.events.local").lines().any(is_it);
    }
    ["memory.failcnt", "memory.memsw.failcnt"].into_iter().any(|name| !matches!(read(name).trim(), "" | "0"))
}
