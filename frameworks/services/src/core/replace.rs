//! The replacement rule: decides how many instances to stop and launch next.

use crate::spec::Capacity;

/// Instance counts of a service. An instance is old if it needs replacement: it is outdated, or must leave its agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Old and healthy.
    pub(crate) old: usize,
    /// Old and unhealthy.
    pub(crate) old_unhealthy: usize,
    /// Old, with unknown health.
    pub(crate) old_unknown: usize,
    /// Starting with the last healthy version, in the place of an old instance that died.
    pub(crate) restoring: usize,
    /// Up to date, ready and stable.
    pub(crate) new: usize,
    /// The part of `new` that is on absent agents, and may be dead.
    pub(crate) new_absent: usize,
    /// Up to date, but not ready or not yet stable.
    pub(crate) new_waiting: usize,
    /// Withdrawn or being killed.
    pub(crate) killing: usize,
}

/// The next upgrade step. All zero while earlier kills or launches are pending, or when the upgrade is
/// complete.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct UpgradeStep {
    pub(crate) kill_old: usize,
    pub(crate) kill_old_unhealthy: usize,
    pub(crate) launch: usize,
}

impl Counts {
    pub(crate) fn all(self) -> usize {
        self.old
            + self.old_unhealthy
            + self.old_unknown
            + self.new
            + self.new_waiting
            + self.restoring
            + self.killing
    }

    /// Returns whether `wanted` up-to-date instances are ready and no other instance exists.
    pub(crate) fn are_done(self, wanted: usize) -> bool {
        self.new >= wanted && self.all() == self.new
    }
}

/// The bounds of a replacement, in instances.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) wanted: usize,
    /// The healthy instances that every stop must leave.
    pub(crate) keep: usize,
    /// The maximum number of instances.
    pub(crate) most: usize,
    /// The maximum number of concurrent replacements.
    pub(crate) parallelism: usize,
    pub(crate) has_volumes: bool,
}

impl Limits {
    /// A `parallelism` of 0 is no limit.
    pub(crate) fn new(wanted: usize, strategy: Capacity, parallelism: usize, has_volumes: bool) -> Limits {
        let parallelism = if parallelism == 0 { usize::MAX } else { parallelism };
        let part = |of: f64| wanted as f64 * of;
        // Without the epsilon, floating-point error could round an exact product up to the next integer.
        let keep = (part(strategy.min_available) - 1e-9).ceil().max(0.0) as usize;
        let most = wanted + (part(strategy.max_surge) + 1e-9).floor().max(0.0) as usize;
        Limits { wanted, keep: keep.max(wanted.saturating_sub(parallelism)), most, parallelism, has_volumes }
    }

    /// The capacity that the old version may restore. It leaves a place for the new version.
    pub(crate) fn restorable(self) -> usize {
        self.keep.min(self.wanted.saturating_sub(usize::from(self.has_volumes)))
    }

    /// The number of instances that may start, including the extra instance that [`next`] allows.
    pub(crate) fn room(self, counts: Counts) -> usize {
        self.most.max(self.keep + 1).saturating_sub(counts.all())
    }
}

