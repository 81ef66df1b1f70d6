//! Passes file descriptors over a socket, and across execve(2).

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::libc;
use rustix::io::{FdFlags, fcntl_setfd, retry_on_intr};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The most descriptors that one message carries.
const PASSED_MAX: usize = 10;

/// Sends bytes with descriptors, and returns how many bytes were sent. See `SCM_RIGHTS` in unix(7).
pub(crate) fn send(socket: impl AsFd, bytes: &[u8], files: &[BorrowedFd<'_>]) -> io::Result<usize> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(PASSED_MAX))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    if !files.is_empty() {
        ancillary.push(SendAncillaryMessage::ScmRights(files));
    }
    Ok(retry_on_intr(|| sendmsg(&socket, &[IoSlice::new(bytes)], &mut ancillary, SendFlags::NOSIGNAL))?)
}

/// Receives bytes, and the descriptors of at most one [`send`], if it had any. Those that exceed `RLIMIT_NOFILE` are
/// missing, even if that leaves none.
pub(crate) fn receive(socket: impl AsFd, buffer: &mut [u8]) -> io::Result<(usize, Option<Vec<OwnedFd>>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(PASSED_MAX))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let received = retry_on_intr(|| {
        recvmsg(&socket, &mut [IoSliceMut::new(buffer)], &mut ancillary, RecvFlags::CMSG_CLOEXEC)
    })?;
    let files = ancillary.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(files) => Some(files),
        _ => None,
    });
    let files: Vec<_> = files.flatten().collect();
    let had_any = !files.is_empty() || received.flags.contains(ReturnFlags::CTRUNC);
    Ok((received.bytes, had_any.then_some(files)))
}

/// Sets close-on-exec on all descriptors but the standard streams. An inherited directory would lead out of a
/// container's root filesystem, as in CVE-2024-21626.
pub(crate) fn close_all_on_exec() {
    let entries = std::fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<RawFd>().ok());
    for number in numbers.filter(|it| *it > libc::STDERR_FILENO) {
        // SAFETY: `F_SETFD` takes no pointer, and fails harmlessly if the descriptor has been closed.
        unsafe { libc::fcntl(number, libc::F_SETFD, libc::FD_CLOEXEC) };
    }
}

/// Returns the device and inode numbers of a file.
pub(crate) fn identity(path: impl AsRef<Path>) -> Option<(u64, u64)> {
    std::fs::metadata(path).ok().map(|it| (it.dev(), it.ino()))
}

/// A descriptor that survives an upgrade. Serializing it clears close-on-exec and writes its number, so the result may
/// be deserialized only once, by the program that this process executes next.
#[derive(Debug)]
pub(crate) struct Inherited(pub(crate) OwnedFd);

impl AsFd for Inherited {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Serialize for Inherited {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        fcntl_setfd(self, FdFlags::empty()).map_err(serde::ser::Error::custom)?;
        self.0.as_raw_fd().serialize(to)
    }
}

impl<'de> Deserialize<'de> for Inherited {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Inherited, D::Error> {
        let number = RawFd::deserialize(from)?;
        // SAFETY: the previous program of this process left this descriptor open, and named it once.
        Ok(Inherited(unsafe { OwnedFd::from_raw_fd(number) }))
    }
}
