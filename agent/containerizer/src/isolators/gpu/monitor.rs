//! Watches the GPUs of a [`GpuPool`] on a thread: ends containers that exceed their share, and withdraws broken GPUs.
//!
//! NVIDIA's driver has no limit on the memory of a process, so a share is enforced after the fact.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fs, io, thread};

use libprocess::Promise;
use mesos_api::gpus::Sharers;
use mesos_api::v1::ContainerId;
use mesos_api::v1::task_status::Reason;
use mesos_process_tree::Stat;
use nvml_wrapper::Nvml;

use super::assignments::Share;
use super::driver::{self, Gpu};
use super::fault::Fault;
use super::pool::GpuPool;
use super::readings;
use crate::plan::Limitation;

/// How often shares are checked.
const TICK: Duration = Duration::from_millis(250);
/// The ticks between two checks of the GPUs' health. Without persistence mode, each check wakes the idle GPUs.
const HEALTH_TICKS: u32 = 40;

/// The containers that the monitor may end.
#[derive(Default)]
pub(super) struct Watched {
    /// The first process of each container, nested ones included.
    pub(super) first_processes: BTreeMap<ContainerId, u32>,
    pub(super) limitations: BTreeMap<ContainerId, Promise<Limitation>>,
}

impl Watched {
    /// Returns whether a process belongs to a top-level container. An orphan is known by its cgroup alone.
    pub(super) fn owns(&self, container: &ContainerId, pid: u32) -> bool {
        let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        if cgroups.split(['/', '\n']).any(|name| name == container.value) {
            return true;
        }
        let is_first =
            |pid: u32| self.first_processes.iter().any(|(id, first)| *first == pid && id.root() == container);
        std::iter::successors(Some(pid), |pid| Some(Stat::of(*pid)?.parent)).any(is_first)
    }
}

struct Monitor {
    pool: Weak<GpuPool>,
    /// Open only while there are shares to check, because it keeps the operator from resetting a GPU.
    nvml: Option<Nvml>,
    /// The GPUs that did not answer at the last check. A GPU is broken if it fails twice in a row.
    suspects: BTreeSet<u32>,
    ticks_to_health_check: u32,
}

/// Starts the thread. It ends with the pool.
#[expect(clippy::disallowed_methods, reason = "a thread of its own, not an actor")]
pub(super) fn start(pool: &Arc<GpuPool>) -> io::Result<()> {
    let mut monitor = Monitor {
        pool: Arc::downgrade(pool),
        nvml: None,
        suspects: BTreeSet::new(),
        ticks_to_health_check: HEALTH_TICKS,
    };
    thread::Builder::new().name("gpus".to_owned()).spawn(move || {
        while let Some(pool) = monitor.pool.upgrade() {
            monitor.tick(&pool);
            drop(pool);
            thread::sleep(TICK);
        }
    })?;
    Ok(())
}

impl Monitor {
    fn tick(&mut self, pool: &GpuPool) {
        let shares = enforced_shares(pool);
        self.ticks_to_health_check = self.ticks_to_health_check.saturating_sub(1);
        let is_health_due = self.ticks_to_health_check == 0;
        let open = self.nvml.take();
        if shares.is_empty() && !is_health_due {
            return;
        }
        if is_health_due {
            self.ticks_to_health_check = HEALTH_TICKS;
        }
        // After an upgrade of the driver, NVML does not load until the reboot, while running programs go on.
        let Some(nvml) = open.or_else(|| driver::load().ok()) else { return };
        if is_health_due {
            self.check_health(pool, &nvml);
        }
        for gpu in &pool.gpus {
            if let Some(shares) = shares.get(&gpu.minor) {
                check_shares(pool, &nvml, gpu, shares);
            }
        }
        self.nvml = Some(nvml);
    }

    fn check_health(&mut self, pool: &GpuPool, nvml: &Nvml) {
        let is_silent = |gpu: &&Gpu| readings::working_device(nvml, gpu.index, gpu.minor).is_none();
        let silent: BTreeSet<u32> = pool.gpus.iter().filter(is_silent).map(|gpu| gpu.minor).collect();
        let broken = &silent & &self.suspects;
        if broken != silent {
            self.ticks_to_health_check = 1;
        }
        self.suspects = silent;
        pool.set_broken(broken.clone());
        for gpu in pool.gpus.iter().filter(|gpu| broken.contains(&gpu.minor)) {
            let message = Fault::Broken(gpu.index).to_string();
            let holders = pool.assignments().holders_of(gpu.minor);
            for container in holders {
                let (reason, message) = (Reason::ResourcesUnknown, message.clone());
                pool.end(&container, Limitation { reason, resources: Vec::new(), message });
            }
        }
    }
}

/// Returns the shares that limit their containers, by GPU.
fn enforced_shares(pool: &GpuPool) -> BTreeMap<u32, Vec<(ContainerId, Share)>> {
    let mut shares: BTreeMap<u32, Vec<_>> = BTreeMap::new();
    for (container, gpu, share) in pool.assignments().shares() {
        if matches!(share.gpu.sharers, Sharers::Team(_)) {
            shares.entry(gpu).or_default().push((container.clone(), share.clone()));
        }
    }
    shares
}

fn check_shares(pool: &GpuPool, nvml: &Nvml, gpu: &Gpu, shares: &[(ContainerId, Share)]) {
    let Some(gpu_mib) = gpu.memory_mib else { return };
    let Some(device) = readings::working_device(nvml, gpu.index, gpu.minor) else { return };
    let Some(by_process) = readings::memory_by_process(&device) else { return };
    for (container, share) in shares {
        let used_mib: u64 = pool.owned_by(container, &by_process).into_iter().sum();
        let share_mib = gpu_mib * share.fraction.thousandths() / 1000;
        if used_mib > share_mib {
            let message = format!(
                "GPU memory limit exceeded: its processes held {used_mib} MiB, and its share of {} is {share_mib} MiB. Ask for a \
                 larger share",
                share.fraction
            );
            pool.end(
                container,
                Limitation { reason: Reason::ContainerLimitation, resources: Vec::new(), message },
            );
        }
    }
}
