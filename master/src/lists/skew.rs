//! Measures the wall clocks of agents and standby masters against the leader's, with Cristian's algorithm: a peer
//! read its clock in the middle of the round trip, give or take half of the round-trip time.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use libprocess::{Context, Process, Time, Upid};
use mesos_api::internal::{ClockReadingMessage, ReadClockMessage};
use mesos_api::v1::AgentId;

use super::ViewSnapshot;

/// The largest skew that is not reported, in seconds. Readings with a longer round trip are discarded, so that the
/// errors of two readings cannot add up to a report.
const SKEW_MAX_SECS: f64 = 2.0;
/// The time after which a round accepts no more readings.
pub(super) const ROUND: Duration = Duration::from_secs(SKEW_MAX_SECS as u64);
/// A leader whose clock is further off than this, in seconds, transfers its leadership.
const LEADER_SKEW_MAX_SECS: f64 = 60.0;
/// Agents probed per round. The agents of a larger cluster take turns.
const AGENTS_PER_ROUND: usize = 1000;
/// Outliers that are probed out of turn, so that they stay in the report.
const OUTLIERS_PER_ROUND: usize = 100;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Daemon {
    Leader,
    /// Holds the master's `host:port`.
    Standby(String),
    Agent(AgentId),
}

/// The seconds by which each peer's clock is ahead of the leader's.
#[derive(Debug, Clone, Default)]
pub(super) struct ClockOffsets(BTreeMap<Daemon, f64>);

impl ClockOffsets {
    /// Returns the daemons whose clocks differ from the median, the leader first, with the seconds that they are ahead.
    pub(super) fn outliers(&self) -> Vec<(Daemon, f64)> {
        let all = || std::iter::once((&Daemon::Leader, &0.0_f64)).chain(&self.0);
        let mut sorted: Vec<f64> = all().map(|(_, offset)| *offset).collect();
        sorted.sort_by(f64::total_cmp);
        // A tie is decided for the leader.
        let median = 0.0_f64.clamp(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2]);
        let skewed = all().filter(|(_, offset)| (**offset - median).abs() > SKEW_MAX_SECS);
        skewed.map(|(daemon, offset)| (daemon.clone(), offset - median)).collect()
    }

    /// Returns a standby with the right time, if the leader's clock is far off. Schedules, tokens and certificates all follow the
    /// leader's clock, so that one clock would stop the whole cluster.
    pub(super) fn better_leader(&self) -> Option<&str> {
        let outliers = self.outliers();
        outliers.first().filter(|(it, secs)| *it == Daemon::Leader && secs.abs() > LEADER_SKEW_MAX_SECS)?;
        self.0.keys().filter(|it| outliers.iter().all(|(outlier, _)| outlier != *it)).find_map(
            |it| match it {
                Daemon::Standby(master) => Some(master.as_str()),
                Daemon::Leader | Daemon::Agent(_) => None,
            },
        )
    }
}

#[derive(Default)]
pub(super) struct SkewMonitor {
    pub(super) offsets: Arc<ClockOffsets>,
    /// The number of the current round, which is also the nonce of its probes.
    round: u64,
    /// When the round began, by the monotonic clock.
    sent: Time,
    unanswered: HashMap<Upid, Daemon>,
}

impl SkewMonitor {
    /// Begins a round, and forgets the offsets of the peers that are not part of it.
    pub(super) fn probe(&mut self, seen: &ViewSnapshot, ctx: &mut Context<impl Process>) {
        self.round += 1;
        let peers = self.peers(seen);
        Arc::make_mut(&mut self.offsets).0.retain(|daemon, _| peers.contains_key(daemon));
        self.sent = ctx.now();
        for pid in peers.values() {
            ctx.send(pid, ReadClockMessage { nonce: self.round });
        }
        self.unanswered = peers.into_iter().map(|(daemon, pid)| (pid, daemon)).collect();
    }

