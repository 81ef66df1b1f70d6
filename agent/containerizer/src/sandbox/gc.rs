//! Removes directories that are no longer needed: after `--gc_delay`, or earlier if the disk runs out of bytes or
//! inodes, or more than `--gc_max_directories` are waiting.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use libprocess::{Context, Deferred, Future, Process, Promise, Time, Timer};
use mesos_api::expiry::Expiry;
use mesos_checkpoint::Disk;

use super::leases;
use crate::host::user_namespace::is_rootless;

/// The maximum number of concurrent removals. Thousands may be due at once and would exhaust the blocking
/// thread pool, which launches also need. With a limit of one, a hung mount would block all other removals.
const CONCURRENT_REMOVALS_MAX: usize = 4;

/// Returns how long to keep a directory at the disk `usage` (0 to 1): the full delay on an empty disk,
/// falling linearly to zero when only the headroom is free.
fn max_age(delay: Duration, headroom: f64, usage: f64) -> Duration {
    delay.mul_f64((1.0 - headroom - usage).clamp(0.0, 1.0))
}

/// The scheduled removals with their deadlines, and the removals in progress.
#[derive(Debug)]
struct Schedule {
    /// Beyond this many entries, the earliest are due immediately.
    capacity: usize,
    /// A hash map, because these paths are long and slow to compare.
    due: HashMap<Arc<Path>, Time>,
    /// The same entries, sorted by time.
    order: BTreeSet<(Time, Arc<Path>)>,
    removing: BTreeSet<PathBuf>,
}

impl Schedule {
    fn new(capacity: usize) -> Schedule {
        Schedule { capacity, due: HashMap::new(), order: BTreeSet::new(), removing: BTreeSet::new() }
    }

    fn add(&mut self, path: Arc<Path>, due: Time) {
        self.forget(&path);
        self.order.insert((due, path.clone()));
        self.due.insert(path, due);
    }

    fn forget(&mut self, path: &Path) {
        if let Some((path, due)) = self.due.remove_entry(path) {
            self.order.remove(&(due, path));
        }
    }

    /// Returns the earliest deadline after `now`.
    fn next_after(&self, now: Time) -> Option<Time> {
        self.order.iter().map(|(due, _)| *due).find(|due| *due > now)
    }

    /// Cancels scheduled removals. Returns the paths whose removal is already in progress.
    fn cancel(&mut self, paths: &[PathBuf]) -> Vec<PathBuf> {
        for path in paths {
            self.forget(path);
        }
        paths.iter().filter(|path| self.removing.contains(*path)).cloned().collect()
    }

    /// Takes the first path that is due by `until` and is neither an ancestor nor a descendant of a path
    /// being removed.
    fn take_due(&mut self, until: Time) -> Option<PathBuf> {
        if self.removing.len() >= CONCURRENT_REMOVALS_MAX {
            return None;
        }
        let is_apart =
            |path: &Path| self.removing.iter().all(|it| !it.starts_with(path) && !path.starts_with(it));
        let excess = self.order.len().saturating_sub(self.capacity);
        let due = self.order.iter().enumerate().take_while(|(n, (due, _))| *n < excess || *due <= until);
        let path = due.map(|(_, (_, path))| &**path).find(|path| is_apart(path))?.to_owned();
        self.take(&path);
        Some(path)
    }

    fn take(&mut self, path: &Path) {
        self.forget(path);
        self.removing.insert(path.to_owned());
    }
}

/// The gauge for the maximum age of a directory at the current disk usage.
const MAX_AGE: &str = "slave/executor_directory_max_allowed_age_secs";

/// The garbage collector of one agent.
pub struct GarbageCollector {
    disk: Arc<dyn Disk>,
    /// The `mesos` binary, if the agent is rootless.
    reclaimer: Option<PathBuf>,
    delay: Duration,
    headroom: f64,
    watch_interval: Duration,
    /// Called with each removed path.
    removed: Deferred<PathBuf>,
    schedule: Schedule,
    /// Removals due by this time start early because of disk pressure.
    early_until: Time,
    /// The deadline and timer of the next removal.
    timer: Option<(Time, Timer)>,
    /// Directories that are needed again but are still being removed, each set with a promise to resolve
    /// afterwards.
    waiting: Vec<(BTreeSet<PathBuf>, Promise<()>)>,
}

