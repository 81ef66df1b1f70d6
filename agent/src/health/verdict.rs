//! Decides whether the machine can run tasks, from the results of disk probes and test launches.
//!
//! Does no I/O and reads no clock. The master offers nothing of an agent that has a condition, so no condition rests on
//! the failure of a task: a tenant could cause that with a bad command, user, URI or image.

use std::path::Path;
use std::time::Duration;

use mesos_api::internal::AgentCondition;
use mesos_api::internal::agent_condition::Type;
use mesos_disk_space::{Capacity, DiskSpace};

/// The interval between disk probes.
pub(crate) const TICK: Duration = Duration::from_secs(2);
/// Ticks after which an unfinished probe or ping means a hang. Unlike time, ticks do not pass while the agent is stalled.
const HUNG_TICKS: u32 = 4;
/// Ticks after which an unfinished probe drops pending launches. A disk that is only busy should not cost a launch.
const DROP_LAUNCHES_TICKS: u32 = 2 * HUNG_TICKS;
/// A disk is full below this many available bytes, or below 5 % if that is less.
const BYTES_MIN: u64 = 128 << 20;
/// Like [`BYTES_MIN`], for inodes. A task needs about 25.
const INODES_MIN: u64 = 1000;
/// Consecutive failed launches after which the agent makes a test launch.
const FAILED_LAUNCHES_MAX: u32 = 3;

/// The result of probing the work directory.
#[derive(Debug, Default)]
pub(crate) struct DiskProbe {
    /// One measurement per probed directory. Checkpoints and sandboxes may be on different file systems.
    pub spaces: Vec<DiskSpace>,
    /// Why a test write failed.
    pub error: Option<String>,
}

/// The verdict of a repeated check. It changes only after two consecutive results contradict it.
#[derive(Debug, Default)]
struct Debounced {
    error: Option<String>,
    is_contradicted: bool,
}

impl Debounced {
    fn record(&mut self, error: Option<String>) {
        self.is_contradicted = !self.is_contradicted && error.is_some() != self.error.is_some();
        if !self.is_contradicted {
            self.error = error;
        }
    }
}

/// The state of all health checks.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// The age of the disk probe in progress, in ticks.
    probe_age: Option<u32>,
    is_hung: bool,
    low_bytes: Option<Capacity>,
    low_inodes: Option<Capacity>,
    writes: Debounced,
    n_failed_launches: u32,
    is_testing_launch: bool,
    test_launches: Debounced,
    is_supervisor_hung: bool,
}

impl Health {
    /// Must be called every [`TICK`].
    pub(crate) fn tick(&mut self) {
        if let Some(age) = &mut self.probe_age {
            *age += 1;
            self.is_hung |= *age >= HUNG_TICKS;
        }
    }

    /// Records how many pings in a row, one for each tick, the supervisor has not answered.
    pub(crate) fn supervisor_pinged(&mut self, n_unanswered: u32) {
        self.is_supervisor_hung = n_unanswered >= HUNG_TICKS;
    }

    /// Returns whether to probe the disk now. One probe runs at a time, so a hung disk blocks only one thread.
    pub(crate) fn begin_probe(&mut self) -> bool {
        let is_idle = self.probe_age.is_none();
        self.probe_age.get_or_insert(0);
        is_idle
    }

    pub(crate) fn probe_finished(&mut self, probe: DiskProbe) {
        // A hung disk has recovered once a probe is fast.
        self.is_hung &= self.probe_age.take() != Some(0);
        let spaces = || probe.spaces.iter();
        self.low_bytes =
            spaces().map(|it| it.bytes).find(|it| is_low(*it, BYTES_MIN, self.low_bytes.is_some()));
        self.low_inodes =
            spaces().map(|it| it.inodes).find(|it| is_low(*it, INODES_MIN, self.low_inodes.is_some()));
        let unexplained = probe.error.filter(|_| !self.is_disk_full());
        self.writes.record(unexplained);
    }

