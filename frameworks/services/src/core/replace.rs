//! How instances of a new definition take the place of the old ones: what to kill and to launch next.

use crate::services::definition::UpgradeStrategy;

/// The instances of an app. Those that are being killed count as `leaving` only.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Of the old definition, healthy.
    pub(crate) old: usize,
    /// Of the old definition, not healthy.
    pub(crate) old_unhealthy: usize,
    /// Of the old definition, and nobody knows yet whether they are healthy.
    pub(crate) old_unknown: usize,
    /// Of the new definition, healthy and ready.
    pub(crate) new: usize,
    /// Of the new definition, not healthy or ready yet.
    pub(crate) new_waiting: usize,
    pub(crate) leaving: usize,
}

/// What to do next. Nothing, if something that was begun is not finished, or if all is done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Next {
    pub(crate) kill_old: usize,
    pub(crate) kill_old_unhealthy: usize,
    pub(crate) launch: usize,
}

impl Counts {
    fn all(self) -> usize {
        self.old + self.old_unhealthy + self.old_unknown + self.new + self.new_waiting + self.leaving
    }

    /// Whether `wanted` new instances run, and no old one.
    pub(crate) fn are_done(self, wanted: usize) -> bool {
        self.new >= wanted && self.all() == self.new
    }
}

/// The next step towards `wanted` instances of the new definition. A part of them stays healthy all the time, and a part may
/// exist beyond them. With persistent volumes there are never more instances than volumes.
pub(crate) fn next(wanted: usize, counts: Counts, strategy: UpgradeStrategy, has_volumes: bool) -> Next {
    let part = |of: f64| wanted as f64 * of;
    // Without the small number, 10 × 0.7 would be more than 7.
    let keep = (part(strategy.minimum_health_capacity) - 1e-9).ceil().max(0.0) as usize;
    let most = wanted + (part(strategy.maximum_over_capacity) + 1e-9).floor().max(0.0) as usize;
    let spare = (counts.old + counts.new).saturating_sub(keep);
    let kill_old = counts.old.min(spare);
    let missing = wanted.saturating_sub(counts.new + counts.new_waiting);
    // What is killed counts until it is gone.
    let launch = missing.min(most.saturating_sub(counts.all()));
    let next = Next { kill_old, kill_old_unhealthy: counts.old_unhealthy, launch };
    let is_stuck = next == Next::default()
        && counts.leaving + counts.new_waiting + counts.old_unknown == 0
        && missing > 0;
    match is_stuck {
        // Neither is allowed, so one more instance than allowed makes room for the next step, or one less.
        true if has_volumes && counts.old > 0 => Next { kill_old: 1, ..next },
        true => Next { launch: 1, ..next },
        false => next,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn strategy(minimum_health_capacity: f64, maximum_over_capacity: f64) -> UpgradeStrategy {
        UpgradeStrategy { minimum_health_capacity, maximum_over_capacity }
    }

    fn first(n: usize, minimum: f64, over: f64) -> (usize, usize) {
        let next = next(n, Counts { old: n, ..Counts::default() }, strategy(minimum, over), false);
        (next.kill_old, next.launch)
    }

    #[test]
    fn the_first_step_follows_the_strategy() {
        assert_eq!(first(4, 0.0, 0.0), (4, 0));
        assert_eq!(first(4, 1.0, 1.0), (0, 4));
        assert_eq!(first(5, 0.5, 0.0), (2, 0));
        assert_eq!(first(5, 0.8, 0.0), (1, 0));
        assert_eq!(first(5, 0.9, 0.0), (0, 1), "one extra, or it would never begin");
        assert_eq!(first(10, 0.7, 0.0), (3, 0));
    }

    #[test]
    fn fewer_instances_than_before_need_no_extra_one() {
        let counts = Counts { old: 4, ..Counts::default() };
        assert_eq!(next(2, counts, strategy(1.0, 0.0), false), Next { kill_old: 2, ..Next::default() });
    }

    #[test]
    fn an_instance_with_volumes_ends_before_the_next_one_starts() {
        let counts = Counts { old: 3, ..Counts::default() };
        assert_eq!(next(3, counts, strategy(1.0, 0.0), true), Next { kill_old: 1, ..Next::default() });
    }

    /// What happens between two steps.
    #[derive(Debug, Clone, Copy)]
    enum Event {
        /// What was told to end ends, one after the other.
        Ends,
        /// A new instance becomes healthy.
        Heals,
        DiesOld,
        DiesNew,
        DiesWaiting,
        /// An instance stops to be healthy, or is healthy again.
        Sickens,
        Recovers,
        SickensNew,
        /// The scheduler has started again, and does not know the old ones.
        Forgets,
        Learns,
    }

    fn event() -> impl Strategy<Value = Event> {
        use Event::*;
        proptest::sample::select(vec![
            Ends,
            Ends,
            Heals,
            Heals,
            DiesOld,
            DiesNew,
            DiesWaiting,
            Sickens,
            Recovers,
            SickensNew,
            Forgets,
            Learns,
        ])
    }

    fn happen(counts: &mut Counts, event: Event) {
        let Counts { old, old_unhealthy, old_unknown, new, new_waiting, leaving } = counts;
        let pass = |from: &mut usize, to: Option<&mut usize>| {
            if *from > 0 {
                *from -= 1;
                to.into_iter().for_each(|to| *to += 1);
            }
        };
        match event {
            Event::Ends => pass(leaving, None),
            Event::Heals => pass(new_waiting, Some(new)),
            Event::DiesOld => pass(old, None),
            Event::DiesNew => pass(new, None),
            Event::DiesWaiting => pass(new_waiting, None),
            Event::Sickens => pass(old, Some(old_unhealthy)),
            Event::Recovers => pass(old_unhealthy, Some(old)),
            Event::SickensNew => pass(new, Some(new_waiting)),
            Event::Forgets => *old_unknown += std::mem::take(old),
            Event::Learns => *old += std::mem::take(old_unknown),
        }
    }

    proptest! {
        /// Whatever happens meanwhile: no step leaves too few healthy instances, or makes too many in all. When nothing
        /// happens any more but what was begun, every replacement ends.
        #[test]
        fn a_replacement_always_ends_within_its_limits(
            wanted in 0usize..12,
            old in 0usize..12,
            minimum in 0.0..=1.0f64,
            over in 0.0..=1.0f64,
            has_volumes: bool,
            events in proptest::collection::vec(event(), 0..60),
        ) {
            let strategy = strategy(minimum, if has_volumes { 0.0 } else { over });
            let keep = (wanted as f64 * minimum - 1e-9).ceil() as usize;
            let most = wanted + (wanted as f64 * strategy.maximum_over_capacity + 1e-9).floor() as usize;
            let mut counts = Counts { old, ..Counts::default() };
            let mut events = events.into_iter();
            let mut n_quiet = 0;
            while !counts.are_done(wanted) {
                let before = counts;
                let step = next(wanted, counts, strategy, has_volumes);
                prop_assert!(step.kill_old <= counts.old && step.kill_old_unhealthy <= counts.old_unhealthy);
                counts.old -= step.kill_old;
                counts.old_unhealthy -= step.kill_old_unhealthy;
                counts.leaving += step.kill_old + step.kill_old_unhealthy;
                counts.new_waiting += step.launch;
                if step.kill_old > 0 {
                    let fewer = usize::from(keep == most && has_volumes);
                    prop_assert!(counts.old + counts.new + fewer >= keep, "{before:?} {step:?}");
                }
                if step.launch > 0 {
                    let more = usize::from(keep == most && !has_volumes);
                    prop_assert!(before.all() + step.launch <= most + more, "{before:?} {step:?}");
                }
                match events.next() {
                    Some(event) => happen(&mut counts, event),
                    None => {
                        n_quiet += 1;
                        prop_assert!(n_quiet < 100, "it does not end: {counts:?}");
                        [Event::Learns, Event::Ends, Event::Heals].into_iter().for_each(|it| happen(&mut counts, it));
                    }
                }
            }
        }
    }
}
