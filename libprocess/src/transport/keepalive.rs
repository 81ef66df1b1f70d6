//! Keepalives and failure detection for links.
//!
//! A silent peer may only be stalled or partitioned. Its link stays open for [`SILENCE_LIMIT`], so that no
//! message is lost and the peer does not find a closed connection when it resumes. Linked processes are only
//! told that it is unresponsive.
//!
//! A peer responds to every message with some frame within two seconds, so an active link detects a silent
//! peer after four. An idle link multiplies these intervals by its *pace*, because one keepalive per second
//! on 100,000 links would keep several CPUs busy. Each side proposes a pace in the `Libprocess-Pace` header
//! of the handshake, and the slower one applies.

use std::fmt;
use std::time::Duration;

use crate::actor::links::SILENCE_LIMIT;

/// The time unit of this module. Ticks are counted instead of measuring elapsed time, so that a local stall
/// is not mistaken for a silent peer.
pub(super) const TICK: Duration = Duration::from_millis(500);
/// Ticks without a sent frame before a keepalive is sent, at the fastest pace.
const IDLE_TICKS: u32 = 2;
/// Ticks without a received byte before the peer is considered unresponsive, at the fastest pace.
pub(super) const SILENT_TICKS: u32 = 8;
/// A node's proposed pace increases by one for every this many links.
const LINKS_PER_PACE: usize = 1_000;

/// A link's pace: the multiplier for its keepalive interval and idle timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeepaliveConfig(u32);

impl KeepaliveConfig {
    const FASTEST: KeepaliveConfig = KeepaliveConfig(1);
    /// At this pace, a silent peer is detected after one minute.
    const SLOWEST: KeepaliveConfig = KeepaliveConfig(15);

    /// Returns the pace that a node with `n_links` links proposes for a new one.
    pub(super) fn wanted(n_links: usize) -> KeepaliveConfig {
        u32::try_from(1 + n_links / LINKS_PER_PACE)
            .map_or(KeepaliveConfig::SLOWEST, KeepaliveConfig)
            .min(KeepaliveConfig::SLOWEST)
    }

    /// Returns the negotiated pace, given this node's proposal `self` and the peer's `Libprocess-Pace` header
    /// `named`.
    pub(super) fn agreed(self, named: Option<&str>) -> KeepaliveConfig {
        let named = named.and_then(|value| value.parse().ok());
        named.map_or(KeepaliveConfig::FASTEST, |named| {
            KeepaliveConfig(named).clamp(self, KeepaliveConfig::SLOWEST)
        })
    }
}

impl fmt::Display for KeepaliveConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A link's traffic since the last check.
#[derive(Clone, Copy, Default)]
pub(super) struct Traffic {
    /// Whether anything other than keepalives was sent.
    pub(super) sent: bool,
    /// Whether any bytes were received.
    pub(super) received: bool,
    /// Whether anything other than keepalives was received.
    pub(super) asked: bool,
}

/// The action that a keepalive check requires.
#[derive(Debug, PartialEq)]
pub(super) enum KeepaliveAction {
    Nothing,
    Keepalive,
    /// Close the link; the peer has been silent for this long.
    Close(Duration),
}

/// The keepalive counters of one end of a link, in ticks.
#[derive(Default)]
pub(super) struct KeepaliveState {
    pace: u32,
    idle: u32,
    silent: u32,
    /// Ticks of silence since a message was sent.
    unanswered: u32,
    /// Whether the peer has sent a message and expects a frame in response.
    reply_due: bool,
}

impl KeepaliveState {
    pub(super) fn new(pace: KeepaliveConfig) -> KeepaliveState {
        KeepaliveState { pace: pace.0, ..KeepaliveState::default() }
    }

    /// The ticks until the next check, unless a message is sent or received.
    pub(super) fn ticks_to_wait(&self) -> u32 {
        if self.reply_due || self.unanswered > 0 || self.pace == 1 || self.is_unresponsive() {
            return 1;
        }
        (IDLE_TICKS * self.pace - self.idle).min(SILENT_TICKS * self.pace - self.silent)
    }

    pub(super) fn is_unresponsive(&self) -> bool {
        self.unanswered >= SILENT_TICKS || self.silent >= SILENT_TICKS * self.pace
    }

