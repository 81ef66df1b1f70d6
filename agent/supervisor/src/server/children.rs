//! The supervisor's children: the first processes of containers, and the orphans that they leave behind.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::OwnedFd;

use mesos_process_tree::{descendants, kill_tree, own_children, signal_by_number};
use rustix::process::{Pid, PidfdFlags, Signal, WaitOptions, pidfd_open, pidfd_send_signal, wait};

use crate::protocol::Delivery;

/// A first process that has not been reaped.
struct FirstProcess {
    container: String,
    /// See pidfd_open(2).
    pidfd: OwnedFd,
}

/// A child that has been reaped.
pub(super) struct Reaped {
    pub(super) pid: u32,
    /// The container whose first process it was, if any.
    pub(super) container: Option<String>,
    /// The raw wait status.
    pub(super) status: i32,
}

/// Only an unreaped child is signalled, so a pid that has been reused is never hit.
#[derive(Default)]
pub(super) struct Children {
    first: BTreeMap<u32, FirstProcess>,
    /// The killed orphans, each with the containers that it may be from.
    orphans: BTreeMap<u32, BTreeSet<String>>,
}

impl Children {
    /// Adds a child as the first process of a container. After an error, it counts as an orphan.
    pub(super) fn add(&mut self, container: &str, pid: u32) -> io::Result<()> {
        let process = Pid::from_raw(pid.cast_signed()).ok_or(io::ErrorKind::InvalidInput)?;
        let pidfd = pidfd_open(process, PidfdFlags::empty())?;
        self.first.insert(pid, FirstProcess { container: container.to_owned(), pidfd });
        Ok(())
    }

    /// Signals the processes of the container whose first process is `pid`.
    pub(super) fn deliver(&self, pid: u32, delivery: Delivery) {
        let Some(first) = self.first.get(&pid) else { return };
        match delivery {
            Delivery::Stop(stop) => stop.request(pid),
            Delivery::All(number) => {
                if let Some(signal) = Signal::from_named_raw(number) {
                    let _ = pidfd_send_signal(&first.pidfd, signal);
                }
                descendants(pid).into_iter().for_each(|it| signal_by_number(it, number));
            }
        }
    }

    /// Kills the container whose first process is `pid`. What survives that becomes an orphan, and is killed then.
    pub(super) fn kill(&self, pid: u32) {
        if self.first.contains_key(&pid) {
            kill_tree(pid);
        }
    }

    /// Returns whether an orphan that may be from this container has yet to exit.
    pub(super) fn has_orphans_of(&self, container: &str) -> bool {
        self.orphans.values().any(|suspects| suspects.contains(container))
    }

    /// Reaps the children that have exited, and kills the orphans that this process has adopted from them. With `suspects`,
    /// looks for orphans of those containers even if no child has exited. `fork_server` is no orphan.
    pub(super) fn reap(
        &mut self,
        suspects: Option<BTreeSet<String>>,
        fork_server: Option<u32>,
    ) -> Vec<Reaped> {
        let (mut reaped, mut adopted) = (Vec::new(), Vec::new());
        let is_asked = suspects.is_some();
        let mut suspects = suspects.unwrap_or_default();
        let mut may_have_adopted = self.reap_exited(&mut reaped, &mut suspects) || is_asked;
        // A process is a zombie by the time its children are adopted, so a last empty round leaves no parent unknown.
        while may_have_adopted {
            for pid in own_children() {
                let is_known = self.first.contains_key(&pid)
                    || self.orphans.contains_key(&pid)
                    || fork_server == Some(pid);
                if !is_known {
                    kill_tree(pid);
                    self.orphans.insert(pid, BTreeSet::new());
                    adopted.push(pid);
                }
            }
            may_have_adopted = self.reap_exited(&mut reaped, &mut suspects);
        }
        for pid in adopted {
            self.orphans.entry(pid).and_modify(|it| it.clone_from(&suspects));
        }
        reaped
    }

    /// Reaps children, and adds the containers that they were or may have been from. Returns whether there were any.
    fn reap_exited(&mut self, reaped: &mut Vec<Reaped>, suspects: &mut BTreeSet<String>) -> bool {
        let n_before = reaped.len();
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            let pid = pid.as_raw_nonzero().get().cast_unsigned();
            let container = self.first.remove(&pid).map(|it| it.container);
            suspects.extend(self.orphans.remove(&pid).into_iter().flatten().chain(container.clone()));
            reaped.push(Reaped { pid, container, status: status.as_raw() });
        }
        reaped.len() > n_before
    }
}