    fn is_disk_full(&self) -> bool {
        self.low_bytes.is_some() || self.low_inodes.is_some()
    }

    pub(crate) fn is_disk_hung(&self) -> bool {
        self.is_hung
    }

    /// Returns whether the disk has been hung for so long that pending launches should move to other agents.
    pub(crate) fn should_drop_launches(&self) -> bool {
        self.probe_age.is_some_and(|age| age >= DROP_LAUNCHES_TICKS)
    }

    /// Records that an executor has registered.
    pub(crate) fn launch_succeeded(&mut self) {
        self.n_failed_launches = 0;
    }

    /// Records that an executor has terminated before it received a task, regardless of the cause.
    pub(crate) fn launch_failed(&mut self) {
        self.n_failed_launches = self.n_failed_launches.saturating_add(1);
    }

    /// Returns whether to make a test launch now.
    pub(crate) fn begin_test_launch(&mut self) -> bool {
        let Debounced { error, is_contradicted } = &self.test_launches;
        let is_suspect = self.n_failed_launches >= FAILED_LAUNCHES_MAX || error.is_some() || *is_contradicted;
        // A full disk already explains the failures.
        is_suspect && !self.is_disk_full() && !std::mem::replace(&mut self.is_testing_launch, true)
    }

    pub(crate) fn test_launch_finished(&mut self, error: Option<String>) {
        (self.is_testing_launch, self.n_failed_launches) = (false, 0);
        self.test_launches.record(error);
    }