/// Returns the next step toward `wanted` up-to-date instances. With persistent volumes there are never more instances
/// than volumes.
pub(crate) fn next(limits: Limits, counts: Counts) -> UpgradeStep {
    let Limits { wanted, keep, most, parallelism, has_volumes } = limits;
    let spare = (counts.old + counts.new - counts.new_absent).saturating_sub(keep);
    let kill_old = counts.old.min(spare);
    let missing = wanted.saturating_sub(counts.new + counts.new_waiting);
    // Filling a gap replaces nothing, so `parallelism` does not apply to it.
    let allowed = parallelism.saturating_sub(counts.new_waiting).max(wanted.saturating_sub(counts.all()));
    // Instances that are being killed count until they have terminated.
    let launch = missing.min(allowed).min(most.saturating_sub(counts.all()));
    let next = UpgradeStep { kill_old, kill_old_unhealthy: counts.old_unhealthy, launch };
    let is_stuck = next == UpgradeStep::default()
        && counts.killing + counts.new_waiting + counts.old_unknown + counts.new_absent == 0
        && missing > 0;
    match is_stuck {
        // The strategy allows neither a kill nor a launch, so exceed one of its limits by one instance to
        // make progress.
        true if has_volumes => {
            // An instance that is being restored is already missing from the capacity.
            UpgradeStep { kill_old: usize::from(counts.old > 0 && counts.restoring == 0), ..next }
        }
        true => UpgradeStep { launch: limits.room(counts).min(1), ..next },
        false => next,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn strategy(min_available: f64, max_surge: f64) -> Capacity {
        Capacity { min_available, max_surge }
    }

    fn next(wanted: usize, counts: Counts, strategy: Capacity, has_volumes: bool) -> UpgradeStep {
        super::next(Limits::new(wanted, strategy, 0, has_volumes), counts)
    }

    #[test]
    fn parallelism_limits_launches_and_stops() {
        let counts = Counts { old: 5, ..Counts::default() };
        let step = |minimum, over| super::next(Limits::new(5, strategy(minimum, over), 2, false), counts);
        assert_eq!(step(1.0, 1.0), UpgradeStep { launch: 2, ..UpgradeStep::default() });
        assert_eq!(step(0.0, 0.0), UpgradeStep { kill_old: 2, ..UpgradeStep::default() });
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
        assert_eq!(
            next(2, counts, strategy(1.0, 0.0), false),
            UpgradeStep { kill_old: 2, ..UpgradeStep::default() }
        );
    }

    #[test]
    fn an_instance_with_volumes_stops_before_its_replacement_starts() {
        let counts = Counts { old: 3, ..Counts::default() };
        assert_eq!(
            next(3, counts, strategy(1.0, 0.0), true),
            UpgradeStep { kill_old: 1, ..UpgradeStep::default() }
        );
    }

    #[test]
    fn a_restored_instance_with_volumes_causes_no_extra_launch_or_stop() {
        for old in [0, 1, 2] {
            let counts = Counts { old, new: 1, restoring: 1, ..Counts::default() };
            assert_eq!(next(old + 2, counts, strategy(1.0, 0.0), true), UpgradeStep::default());
        }
    }

    /// An event between two steps.
    #[derive(Debug, Clone, Copy)]
    enum Event {
        /// One killed instance terminates.
        Terminates,
        /// A new instance becomes healthy.
        BecomesHealthy,
        DiesOld,
        DiesNew,
        DiesWaiting,
        /// An instance becomes unhealthy, or recovers.
        OldBecomesUnhealthy,
        Recovers,
        NewBecomesUnhealthy,
        /// The scheduler restarts and no longer knows the old instances' health.
        SchedulerRestarts,
        HealthReported,
    }

    fn event() -> impl Strategy<Value = Event> {
        use Event::*;
        proptest::sample::select(vec![
            Terminates,
            Terminates,
            BecomesHealthy,
            BecomesHealthy,
            DiesOld,
            DiesNew,
            DiesWaiting,
            OldBecomesUnhealthy,
            Recovers,
            NewBecomesUnhealthy,
            SchedulerRestarts,
            HealthReported,
        ])
    }

    fn apply(counts: &mut Counts, event: Event) {
        let Counts { old, old_unhealthy, old_unknown, new, new_waiting, killing, .. } = counts;
        let pass = |from: &mut usize, to: Option<&mut usize>| {
            if *from > 0 {
                *from -= 1;
                to.into_iter().for_each(|to| *to += 1);
            }
        };
        match event {
            Event::Terminates => pass(killing, None),
            Event::BecomesHealthy => pass(new_waiting, Some(new)),
            Event::DiesOld => pass(old, None),
            Event::DiesNew => pass(new, None),
            Event::DiesWaiting => pass(new_waiting, None),
            Event::OldBecomesUnhealthy => pass(old, Some(old_unhealthy)),
            Event::Recovers => pass(old_unhealthy, Some(old)),
            Event::NewBecomesUnhealthy => pass(new, Some(new_waiting)),
            Event::SchedulerRestarts => *old_unknown += std::mem::take(old),
            Event::HealthReported => *old += std::mem::take(old_unknown),
        }
    }

    proptest! {
        /// Under any sequence of events, no step leaves too few healthy instances or too many in total. Once
        /// the failures stop, every upgrade completes.
        #[test]
        fn a_rolling_upgrade_always_completes_within_its_limits(
            wanted in 0usize..12,
            old in 0usize..12,
            minimum in 0.0..=1.0f64,
            over in 0.0..=1.0f64,
            has_volumes: bool,
            events in proptest::collection::vec(event(), 0..60),
        ) {
            let strategy = strategy(minimum, if has_volumes { 0.0 } else { over });
            let keep = (wanted as f64 * minimum - 1e-9).ceil() as usize;
            let most = wanted + (wanted as f64 * strategy.max_surge + 1e-9).floor() as usize;
            let mut counts = Counts { old, ..Counts::default() };
            let mut events = events.into_iter();
            let mut n_quiet = 0;
            while !counts.are_done(wanted) {
                let before = counts;
                let step = next(wanted, counts, strategy, has_volumes);
                prop_assert!(step.kill_old <= counts.old && step.kill_old_unhealthy <= counts.old_unhealthy);
                counts.old -= step.kill_old;
                counts.old_unhealthy -= step.kill_old_unhealthy;
                counts.killing += step.kill_old + step.kill_old_unhealthy;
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
                    Some(event) => apply(&mut counts, event),
                    None => {
                        n_quiet += 1;
                        prop_assert!(n_quiet < 100, "it does not end: {counts:?}");
                        [Event::HealthReported, Event::Terminates, Event::BecomesHealthy].into_iter().for_each(|it| apply(&mut counts, it));
                    }
                }
            }
        }
    }
}