impl GarbageCollector {
    /// Creates a collector that deletes scheduled directories after `delay`, and calls `removed` for each.
    ///
    /// Every `watch_interval` it lowers the maximum age to `delay * (1 - headroom - disk usage)`, where `headroom` and
    /// the usage are fractions from 0 to 1. If more than `capacity` directories are scheduled, it deletes the oldest.
    pub fn new(
        disk: Arc<dyn Disk>,
        delay: Duration,
        headroom: f64,
        watch_interval: Duration,
        capacity: usize,
        removed: Deferred<PathBuf>,
    ) -> GarbageCollector {
        GarbageCollector {
            disk,
            reclaimer: None,
            delay,
            headroom,
            watch_interval,
            removed,
            schedule: Schedule::new(capacity),
            early_until: Time::default(),
            timer: None,
            waiting: Vec::new(),
        }
    }

    /// Lets a rootless agent also remove the files of its containers' other users. `launcher` is the `mesos` binary.
    pub fn with_launcher(self, launcher: &Path) -> GarbageCollector {
        GarbageCollector { reclaimer: is_rootless().then(|| launcher.to_owned()), ..self }
    }

    /// Schedules the removal of directories after the delay.
    pub fn schedule(&mut self, paths: Vec<impl Into<Arc<Path>>>, ctx: &mut Context<Self>) {
        self.schedule_since(paths.into_iter().map(|path| (path, None)).collect(), ctx);
    }

    /// Schedules removals with the delay counted from the given wall-clock time, or from now for `None`. See
    /// [`mesos_api::expiry`].
    pub fn schedule_since(
        &mut self,
        paths: Vec<(impl Into<Arc<Path>>, Option<Time>)>,
        ctx: &mut Context<Self>,
    ) {
        let (now, wall_time) = (ctx.now(), ctx.wall_time());
        for (path, since) in paths {
            let expiry = Expiry::after(since.unwrap_or(wall_time), self.delay);
            self.schedule.add(path.into(), now + expiry.countdown(wall_time));
        }
        self.remove_due(ctx);
    }

    /// Removes directories immediately, ignoring the concurrency limit.
    pub fn remove_now(&mut self, paths: Vec<PathBuf>, ctx: &mut Context<Self>) {
        for path in paths {
            self.schedule.take(&path);
            self.remove(path, ctx);
        }
    }

    /// Starts the removals that are due. The rest start when a removal finishes or the timer fires.
    fn remove_due(&mut self, ctx: &mut Context<Self>) {
        let until = ctx.now().max(self.early_until);
        while let Some(path) = self.schedule.take_due(until) {
            self.remove(path, ctx);
        }
        if self.schedule.removing.len() < CONCURRENT_REMOVALS_MAX
            && let Some(next) = self.schedule.next_after(until)
        {
            self.set_timer(next, ctx);
        }
    }

    fn set_timer(&mut self, next: Time, ctx: &mut Context<Self>) {
        if self.timer.as_ref().is_some_and(|(set_for, _)| *set_for <= next) {
            return;
        }
        let timer = ctx.delay(next.saturating_since(ctx.now()), |collector, ctx| {
            collector.timer = None;
            collector.remove_due(ctx);
        });
        if let Some((_, earlier)) = self.timer.replace((next, timer)) {
            earlier.cancel();
        }
    }

    /// Cancels the removal of directories. The future resolves when none of them is being removed.
    pub fn unschedule(&mut self, paths: &[PathBuf]) -> Future<()> {
        let removing: BTreeSet<PathBuf> = self.schedule.cancel(paths).into_iter().collect();
        if removing.is_empty() {
            return Future::ready(());
        }
        let (promise, over) = Promise::new();
        self.waiting.push((removing, promise));
        over
    }

