//! Tells which entries of a copy a task has touched, so that it need not pay for the others. See inotify(7).

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};

/// A write through mmap(2) shows only when its file is closed.
const CHANGES: WatchFlags = WatchFlags::ATTRIB
    .union(WatchFlags::CLOSE_WRITE)
    .union(WatchFlags::CREATE)
    .union(WatchFlags::DELETE)
    .union(WatchFlags::MODIFY)
    .union(WatchFlags::MOVE);
const BUFFER_BYTES: usize = 16 << 10;

pub(super) struct Watch {
    inotify: OwnedFd,
    /// The relative path of each directory, by watch descriptor.
    directories: BTreeMap<i32, PathBuf>,
    /// `None` if any entry may have changed.
    touched: Option<BTreeSet<PathBuf>>,
}

impl Watch {
    /// Watches these directories below `root`. Fails if the user has reached a limit of the kernel.
    pub(super) fn new<'a>(root: &Path, paths: impl Iterator<Item = &'a Path>) -> io::Result<Watch> {
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        let mut directories = BTreeMap::new();
        for path in paths {
            directories.insert(inotify::add_watch(&inotify, root.join(path), CHANGES)?, path.to_owned());
        }
        Ok(Watch { inotify, directories, touched: Some(BTreeSet::new()) })
    }

    /// Returns the topmost relative paths that were touched since the last [`Watch::clear`], or `None` if events were lost.
    pub(super) fn touched(&mut self) -> Option<Vec<PathBuf>> {
        if self.read_events().is_err() {
            self.touched = None;
        }
        let touched = self.touched.as_ref()?;
        let is_topmost = |path: &&PathBuf| path.ancestors().skip(1).all(|parent| !touched.contains(parent));
        Some(touched.iter().filter(is_topmost).cloned().collect())
    }

    pub(super) fn clear(&mut self) {
        self.touched = self.read_events().ok().map(|()| BTreeSet::new());
    }

    fn read_events(&mut self) -> io::Result<()> {
        let mut buffer = [MaybeUninit::uninit(); BUFFER_BYTES];
        let mut events = inotify::Reader::new(&self.inotify, &mut buffer);
        loop {
            let event = match events.next() {
                Err(rustix::io::Errno::AGAIN) => return Ok(()),
                event => event?,
            };
            match (self.directories.get(&event.wd()), event.file_name(), &mut self.touched) {
                (Some(directory), Some(name), Some(touched))
                    if !event.events().contains(ReadFlags::QUEUE_OVERFLOW) =>
                {
                    touched.insert(directory.join(OsStr::from_bytes(name.to_bytes())));
                }
                // An overflow, or a change to a watched directory itself.
                _ => self.touched = None,
            }
        }
    }
}
