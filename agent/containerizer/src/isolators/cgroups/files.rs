//! Reads the counters of control groups.
//!
//! The library reads all files of a controller at once. That is too slow for the statistics of a thousand containers.

use std::cell::RefCell;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use rustix::fs::{Mode, OFlags, openat};

/// The group around those of all containers, for one controller of the kernel.
pub(super) struct Root {
    pub(super) controller: String,
    pub(super) path: PathBuf,
    /// Saves the kernel most of each path.
    pub(super) directory: OwnedFd,
}

/// The files of one container's groups.
pub(super) struct Files<'a> {
    pub(super) is_v2: bool,
    roots: &'a [Root],
    group: &'a str,
    buffer: RefCell<Vec<u8>>,
}

/// The kernel fills a page with whole lines for each read. After less than half of one, the file has ended.
const PAGE: usize = 4096;

impl<'a> Files<'a> {
    pub(super) fn new(roots: &'a [Root], group: &'a str, is_v2: bool) -> Files<'a> {
        Files { is_v2, roots, group, buffer: RefCell::default() }
    }

    /// Calls `parse` with the text of a file. `None` if this kernel does not have it.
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

    /// The numbers with these names, from a file with a name and a number on each line.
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