    fn remove(&mut self, path: PathBuf, ctx: &mut Context<Self>) {
        let (disk, target) = (self.disk.clone(), path.clone());
        let reclaimer = self.reclaimer.clone();
        let removed = ctx.try_blocking(move || match (disk.remove(&target), reclaimer) {
            (Err(error), Some(launcher)) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                leases::reclaim(&launcher, std::slice::from_ref(&target)).and_then(|()| disk.remove(&target))
            }
            (result, _) => result,
        });
        ctx.then(removed, move |collector, removed, ctx| {
            if let Ok(Err(error)) = &removed {
                tracing::warn!(path = %path.display(), %error, "could not remove a directory");
            }
            let kind = if matches!(removed, Ok(Ok(()))) { "succeeded" } else { "failed" };
            ctx.metrics().counter(&format!("gc/path_removals_{kind}")).inc();
            collector.was_removed(&path);
            collector.remove_due(ctx);
        });
    }

    fn was_removed(&mut self, path: &Path) {
        self.schedule.removing.remove(path);
        self.removed.call(path.to_owned());
        for (removing, promise) in std::mem::take(&mut self.waiting) {
            let mut removing = removing;
            removing.remove(path);
            if removing.is_empty() {
                promise.set(());
            } else {
                self.waiting.push((removing, promise));
            }
        }
    }

    /// Removes the directories that are too old for the disk `usage`, a fraction from 0 to 1.
    pub fn prune(&mut self, usage: f64, ctx: &mut Context<Self>) {
        let age = max_age(self.delay, self.headroom, usage);
        ctx.metrics().gauge(MAX_AGE).set(age.as_secs_f64());
        self.early_until = ctx.now() + self.delay.saturating_sub(age);
        self.remove_due(ctx);
    }

    /// Returns whether a removal is in progress.
    pub fn is_removing(&self) -> bool {
        !self.schedule.removing.is_empty()
    }

    fn watch(&mut self, ctx: &mut Context<Self>) {
        ctx.delay(self.watch_interval, |collector, ctx| {
            let disk = collector.disk.clone();
            let usage = ctx.try_blocking(move || disk.usage());
            ctx.then(usage, |collector, usage, ctx| {
                if let Ok(Some(usage)) = usage {
                    collector.prune(usage, ctx);
                }
                collector.watch(ctx);
            });
        });
    }
}

impl Process for GarbageCollector {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.metrics().gauge(MAX_AGE).set(self.delay.as_secs_f64());
        for outcome in ["succeeded", "failed"] {
            ctx.metrics().counter(&format!("gc/path_removals_{outcome}"));
        }
        ctx.pull_gauge("gc/path_removals_pending", |collector: &Self| collector.schedule.due.len() as f64);
        self.watch(ctx);
    }
}

#[cfg(test)]
mod tests {
    use mesos_checkpoint::FileSystem;
    use mesos_testkit::eventually_is;

    use super::*;

    const DAY: Duration = Duration::from_hours(24);

    #[test]
    fn directories_are_removed_earlier_on_a_fuller_disk() {
        assert_eq!(max_age(7 * DAY, 0.1, 0.5).as_secs(), (7 * DAY).mul_f64(0.4).as_secs());
        assert_eq!(max_age(7 * DAY, 0.1, 0.95), Duration::ZERO);
        assert_eq!(max_age(7 * DAY, 0.0, 0.0), 7 * DAY);
    }

    #[test]
    fn a_removal_can_be_cancelled_before_it_begins() {
        let mut schedule = Schedule::new(100);
        let at = Time::from_secs_f64;
        for (path, due) in [("/a", 1.0), ("/b", 1.0), ("/c", 2.0)] {
            schedule.add(Path::new(path).into(), at(due));
        }
        assert!(schedule.cancel(&["/a".into()]).is_empty());
        assert_eq!(schedule.take_due(at(1.0)), Some("/b".into()));
        assert_eq!(
            schedule.cancel(&["/b".into(), "/c".into()]),
            [PathBuf::from("/b")],
            "it is being removed already"
        );
        assert_eq!(schedule.next_after(at(0.0)), None);
    }

