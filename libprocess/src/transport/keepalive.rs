//! When a link sends keepalives, when its peer counts as unresponsive, and when it is closed.
//!
//! A silent peer may only be stalled or cut off. Its link stays open for [`SILENCE_LIMIT`], so that no message is lost and the
//! peer does not find a closed connection when it continues. Linked processes are only told that it is unresponsive.
//!
//! A message is followed by some frame of the peer within two seconds, so a link that is in use notices a silent peer after four.
//! An idle link has a *pace*, because a keepalive each second on 100,000 links would keep several cores busy. Request and
//! answer of the handshake name the pace that each side wants, and the slower one counts. A node of an earlier version names
//! none, and gets the quickest.

use std::fmt;
use std::time::Duration;

/// The unit of all times here. Ticks are counted, so that a pause of this node is not taken for silence of the peer.
pub(super) const TICK: Duration = Duration::from_millis(500);
/// Ticks without a sent frame before a keepalive is sent, at the quickest pace.
const IDLE_TICKS: u32 = 2;
/// Ticks without a received byte before the peer counts as unresponsive, at the quickest pace.
pub(super) const SILENT_TICKS: u32 = 8;
/// After this much silence a link is closed, to free its resources. Far longer than the timeouts after which processes
/// give up their peers, and about as long as TCP retransmits by default.
pub(crate) const SILENCE_LIMIT: Duration = Duration::from_secs(15 * 60);
/// With each so many links, a node wants the next slower pace.
const LINKS_PER_PACE: usize = 1_000;

/// How many times as long as at the quickest pace an idle link waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pace(u32);

impl Pace {
    const QUICKEST: Pace = Pace(1);
    /// A silent peer is unresponsive after a minute.
    const SLOWEST: Pace = Pace(15);

    /// What a node with `n_links` links wants for another one.
    pub(super) fn wanted(n_links: usize) -> Pace {
        u32::try_from(1 + n_links / LINKS_PER_PACE).map_or(Pace::SLOWEST, Pace).min(Pace::SLOWEST)
    }

    /// The pace of a link for which this node wants `self`. `named` is the peer's header `Libprocess-Pace`.
    pub(super) fn agreed(self, named: Option<&str>) -> Pace {
        let named = named.and_then(|value| value.parse().ok());
        named.map_or(Pace::QUICKEST, |named| Pace(named).clamp(self, Pace::SLOWEST))
    }
}

impl fmt::Display for Pace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// What has happened on a link since it was last checked.
#[derive(Clone, Copy, Default)]
pub(super) struct Traffic {
    /// More than keepalives was sent.
    pub(super) sent: bool,
    /// Any byte has arrived.
    pub(super) received: bool,
    /// More than keepalives has arrived.
    pub(super) asked: bool,
}

/// What a link has to do.
#[derive(Debug, PartialEq)]
pub(super) enum Due {
    Nothing,
    Keepalive,
    /// The peer has been silent for so long.
    End(Duration),
}

/// The counts of ticks at one end of a link.
#[derive(Default)]
pub(super) struct Pulse {
    pace: u32,
    idle: u32,
    silent: u32,
    /// Ticks of silence since a message was sent.
    unanswered: u32,
    /// The peer has sent a message, and waits for a frame.
    owes: bool,
}

impl Pulse {
    pub(super) fn new(pace: Pace) -> Pulse {
        Pulse { pace: pace.0, ..Pulse::default() }
    }

    /// The ticks until the next check, unless a message is sent or received.
    pub(super) fn ticks_to_wait(&self) -> u32 {
        if self.owes || self.unanswered > 0 || self.pace == 1 || self.is_unresponsive() {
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
    pub(super) fn check(&mut self, n_ticks: u32, traffic: Traffic) -> Due {
        if traffic.received {
            self.reset_silence();
        } else {
            self.silent += n_ticks;
            self.unanswered += u32::from(self.unanswered > 0 || traffic.sent);
        }
        if TICK * self.silent >= SILENCE_LIMIT {
            return Due::End(TICK * self.silent);
        }
        self.idle += n_ticks;
        let needs_keepalive =
            !traffic.sent && self.idle >= IDLE_TICKS * if self.owes { 1 } else { self.pace };
        if traffic.sent || needs_keepalive {
            (self.idle, self.owes) = (0, false);
        }
        // What was sent in the same tick may have left before the message came.
        self.owes |= traffic.asked;
        if needs_keepalive { Due::Keepalive } else { Due::Nothing }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_hundred_thousand_links_send_fewer_keepalives_than_ten_thousand_quick_ones() {
        assert_eq!([0, 999, 1_000, usize::MAX].map(|n| Pace::wanted(n).0), [1, 1, 2, 15]);
        let per_second: f64 = (0..100_000).map(|n| 1.0 / f64::from(Pace::wanted(n).0)).sum();
        assert!(per_second < 10_000.0, "{per_second}");
    }

    #[test]
    fn the_slower_pace_counts_if_the_peer_names_one() {
        let named = [None, Some("soon"), Some("0"), Some("3"), Some("4000000000")];
        assert_eq!(named.map(|value| Pace(2).agreed(value).0), [1, 1, 2, 3, 15]);
    }

    /// One end of a link, which waits as a connection does.
    struct End {
        pulse: Pulse,
        traffic: Traffic,
        waited: u32,
    }

    impl End {
        fn new(pace: Pace) -> End {
            End { pulse: Pulse::new(pace), traffic: Traffic::default(), waited: 0 }
        }

        fn tick(&mut self) -> Due {
            self.waited += 1;
            let n_ticks =
                if self.traffic.sent || self.traffic.asked { 1 } else { self.pulse.ticks_to_wait() };
            if self.waited < n_ticks {
                return Due::Nothing;
            }
            self.waited = 0;
            self.pulse.check(n_ticks, std::mem::take(&mut self.traffic))
        }
    }

    #[test]
    fn a_silent_peer_is_unresponsive_within_its_pace_and_lost_only_at_the_limit() {
        for (pace, sent, expected) in [(1, false, 8), (1, true, 8), (15, false, 120), (15, true, 8)] {
            let mut end = End::new(Pace(pace));
            end.traffic.sent = sent;
            let mut unresponsive_at = None;
            let lost_at = (1..10_000).find(|tick| {
                let due = end.tick();
                unresponsive_at = unresponsive_at.or(end.pulse.is_unresponsive().then_some(*tick));
                matches!(due, Due::End(_))
            });
            assert_eq!((unresponsive_at, lost_at), (Some(expected), Some(1_800)));
        }
    }

    proptest! {
        #[test]
        fn a_peer_that_runs_is_never_unresponsive(pace in 1..=15u32, steps in prop::collection::vec((0..2usize, 0..40u32), 0..50)) {
            let mut ends = [End::new(Pace(pace)), End::new(Pace(pace))];
            for (sender, n_ticks) in steps {
                ends[sender].traffic.sent = true;
                (ends[1 - sender].traffic.received, ends[1 - sender].traffic.asked) = (true, true);
                // Mostly short pauses, and some of minutes.
                for side in (0..n_ticks * n_ticks / 4).flat_map(|_| [0, 1]) {
                    let due = ends[side].tick();
                    prop_assert!(!ends[side].pulse.is_unresponsive());
                    ends[1 - side].traffic.received |= due == Due::Keepalive;
                }
            }
        }
    }
}
