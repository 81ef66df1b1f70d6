//! Makes the kernel protect the time limit from a worker that is stopped or killed.
//!
//! The agent or a supervisor could be stopped or killed along with the worker. Timers keep running while their process is
//! stopped. See timer_create(2).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesos_api::try_eprintln;
use mesos_process_tree::ProcessGroup;
use nix::sys::signal::{SigEvent, SigevNotify, Signal};
use nix::sys::timer::{Expiration, Timer, TimerSetTimeFlags};
use nix::time::ClockId;
use nix::unistd::{Pid, getpgid, getpgrp};

use crate::processes;

/// How long a worker can stay stopped.
const CONTINUE_AFTER: Duration = Duration::from_millis(1500);
/// Each group takes two file descriptors.
const GROUPS_MAX: usize = 128;

pub(crate) struct Watchdog {
    continues: SignalTimer,
    groups: BTreeMap<Pid, ProcessGroup>,
}

impl Watchdog {
    pub(crate) fn new() -> nix::Result<Watchdog> {
        Ok(Watchdog { continues: SignalTimer::new(Signal::SIGCONT)?, groups: BTreeMap::new() })
    }

    /// Restarts the timer.
    pub(crate) fn reset(&mut self) {
        self.continues.set(CONTINUE_AFTER);
    }

    /// Makes the process groups that the job has created, as timeout(1) and setsid(1) do, die with the worker.
    pub(crate) fn track_process_groups(&mut self) {
        let mut current: BTreeSet<Pid> =
            processes::descendants().into_iter().filter_map(|pid| getpgid(Some(pid)).ok()).collect();
        current.remove(&getpgrp());
        self.groups.retain(|leader, _| current.remove(leader));
        let new = current.into_iter().take(GROUPS_MAX - self.groups.len());
        self.groups.extend(new.filter_map(|leader| Some((leader, ProcessGroup::start(|| Ok(leader)).ok()?))));
    }
}

/// Sends a signal to this process, once. Linux does not restart a periodic timer whose signal was discarded.
struct SignalTimer(Timer);

// SAFETY: a `timer_t` has a pointer's type, but is an ID that is valid in all threads of the process.
unsafe impl Send for SignalTimer {}

impl SignalTimer {
    fn new(signal: Signal) -> nix::Result<SignalTimer> {
        let event = SigEvent::new(SigevNotify::SigevSignal { signal, si_value: 0 });
        Timer::new(ClockId::CLOCK_MONOTONIC, event).map(SignalTimer)
    }

    fn set(&mut self, delay: Duration) {
        let expiration = Expiration::OneShot(delay.into());
        if let Err(error) = self.0.set(expiration, TimerSetTimeFlags::empty()) {
            try_eprintln!("cannot set the watchdog's timer: {error}");
        }
    }
}