    fn peers(&self, seen: &ViewSnapshot) -> BTreeMap<Daemon, Upid> {
        let all = &seen.snapshot.agents;
        let n_turns = all.len().div_ceil(AGENTS_PER_ROUND).max(1);
        let in_turn = all.keys().skip(self.round as usize % n_turns).step_by(n_turns).cloned();
        let outliers = self.offsets.outliers().into_iter().filter_map(|(daemon, _)| match daemon {
            Daemon::Agent(id) => Some(id),
            Daemon::Leader | Daemon::Standby(_) => None,
        });
        let agents = in_turn
            .chain(outliers.take(OUTLIERS_PER_ROUND))
            .filter_map(|id| all.get(&id).filter(|agent| agent.connected && !agent.unresponsive))
            .map(|agent| (Daemon::Agent(agent.id.clone()), agent.pid.clone()));
        let standbys = seen.standbys().map(|(name, pid)| (Daemon::Standby(name.to_owned()), pid));
        agents.chain(standbys).collect()
    }

    /// Records the reply to a probe of the current round.
    pub(super) fn record(&mut self, from: &Upid, reading: ClockReadingMessage, now: Time, wall_time: Time) {
        let round_trip = (now - self.sent).as_secs_f64();
        if reading.nonce == self.round
            && round_trip <= SKEW_MAX_SECS
            && reading.time.is_finite()
            && let Some(daemon) = self.unanswered.remove(from)
        {
            let offset = reading.time - (wall_time.as_secs_f64() - round_trip / 2.0);
            Arc::make_mut(&mut self.offsets).0.insert(daemon, offset);
        }
    }
}

/// Formats an offset in seconds, such as `3 hours behind`.
pub(super) fn describe(offset: f64) -> String {
    let secs = offset.abs().round();
    let units = [(86_400.0, "days"), (3_600.0, "hours"), (60.0, "minutes")];
    let (length, unit) =
        units.into_iter().find(|(length, _)| secs >= 2.0 * length).unwrap_or((1.0, "seconds"));
    format!("{:.0} {unit} {}", secs / length, if offset > 0.0 { "ahead" } else { "behind" })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(n: usize) -> Daemon {
        Daemon::Standby(n.to_string())
    }

    #[test]
    fn the_minority_is_reported() {
        let outliers =
            |offsets: &[f64]| ClockOffsets((0..).map(peer).zip(offsets.iter().copied()).collect()).outliers();
        assert_eq!(outliers(&[]), []);
        assert_eq!(outliers(&[1.0, -1.0]), []);
        assert_eq!(outliers(&[60.0]), [(peer(0), 60.0)]);
        assert_eq!(outliers(&[0.0, -60.0]), [(peer(1), -60.0)]);
        assert_eq!(outliers(&[60.0, 60.0]), [(Daemon::Leader, -60.0)]);
    }

    #[test]
    fn a_leader_that_is_far_off_yields_to_a_standby_with_the_time_of_the_majority() {
        let better = |offsets: &[f64]| {
            ClockOffsets((0..).map(peer).zip(offsets.iter().copied()).collect())
                .better_leader()
                .map(str::to_owned)
        };
        assert_eq!(better(&[0.0, 99.0, 99.0, 99.0]).as_deref(), Some("1"));
        assert_eq!([better(&[9.0, 9.0]), better(&[99.0]), better(&[0.0, 99.0])], [None, None, None]);
    }

    #[test]
    fn slow_stale_and_invalid_readings_are_discarded() {
        let pid = Upid::new(mesos_detector::CONTENDER, std::net::SocketAddr::from(([127, 0, 0, 1], 1)));
        let offset = |nonce, time, round_trip| {
            let mut monitor =
                SkewMonitor { unanswered: [(pid.clone(), peer(0))].into(), ..SkewMonitor::default() };
            let now = Time::from_secs_f64(round_trip);
            monitor.record(&pid, ClockReadingMessage { nonce, time }, now, now);
            monitor.offsets.0.get(&peer(0)).copied()
        };
        assert_eq!(offset(0, 60.5, 1.0), Some(60.0));
        assert_eq!([offset(0, 0.0, 30.0), offset(7, 0.0, 1.0), offset(0, f64::NAN, 1.0)], [None; 3]);
    }
}
