//! Frees disk space before tasks fill the disk that they share with the daemons. Modelled on the kubelet's node-pressure
//! eviction.
//!
//! 1. A disk is under pressure if less than `--gc_disk_headroom` of its bytes or inodes is free. On a large disk, 5 GB and
//!    50,000 inodes are enough.
//! 2. Under pressure, unused images and the sandboxes of terminated tasks are deleted first.
//! 3. If the pressure lasts, the container that is furthest above its request is evicted, one at a time.
//! 4. A container that is less than a tenth of the headroom above its request stays, because its end would not help, unless
//!    all together exceed their requests by the whole headroom.

use std::sync::Arc;
use std::time::Duration;

use libprocess::{Context, Future, Pid, Process};
use mesos_api::v1::ContainerId;
use mesos_containerizer::sandbox::gc::GarbageCollector;
use mesos_containerizer::{Containerizer, Footprint};
use mesos_disk_space::{Capacity, DiskSpace};

use super::verdict::TICK;

/// How many ticks an eviction waits for sandboxes that are being deleted. A busy agent may always be deleting some.
const COLLECTOR_TICKS: u32 = 5;
/// The pause after a round, in which the sandbox of an evicted container is deleted.
const PAUSE: Duration = Duration::from_secs(6);
const EVICTIONS: &str = "slave/executors_evicted";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unit {
    Bytes,
    Inodes,
}

/// What a disk has too little of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Pressure {
    unit: Unit,
    capacity: Capacity,
    /// How much should be free.
    headroom: u64,
}

impl Pressure {
    /// Rule 1. `fraction` is `--gc_disk_headroom`.
    fn of(space: DiskSpace, fraction: f64) -> Vec<Pressure> {
        let headroom = space.headroom(fraction);
        let all = [(Unit::Bytes, space.bytes, headroom.bytes), (Unit::Inodes, space.inodes, headroom.inodes)];
        let short = all.into_iter().filter_map(|(unit, capacity, headroom)| {
            (capacity.available < headroom).then_some(Pressure { unit, capacity, headroom })
        });
        short.collect()
    }

    /// Rules 3 and 4. Returns the container to evict, and what to tell its owner.
    fn victim(self, footprints: &[Footprint]) -> Option<(&ContainerId, String)> {
        let excess = |it: &Footprint| match self.unit {
            Unit::Bytes => it.used.bytes.saturating_sub(it.requested_bytes),
            Unit::Inodes => it.used.inodes,
        };
        let are_many = footprints.iter().map(excess).sum::<u64>() > self.headroom;
        let worst = footprints
            .iter()
            .max_by_key(|it| excess(it))
            .filter(|it| are_many || excess(it) > self.headroom / 10)?;
        let Capacity { total, available } = self.capacity;
        let message = match self.unit {
            Unit::Bytes => format!(
                "Evicted: it used {} MB of disk, but requested {} MB, and the agent had only {} of {} MB free",
                worst.used.bytes >> 20,
                worst.requested_bytes >> 20,
                available >> 20,
                total >> 20
            ),
            Unit::Inodes => format!(
                "Evicted: it had {} files, and the agent had only {available} of {total} inodes free",
                worst.used.inodes
            ),
        };
        Some((&worst.container, message))
    }
}

/// The actor that applies the rules.
pub(crate) struct Evictor {
    containerizer: Arc<dyn Containerizer>,
    collector: Pid<GarbageCollector>,
    /// `--gc_disk_headroom`
    fraction: f64,
    /// As of the latest measurement.
    pressure: Vec<Pressure>,
    is_in_round: bool,
}

impl Process for Evictor {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.metrics().counter(EVICTIONS);
    }
}

impl Evictor {
    pub(crate) fn new(
        containerizer: Arc<dyn Containerizer>,
        collector: Pid<GarbageCollector>,
        fraction: f64,
    ) -> Evictor {
        Evictor { containerizer, collector, fraction, pressure: Vec::new(), is_in_round: false }
    }

