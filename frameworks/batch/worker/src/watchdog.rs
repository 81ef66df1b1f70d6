//! Makes the kernel protect the lease and the time limit from a worker that is stopped, hung or killed.
//!
//! The agent or a supervisor could be stopped or killed along with the worker. Timers keep running while their process is
//! stopped. See timer_create(2).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesos_api::try_eprintln;
use nix::sys::signal::{SigEvent, SigevNotify, Signal};
use nix::sys::timer::{Expiration, Timer, TimerSetTimeFlags};
use nix::time::ClockId;
use nix::unistd::{Pid, getpgid, getpgrp};

use crate::processes::{self, ProcessGroup};

/// How long a worker can stay stopped.
const CONTINUE_AFTER: Duration = Duration::from_millis(1500);
/// How long a worker has to suspend its job. The queue waits 5 s beyond the lease.
const KILL_AFTER_EXPIRY: Duration = Duration::from_secs(3);
/// Each group takes two file descriptors.
const GROUPS_MAX: usize = 128;

pub(crate) struct Watchdog {
    continues: SignalTimer,
    /// Has no effect on PID 1 of a namespace, which in turn its job can neither stop nor kill. See pid_namespaces(7).
    kills: SignalTimer,
    groups: BTreeMap<Pid, ProcessGroup>,
}

impl Watchdog {
    pub(crate) fn new() -> nix::Result<Watchdog> {
        let (continues, kills) = (SignalTimer::new(Signal::SIGCONT)?, SignalTimer::new(Signal::SIGKILL)?);
        Ok(Watchdog { continues, kills, groups: BTreeMap::new() })
    }

    /// Restarts the timers. `lease_left` is `None` if the job needs no lease, or is suspended.
    pub(crate) fn reset(&mut self, lease_left: Option<Duration>) {
        self.continues.set(Some(CONTINUE_AFTER));
        self.kills.set(lease_left.map(|left| left + KILL_AFTER_EXPIRY));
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
    /// The clock stands still while the machine is suspended, so that closing a laptop kills no job.
    fn new(signal: Signal) -> nix::Result<SignalTimer> {
        let event = SigEvent::new(SigevNotify::SigevSignal { signal, si_value: 0 });
        Timer::new(ClockId::CLOCK_MONOTONIC, event).map(SignalTimer)
    }

    /// `None` disarms the timer.
    fn set(&mut self, delay: Option<Duration>) {
        let expiration = Expiration::OneShot(delay.unwrap_or_default().into());
        if let Err(error) = self.0.set(expiration, TimerSetTimeFlags::empty()) {
            try_eprintln!("cannot set the watchdog's timer: {error}");
        }
    }
}
