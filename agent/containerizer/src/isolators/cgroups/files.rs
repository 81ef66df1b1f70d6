//! Reads cgroup statistics.
//!
//! `cgroups-rs` reads all files of a controller at once, which is too slow for a thousand containers. Opening a file
//! costs more than reading it, so the files stay open. The kernel generates their content anew for each read at offset 0.

use std::cell::RefCell;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use mesos_api::v1::ContainerId;
use rustix::fs::{Mode, OFlags, openat};

/// The parent cgroup of all containers, for one kernel controller.
pub(super) struct RootCgroup {
    pub(super) controller: String,
    pub(super) path: PathBuf,
    /// Used with openat(2), which saves most of the path lookup.
    pub(super) directory: OwnedFd,
}

/// The number of [`OpenFile`]s in this process.
static N_OPEN: AtomicU64 = AtomicU64::new(0);

/// A file that stays open between samples.
pub(super) struct OpenFile {
    name: &'static str,
    file: OwnedFd,
}

impl OpenFile {
    /// Returns `None`, and closes the file, if the process has no file descriptor to spare.
    fn keep(name: &'static str, file: OwnedFd) -> Option<OpenFile> {
        let n_others = N_OPEN.fetch_add(1, Ordering::Relaxed);
        let open = OpenFile { name, file };
        (n_others < libprocess::open_files::cache_capacity()).then_some(open)
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        N_OPEN.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The files of one container's cgroups.
pub(super) struct CgroupFiles<'a> {
    pub(super) is_v2: bool,
    roots: &'a [RootCgroup],
    container: &'a ContainerId,
    /// The files that this sample and earlier samples have opened.
    pub(super) open: RefCell<Vec<OpenFile>>,
    buffer: RefCell<Vec<u8>>,
}

/// The kernel fills up to a page with whole lines per read, so a read of less than half a page means EOF.
const PAGE: usize = 4096;

impl<'a> CgroupFiles<'a> {
    pub(super) fn new(roots: &'a [RootCgroup], container: &'a ContainerId, is_v2: bool) -> CgroupFiles<'a> {
        CgroupFiles { is_v2, roots, container, open: RefCell::default(), buffer: RefCell::default() }
    }

    /// Calls `parse` with a file's content. Returns `None` if the file cannot be read, for example on an
    /// older kernel.
    pub(super) fn read<T>(
        &self,
        controller: &str,
        name: &'static str,
        parse: impl FnOnce(&str) -> T,
    ) -> Option<T> {
        let mut open = self.open.borrow_mut();
        if let Some(found) = open.iter().find(|it| it.name == name) {
            return self.read_from(&found.file, parse);
        }
        let file = self.open_file(controller, name)?;
        let parsed = self.read_from(&file, parse);
        open.extend(OpenFile::keep(name, file));
        parsed
    }

    /// Like [`Self::read`], but closes the file.
    pub(super) fn read_once<T>(
        &self,
        controller: &str,
        name: &str,
        parse: impl FnOnce(&str) -> T,
    ) -> Option<T> {
        self.read_from(&self.open_file(controller, name)?, parse)
    }

    fn open_file(&self, controller: &str, name: &str) -> Option<OwnedFd> {
        let root = self.roots.iter().find(|root| self.is_v2 || root.controller == controller)?;
        let path = super::name_of(self.container).join(name);
        openat(&root.directory, &path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()).ok()
    }

    fn read_from<T>(&self, file: &OwnedFd, parse: impl FnOnce(&str) -> T) -> Option<T> {
        let mut text = self.buffer.borrow_mut();
        text.clear();
        loop {
            text.reserve(PAGE);
            let offset = text.len() as u64;
            if rustix::io::pread(file, rustix::buffer::spare_capacity(&mut text), offset).ok()? < PAGE / 2 {
                return std::str::from_utf8(&text).ok().map(parse);
            }
        }
    }

    pub(super) fn number(&self, controller: &str, file: &'static str) -> Option<u64> {
        self.read(controller, file, |text| text.trim_ascii_end().parse().ok())?
    }

    /// Returns the values for `names` from a flat-keyed file.
    pub(super) fn numbers<const N: usize>(
        &self,
        controller: &str,
        file: &'static str,
        names: [&str; N],
    ) -> [Option<u64>; N] {
        self.read(controller, file, |text| parse_flat_keyed(text, names)).unwrap_or([None; N])
    }
}

/// Returns the values for `names` from lines of the form `name value`.
///
/// This crate is optimized for size, where `split` and `position` take longer than the kernel needs to write the text.
pub(super) fn parse_flat_keyed<const N: usize>(text: &str, names: [&str; N]) -> [Option<u64>; N] {
    let mut found = [None; N];
    let bytes = text.as_bytes();
    let end_of_word = |mut at: usize| {
        while at < bytes.len() && bytes[at] > b' ' {
            at += 1;
        }
        at
    };
    let mut start = 0;
    while start < bytes.len() {
        let space = end_of_word(start);
        let end = end_of_word(space + 1);
        let mut n = 0;
        while n < N {
            if names[n].len() == space - start && *names[n] == text[start..space] {
                found[n] = text.get(space + 1..end).and_then(|it| it.parse().ok());
            }
            n += 1;
        }
        start = end + 1;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_match_whole_names() {
        let text = "rss 1\ntotal_rss 20\ntotal_rss_huge 3\nlimit max\nlast";
        let names = ["total_rss", "rss", "swap", "limit", "last"];
        assert_eq!(parse_flat_keyed(text, names), [Some(20), Some(1), None, None, None]);
    }
}