    /// Takes a measurement of the sandboxes' file system. Call it every [`TICK`].
    pub(super) fn measured(&mut self, space: DiskSpace, ctx: &mut Context<Self>) {
        self.pressure = Pressure::of(space, self.fraction);
        if self.pressure.is_empty() {
            return;
        }
        self.collector.call(move |collector, ctx| collector.prune(space.usage(), ctx));
        if !std::mem::replace(&mut self.is_in_round, true) {
            let pruned = self.containerizer.prune_images(Vec::new());
            ctx.then(pruned, |evictor, _, ctx| evictor.await_collector(COLLECTOR_TICKS, ctx));
        }
    }

    fn await_collector(&mut self, n_ticks_left: u32, ctx: &mut Context<Self>) {
        let is_busy = self.collector.dispatch(|collector, _| collector.is_removing());
        ctx.then(is_busy, move |_, is_busy, ctx| {
            // Either way, the next measurement shows what the deletions so far have freed.
            ctx.delay(TICK, move |evictor, ctx| match is_busy {
                Ok(true) if n_ticks_left > 1 => evictor.await_collector(n_ticks_left - 1, ctx),
                _ => evictor.evict(ctx),
            });
        });
    }

    fn evict(&mut self, ctx: &mut Context<Self>) {
        let footprints = match self.pressure.is_empty() {
            false => self.containerizer.footprints(),
            true => Future::ready(Vec::new()),
        };
        ctx.then(footprints, |evictor, footprints, ctx| {
            let footprints = footprints.unwrap_or_default();
            if let Some((container, message)) = evictor.pressure.iter().find_map(|it| it.victim(&footprints))
            {
                tracing::warn!(%container, message, "evicting a container to free disk space");
                evictor.containerizer.evict(container, message);
                ctx.metrics().counter(EVICTIONS).inc();
            }
            ctx.delay(PAUSE, |evictor, _| evictor.is_in_round = false);
        });
    }
}

#[cfg(test)]
mod tests {
    use mesos_disk_space::Allocated;

    use super::*;

    const MB: u64 = 1 << 20;

    fn pressure(total_mb: u64, free_mb: u64, free_inodes: u64) -> Vec<Pressure> {
        let bytes = Capacity { total: total_mb * MB, available: free_mb * MB };
        Pressure::of(DiskSpace { bytes, inodes: Capacity { total: 10_000, available: free_inodes } }, 0.1)
    }

    /// Each container has a name, its used and requested megabytes, and its inodes.
    fn victim(pressure: Vec<Pressure>, containers: &[(&str, u64, u64, u64)]) -> Option<String> {
        let footprints = containers.iter().map(|&(name, used, requested, inodes)| Footprint {
            container: name.into(),
            used: Allocated { bytes: used * MB, inodes },
            requested_bytes: requested * MB,
        });
        let footprints = Vec::from_iter(footprints);
        pressure.iter().find_map(|it| it.victim(&footprints)).map(|(id, _)| id.to_string())
    }

    #[test]
    fn a_large_disk_needs_less_than_its_fraction() {
        let unit = |total, free, inodes| pressure(total, free, inodes).first().map(|it| it.unit);
        assert_eq!([unit(1_000, 100, 1_000), unit(1_000_000, 6_000, 1_000)], [None; 2]);
        assert_eq!([unit(1_000, 99, 1_000), unit(1_000_000, 5_000, 1_000)], [Some(Unit::Bytes); 2]);
        assert_eq!(unit(1_000, 100, 999), Some(Unit::Inodes));
    }

    #[test]
    fn the_victim_is_furthest_above_its_request() {
        let containers = [("within", 600, 600, 10), ("above", 200, 50, 10), ("many", 120, 0, 5_000)];
        assert_eq!(victim(pressure(1_000, 50, 1_000), &containers).as_deref(), Some("above"));
        assert_eq!(victim(pressure(1_000, 500, 10), &containers).as_deref(), Some("many"));
        assert_eq!(victim(pressure(1_000, 50, 10), &[("many", 1, 0, 5_000)]).as_deref(), Some("many"));
        assert_eq!(victim(pressure(1_000, 50, 1_000), &[("small", 9, 0, 1); 12]).as_deref(), Some("small"));
    }

    #[test]
    fn nobody_is_evicted_for_what_others_have_written() {
        let containers = [("within", 600, 600, 10), ("small", 9, 0, 50)];
        assert_eq!(victim(pressure(1_000, 0, 1_000), &containers), None);
        assert_eq!(victim(pressure(1_000, 500, 0), &containers), None);
    }
}