    /// Returns the current faults. The agent is healthy if there are none.
    pub(crate) fn conditions(&self) -> Vec<AgentCondition> {
        let bytes =
            |it: Capacity| format!("its disk is full ({} of {} MB free)", it.available >> 20, it.total >> 20);
        let inodes =
            |it: Capacity| format!("its disk is out of inodes ({} of {} free)", it.available, it.total);
        let hung = || format!("its disk is hung (a write takes over {} s)", (TICK * HUNG_TICKS).as_secs());
        let unwritable = |error| format!("its disk is not writable: {error}");
        let launches = |error| format!("its launches fail: {error}");
        let silent = || "its supervisor, `mesos containerizer supervisor`, is stopped or hung".to_owned();
        let no_launches =
            self.is_supervisor_hung.then(silent).or(self.test_launches.error.as_ref().map(launches));
        let all = [
            (Type::DiskHung, self.is_hung.then(hung)),
            (Type::DiskSpace, self.low_bytes.map(bytes)),
            (Type::DiskInodes, self.low_inodes.map(inodes)),
            (Type::DiskUnwritable, self.writes.error.as_ref().map(unwritable)),
            (Type::LaunchesFailing, no_launches),
        ];
        all.into_iter()
            .filter_map(|(kind, message)| {
                Some(AgentCondition { r#type: Some(kind.into()), message: message? })
            })
            .collect()
    }
}

/// Describes what the data disk at `root` lacks, or returns `None` if it is not full.
pub(crate) fn shortage(root: &Path, space: DiskSpace) -> Option<AgentCondition> {
    let (kind, available, total, unit) = if is_low(space.bytes, BYTES_MIN, false) {
        (Type::DiskSpace, space.bytes.available >> 20, space.bytes.total >> 20, "MB")
    } else if is_low(space.inodes, INODES_MIN, false) {
        (Type::DiskInodes, space.inodes.available, space.inodes.total, "inodes")
    } else {
        return None;
    };
    let message = format!("{} has {available} of {total} {unit} free", root.display());
    Some(AgentCondition { r#type: Some(kind.into()), message })
}

/// Does not name the volumes, because all teams see the message.
pub(crate) fn missing_volumes(n: usize) -> Option<AgentCondition> {
    let message = format!("persistent volumes whose directory is gone: {n}; the agent's log names them");
    (n > 0).then(|| AgentCondition { r#type: Some(Type::VolumeMissing.into()), message })
}

/// Returns whether too little is available. A disk that `was_low` needs half as much again, so that it does not flap.
/// That is at most 7.5 %, less than the garbage collector frees by default.
fn is_low(capacity: Capacity, min: u64, was_low: bool) -> bool {
    let min = min.min(capacity.total / 20);
    capacity.available < if was_low { min + min / 2 } else { min }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEALTHY: [Type; 0] = [];

    fn types(health: &Health) -> Vec<Type> {
        health.conditions().iter().map(AgentCondition::r#type).collect()
    }

    fn probe(health: &mut Health, result: DiskProbe) -> Vec<Type> {
        assert!(health.begin_probe());
        health.probe_finished(result);
        types(health)
    }

    /// Each pair is the available and the total amount.
    fn disk(mb: (u64, u64), inodes: (u64, u64)) -> DiskProbe {
        let bytes = Capacity { available: mb.0 << 20, total: mb.1 << 20 };
        let inodes = Capacity { available: inodes.0, total: inodes.1 };
        DiskProbe { spaces: vec![DiskSpace { bytes, inodes }], error: None }
    }

    #[test]
    fn neither_a_large_disk_at_99_percent_nor_a_small_empty_disk_is_full() {
        for result in
            [disk((5000, 500_000), (10_000, 1_000_000)), disk((4, 4), (90, 100)), disk((0, 0), (0, 0))]
        {
            assert_eq!(probe(&mut Health::default(), result), HEALTHY);
        }
    }

    #[test]
    fn a_full_disk_recovers_only_well_above_the_threshold() {
        let health = &mut Health::default();
        assert_eq!(probe(health, disk((150, 9000), (60, 1000))), HEALTHY);
        assert_eq!(probe(health, disk((100, 9000), (60, 1000))), [Type::DiskSpace]);
        assert_eq!(probe(health, disk((150, 9000), (40, 1000))), [Type::DiskSpace, Type::DiskInodes]);
        assert_eq!(probe(health, disk((200, 9000), (60, 1000))), [Type::DiskInodes]);
        assert_eq!(probe(health, disk((200, 9000), (80, 1000))), HEALTHY);
    }

    #[test]
    fn a_single_write_does_not_change_the_verdict() {
        let health = &mut Health::default();
        let unwritable = [true, false, true, true, false, true, false, false].map(|fails| {
            let result = DiskProbe { error: fails.then(|| "EIO".to_owned()), ..DiskProbe::default() };
            probe(health, result) == [Type::DiskUnwritable]
        });
        assert_eq!(unwritable, [false, false, false, true, true, true, true, false]);
    }

    #[test]
    fn a_disk_is_hung_until_a_probe_is_fast_again() {
        let health = &mut Health::default();
        assert!(health.begin_probe());
        for _ in 0..HUNG_TICKS {
            assert_eq!(types(health), HEALTHY);
            health.tick();
            assert!(!health.begin_probe());
        }
        assert_eq!(types(health), [Type::DiskHung]);
        health.probe_finished(DiskProbe::default());
        assert_eq!(types(health), [Type::DiskHung]);
        assert_eq!(probe(health, DiskProbe::default()), HEALTHY);
    }

    #[test]
    fn failed_launches_count_only_if_test_launches_fail_too() {
        let health = &mut Health::default();
        let test = |health: &mut Health, error: Option<&str>| {
            assert!(health.begin_test_launch());
            assert!(!health.begin_test_launch(), "one at a time");
            health.test_launch_finished(error.map(str::to_owned));
            types(health)
        };
        (0..100).for_each(|_| health.launch_failed());
        assert_eq!(test(health, None), HEALTHY);
        assert!(!health.begin_test_launch());

        (0..FAILED_LAUNCHES_MAX).for_each(|_| health.launch_failed());
        assert_eq!(test(health, Some("EAGAIN")), HEALTHY);
        assert_eq!(test(health, Some("EAGAIN")), [Type::LaunchesFailing]);
        assert_eq!(test(health, None), [Type::LaunchesFailing]);
        assert_eq!(test(health, None), HEALTHY);
        assert!(!health.begin_test_launch());
    }
}
