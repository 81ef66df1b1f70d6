//! Reads cgroup statistics.
//!
//! `cgroups-rs` reads all files of a controller at once, which is too slow for a thousand containers.

use std::cell::RefCell;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use rustix::fs::{Mode, OFlags, openat};

/// The parent cgroup of all containers, for one kernel controller.
pub(super) struct RootCgroup {
    pub(super) controller: String,
    pub(super) path: PathBuf,
    /// Used with openat(2), which saves most of the path lookup.
    pub(super) directory: OwnedFd,
}

/// The files of one container's cgroups.
pub(super) struct CgroupFiles<'a> {
    pub(super) is_v2: bool,
    roots: &'a [RootCgroup],
    group: &'a str,
    buffer: RefCell<Vec<u8>>,
}

/// The kernel fills up to a page with whole lines per read, so a read of less than half a page means EOF.
const PAGE: usize = 4096;

impl<'a> CgroupFiles<'a> {
    pub(super) fn new(roots: &'a [RootCgroup], group: &'a str, is_v2: bool) -> CgroupFiles<'a> {
        CgroupFiles { is_v2, roots, group, buffer: RefCell::default() }
    }

    /// Calls `parse` with a file's content. Returns `None` if the file cannot be read, for example on an
    /// older kernel.
    pub(super) fn read<T>(&self, controller: &str, file: &str, parse: impl FnOnce(&str) -> T) -> Option<T> {
        let root = self.roots.iter().find(|root| self.is_v2 || root.controller == controller)?;
        let path = [self.group, file].join("/");
        let file =
            openat(&root.directory, path.as_str(), OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()).ok()?;
        let mut text = self.buffer.borrow_mut();
        text.clear();
        loop {
            text.reserve(PAGE);
            if rustix::io::read(&file, rustix::buffer::spare_capacity(&mut text)).ok()? < PAGE / 2 {
                return std::str::from_utf8(&text).ok().map(parse);
            }
        }
    }

    pub(super) fn number(&self, controller: &str, file: &str) -> Option<u64> {
        self.read(controller, file, |text| text.trim().parse().ok())?
    }

    /// Returns the values for `names` from a flat-keyed file, which has one `name value` pair per line.
    pub(super) fn numbers<const N: usize>(
        &self,
        controller: &str,
        file: &str,
        names: [&str; N],
    ) -> [Option<u64>; N] {
        let mut found = [None; N];
        self.read(controller, file, |text| {
            let mut words = text.split_ascii_whitespace();
            while let (Some(name), Some(number)) = (words.next(), words.next()) {
                if let Some(n) = names.iter().position(|it| *it == name) {
                    found[n] = number.parse().ok();
                }
            }
        });
        found
    }
}