    pub(super) fn reset_silence(&mut self) {
        (self.silent, self.unanswered) = (0, 0);
    }

    /// Checks the link after `n_ticks`.
    pub(super) fn check(&mut self, n_ticks: u32, traffic: Traffic) -> KeepaliveAction {
        if traffic.received {
            self.reset_silence();
        } else {
            self.silent += n_ticks;
            self.unanswered += u32::from(self.unanswered > 0 || traffic.sent);
        }
        if TICK * self.silent >= SILENCE_LIMIT {
            return KeepaliveAction::Close(TICK * self.silent);
        }
        self.idle += n_ticks;
        let needs_keepalive =
            !traffic.sent && self.idle >= IDLE_TICKS * if self.reply_due { 1 } else { self.pace };
        if traffic.sent || needs_keepalive {
            (self.idle, self.reply_due) = (0, false);
        }
        // A frame sent in the same tick may have left before the message arrived.
        self.reply_due |= traffic.asked;
        if needs_keepalive { KeepaliveAction::Keepalive } else { KeepaliveAction::Nothing }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_hundred_thousand_links_send_fewer_keepalives_than_ten_thousand_quick_ones() {
        assert_eq!([0, 999, 1_000, usize::MAX].map(|n| KeepaliveConfig::wanted(n).0), [1, 1, 2, 15]);
        let per_second: f64 = (0..100_000).map(|n| 1.0 / f64::from(KeepaliveConfig::wanted(n).0)).sum();
        assert!(per_second < 10_000.0, "{per_second}");
    }

    #[test]
    fn slower_pace_wins_if_the_peer_proposes_one() {
        let named = [None, Some("soon"), Some("0"), Some("3"), Some("4000000000")];
        assert_eq!(named.map(|value| KeepaliveConfig(2).agreed(value).0), [1, 1, 2, 3, 15]);
    }

    /// One end of a link, which sleeps between checks as a real connection does.
    struct End {
        keepalive_state: KeepaliveState,
        traffic: Traffic,
        waited: u32,
    }

    impl End {
        fn new(pace: KeepaliveConfig) -> End {
            End { keepalive_state: KeepaliveState::new(pace), traffic: Traffic::default(), waited: 0 }
        }

        fn tick(&mut self) -> KeepaliveAction {
            self.waited += 1;
            let n_ticks = if self.traffic.sent || self.traffic.asked {
                1
            } else {
                self.keepalive_state.ticks_to_wait()
            };
            if self.waited < n_ticks {
                return KeepaliveAction::Nothing;
            }
            self.waited = 0;
            self.keepalive_state.check(n_ticks, std::mem::take(&mut self.traffic))
        }
    }

    #[test]
    fn a_silent_peer_is_unresponsive_within_its_pace_and_lost_only_at_the_limit() {
        for (pace, sent, expected) in [(1, false, 8), (1, true, 8), (15, false, 120), (15, true, 8)] {
            let mut end = End::new(KeepaliveConfig(pace));
            end.traffic.sent = sent;
            let mut unresponsive_at = None;
            let lost_at = (1..10_000).find(|tick| {
                let due = end.tick();
                unresponsive_at = unresponsive_at.or(end.keepalive_state.is_unresponsive().then_some(*tick));
                matches!(due, KeepaliveAction::Close(_))
            });
            assert_eq!((unresponsive_at, lost_at), (Some(expected), Some(1_800)));
        }
    }

    proptest! {
        #[test]
        fn a_peer_that_runs_is_never_unresponsive(pace in 1..=15u32, steps in prop::collection::vec((0..2usize, 0..40u32), 0..50)) {
            let mut ends = [End::new(KeepaliveConfig(pace)), End::new(KeepaliveConfig(pace))];
            for (sender, n_ticks) in steps {
                ends[sender].traffic.sent = true;
                (ends[1 - sender].traffic.received, ends[1 - sender].traffic.asked) = (true, true);
                // Mostly short pauses, and some of minutes.
                for side in (0..n_ticks * n_ticks / 4).flat_map(|_| [0, 1]) {
                    let due = ends[side].tick();
                    prop_assert!(!ends[side].keepalive_state.is_unresponsive());
                    ends[1 - side].traffic.received |= due == KeepaliveAction::Keepalive;
                }
            }
        }
    }
}