    #[test]
    fn few_removals_run_at_once_and_none_within_another() {
        let mut schedule = Schedule::new(100);
        let at = Time::from_secs_f64;
        for path in ["/a", "/a/b", "/c", "/d", "/e", "/f"] {
            schedule.add(Path::new(path).into(), at(1.0));
        }
        let taken: Vec<_> = std::iter::from_fn(|| schedule.take_due(at(1.0))).collect();
        assert_eq!(taken, ["/a", "/c", "/d", "/e"].map(PathBuf::from));
        schedule.removing.clear();
        assert_eq!(schedule.take_due(at(1.0)), Some("/a/b".into()));
    }

    #[test]
    fn the_oldest_directories_beyond_the_capacity_are_due_immediately() {
        let mut schedule = Schedule::new(2);
        let at = Time::from_secs_f64;
        for (path, due) in [("/a", 9.0), ("/b", 6.0), ("/c", 8.0), ("/d", 7.0)] {
            schedule.add(Path::new(path).into(), at(due));
        }
        let taken: Vec<_> = std::iter::from_fn(|| schedule.take_due(at(1.0))).collect();
        assert_eq!(taken, ["/b", "/d"].map(PathBuf::from));
    }

    #[test]
    fn scheduling_a_path_again_replaces_its_time() {
        let mut schedule = Schedule::new(100);
        let at = Time::from_secs_f64;
        schedule.add(Path::new("/a").into(), at(1.0));
        schedule.add(Path::new("/a").into(), at(5.0));
        assert_eq!(schedule.next_after(at(0.0)), Some(at(5.0)));
        assert_eq!(schedule.take_due(at(4.0)), None);
        assert_eq!(schedule.take_due(at(5.0)), Some("/a".into()));
    }

    #[test]
    fn a_directory_is_removed_after_the_delay_unless_it_is_needed_again() {
        struct Listener(Vec<PathBuf>);
        impl Process for Listener {}
        let node = libprocess::Node::local().unwrap();
        node.clock().pause();
        let directory = tempfile::tempdir().unwrap();
        let (kept, gone) = (directory.path().join("kept"), directory.path().join("gone"));
        for path in [&kept, &gone] {
            std::fs::create_dir_all(path.join("inner")).unwrap();
        }
        let listener = node.spawn("listener", Listener(Vec::new())).unwrap();
        let removed = listener
            .dispatch(|_, ctx| ctx.defer(|listener, path, _| listener.0.push(path)))
            .wait(DAY)
            .unwrap();
        // The interval is so long that the test never checks the disk's usage.
        let disk = Arc::new(FileSystem { directory: directory.path().into() });
        let collector = GarbageCollector::new(disk, 8 * DAY, 0.0, 70 * DAY, 100, removed);
        let collector = node.spawn("gc", collector).unwrap();
        let begun = Some(node.clock().wall_time());
        node.clock().advance(4 * DAY);
        let paths = vec![(kept.clone(), None), (gone.clone(), begun)];
        collector.dispatch(move |collector, ctx| collector.schedule_since(paths, ctx)).wait(DAY).unwrap();
        let back = vec![kept.clone()];
        collector.dispatch(move |collector, _| collector.unschedule(&back)).flatten().wait(DAY).unwrap();
        node.clock().advance(4 * DAY);
        eventually_is(Duration::from_secs(20), "the path is removed", vec![gone.clone()], || {
            listener.dispatch(|listener, _| listener.0.clone()).wait(DAY).unwrap()
        });
        assert!(kept.exists(), "{kept:?}");
        assert!(!gone.exists(), "{gone:?}");
        node.shutdown().wait(DAY).unwrap();
    }
}
