//! The supervisor's connection to its agent. It never blocks, because the agent may be stalled.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use nix::poll::{PollFd, PollFlags};
use rustix::net::sockopt::socket_peercred;

use crate::channel::{Inbox, encode};
use crate::descriptors::{identity, send};
use crate::protocol::{Event, Request, Status};

/// The agent's binary.
pub(crate) struct Program {
    pub(crate) path: PathBuf,
    /// The same binary on a read-only mount.
    pub(crate) file: Option<OwnedFd>,
}

impl Program {
    fn executable(&self) -> PathBuf {
        let through = |file: &OwnedFd| format!("/proc/self/fd/{}", file.as_raw_fd()).into();
        self.file.as_ref().map_or_else(|| self.path.clone(), through)
    }

    /// Returns `mesos containerizer`, without an environment.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(self.executable());
        command.arg0(&self.path).arg("containerizer").env_clear();
        command
    }

    /// Returns whether this process runs another binary.
    pub(super) fn is_not_running(&self) -> bool {
        identity(self.executable()) != identity("/proc/self/exe")
    }
}

pub(super) struct Agent {
    socket: UnixStream,
    inbox: Inbox,
    /// At most three events for each request, and one for each container.
    unsent: Vec<u8>,
    /// `None` until the agent has been welcomed.
    program: Option<Program>,
}

impl Agent {
    /// Accepts the next connection of the supervisor's own user.
    pub(super) fn accept(listener: &UnixListener) -> Option<Agent> {
        let is_own =
            |it: &UnixStream| socket_peercred(it).is_ok_and(|it| it.uid == rustix::process::geteuid());
        let socket = listener.incoming().map_while(Result::ok).find(is_own)?;
        socket.set_nonblocking(true).ok()?;
        Some(Agent { socket, inbox: Inbox::default(), unsent: Vec::new(), program: None })
    }

    pub(super) fn interest(&self) -> PollFd<'_> {
        let writing = if self.unsent.is_empty() { PollFlags::empty() } else { PollFlags::POLLOUT };
        PollFd::new(self.socket.as_fd(), PollFlags::POLLIN | writing)
    }

    /// Returns the next request, if it has arrived. Fails if the connection is lost.
    pub(super) fn receive(&mut self) -> io::Result<Option<Request>> {
        self.flush();
        match self.inbox.receive(&self.socket) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            received => received.map(Some),
        }
    }

    pub(super) fn take_files(&mut self) -> Vec<OwnedFd> {
        self.inbox.take_files()
    }

    pub(super) fn program(&self) -> Option<&Program> {
        self.program.as_ref()
    }

    pub(super) fn welcome(&mut self, program: Program, containers: BTreeMap<String, Status>) {
        self.program = Some(program);
        self.send(&Event::Welcome(containers));
    }

    /// Drops the events that precede the welcome, which has their results.
    pub(super) fn send(&mut self, event: &Event) {
        if self.program.is_some() || matches!(event, Event::Unsupported(_)) {
            self.unsent.extend(encode(event).unwrap_or_default());
            self.flush();
        }
    }

    fn flush(&mut self) {
        // If the connection is lost, `receive` says so.
        while !self.unsent.is_empty()
            && let Ok(length) = send(&self.socket, &self.unsent, &[])
        {
            self.unsent.drain(..length);
        }
    }
}
