//! The allocator's metrics, under the names that Mesos uses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use libprocess::Context;
use libprocess::daemon::DaemonContext;
use libprocess::metrics::{Counter, Queued, TimerMetric};
use mesos_api::resources::{Name, Scalar};

use crate::{Allocator, AllocatorProcess, Quota};

/// The sliding window of the timers.
const WINDOW: Duration = Duration::from_hours(1);

/// Maximum number of scalar resources with per-role consumption gauges. This bounds cardinality: resource
/// names are arbitrary, and there may be thousands of roles.
const SCALARS_MAX: usize = 32;

/// Maximum number of roles with gauges. Frameworks can create any number of roles.
const ROLES_MAX: usize = 2_000;

pub(crate) struct Metrics {
    pub(crate) runs: Counter,
    /// How long a cycle takes.
    pub(crate) run: TimerMetric,
    /// How long a cycle waits in the queue.
    pub(crate) run_latency: TimerMetric,
    shown: RegisteredGauges,
    roles_version: Option<(u64, u64)>,
}

/// The roles that have gauges.
#[derive(Default)]
struct RegisteredGauges {
    tree: BTreeSet<Arc<str>>,
    with_frameworks: BTreeSet<Arc<str>>,
    quotas: BTreeMap<Arc<str>, Quota>,
    /// The resources with a gauge for each role of `tree`.
    scalars: BTreeSet<Name>,
    /// True if the cluster has more than [`SCALARS_MAX`] scalar resource names.
    crowded: bool,
}

/// The gauges of a role.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum RoleGauge {
    Share,
    Refusals,
    Guarantee(Name),
    Limit(Name),
    Consumed(Name),
    /// Offered or allocated.
    Held(Name),
}

impl Metrics {
    pub(crate) fn new(ctx: &mut Context<AllocatorProcess>) -> Metrics {
        for (name, text) in [(Name::CPUS, "cpus"), (Name::MEM, "mem"), (Name::DISK, "disk")] {
            let (total, held) = (name.clone(), name);
            let gauge = |what| format!("allocator/mesos/resources/{text}/{what}");
            ctx.pull_gauge(&gauge("total"), move |process| process.state().total(&total));
            ctx.pull_gauge(&gauge("offered_or_allocated"), move |process| {
                process.state().offered_or_allocated(&held)
            });
        }
        // The second name is the deprecated alias.
        for name in ["allocator/mesos/event_queue_dispatches", "allocator/event_queue_dispatches"] {
            ctx.queue_gauge(name, Queued::Dispatches);
        }
        let metrics = ctx.metrics();
        Metrics {
            runs: metrics.counter("allocator/mesos/allocation_runs"),
            run: metrics.timer("allocator/mesos/allocation_run", WINDOW),
            run_latency: metrics.timer("allocator/mesos/allocation_run_latency", WINDOW),
            shown: RegisteredGauges::default(),
            roles_version: None,
        }
    }

    /// Adds and removes gauges to match the current roles. Called once per cycle rather than per event,
    /// because thousands of frameworks may reregister at once after a failover.
    pub(crate) fn update_roles(&mut self, state: &Allocator, ctx: &mut Context<AllocatorProcess>) {
        if self.roles_version == Some(state.roles_version()) {
            return;
        }
        self.roles_version = Some(state.roles_version());
        self.shown.update(state, ctx);
    }
}

impl RegisteredGauges {
    /// Updates only the gauges that changed, because there may be thousands of roles.
    fn update(&mut self, state: &Allocator, ctx: &mut Context<AllocatorProcess>) {
        self.update_scalars(state, ctx);
        let of_tree = || {
            let consumed = self.scalars.iter().cloned().map(RoleGauge::Consumed);
            consumed.chain([RoleGauge::Refusals])
        };
        update_gauges(&mut self.tree, &state.role_tree(), ctx, of_tree);
        update_gauges(&mut self.with_frameworks, &state.roles().collect(), ctx, || [RoleGauge::Share]);

        let quotas: BTreeMap<Arc<str>, Quota> =
            state.quotas().map(|(role, quota)| (role.into(), quota.clone())).collect();
        for (role, quota) in &self.quotas {
            if quotas.get(role) != Some(quota) {
                quota_gauges(quota).into_iter().for_each(|gauge| gauge.hide(role, ctx));
            }
        }
        for (role, quota) in &quotas {
            if self.quotas.get(role) != Some(quota) {
                quota_gauges(quota).into_iter().for_each(|gauge| gauge.show(role, ctx));
            }
        }
        self.quotas = quotas;
    }

    /// If there are too many scalars, the standard resources and resources named in quotas take priority.
    fn update_scalars(&mut self, state: &Allocator, ctx: &mut Context<AllocatorProcess>) {
        let there: BTreeSet<&Name> = state.scalars().collect();
        let usual = [Name::CPUS, Name::MEM, Name::DISK, Name::GPUS];
        let of_quotas = state.quotas().flat_map(|(_, quota)| {
            let guarantees = quota.guarantees.iter().map(|(name, _)| name);
            guarantees.chain(quota.limits.iter().map(|(name, _)| name))
        });
        let by_rank = usual.iter().chain(of_quotas).chain(&self.scalars).chain(state.scalars());
        let mut scalars = BTreeSet::new();
        for name in by_rank.filter(|name| there.contains(name)) {
            if scalars.len() == SCALARS_MAX {
                break;
            }
            scalars.insert(name.clone());
        }
        for role in &self.tree {
            self.scalars
                .difference(&scalars)
                .for_each(|name| RoleGauge::Consumed(name.clone()).hide(role, ctx));
            scalars
                .difference(&self.scalars)
                .for_each(|name| RoleGauge::Consumed(name.clone()).show(role, ctx));
        }
        self.scalars = scalars;
        let crowded = there.len() > SCALARS_MAX;
        if crowded && !self.crowded {
            tracing::warn!(
                n_names = there.len(),
                "too many scalar resource names; only {SCALARS_MAX} have per-role consumption gauges, \
                 `/allocator/roles` shows all"
            );
        }
        self.crowded = crowded;
    }
}

/// Registers `gauges` for `roles` and unregisters the gauges of other roles. At the limit, registered roles
/// are kept and new roles are added in name order.
fn update_gauges<G: IntoIterator<Item = RoleGauge>>(
    shown: &mut BTreeSet<Arc<str>>,
    roles: &BTreeSet<&str>,
    ctx: &mut Context<AllocatorProcess>,
    gauges: impl Fn() -> G,
) {
    shown.retain(|role| {
        let stays = roles.contains(&**role);
        if !stays {
            gauges().into_iter().for_each(|gauge| gauge.hide(role, ctx));
        }
        stays
    });
    for role in roles {
        if shown.len() < ROLES_MAX && !shown.contains(*role) {
            let role: Arc<str> = (*role).into();
            gauges().into_iter().for_each(|gauge| gauge.show(&role, ctx));
            shown.insert(role);
        }
    }
}

/// Returns a quota's gauges: for each resource, the guarantee or limit and the amount offered or allocated.
fn quota_gauges(quota: &Quota) -> BTreeSet<RoleGauge> {
    let guarantees = quota.guarantees.iter().map(|(name, _)| (name, RoleGauge::Guarantee(name.clone())));
    let limits = quota.limits.iter().map(|(name, _)| (name, RoleGauge::Limit(name.clone())));
    guarantees.chain(limits).flat_map(|(name, gauge)| [gauge, RoleGauge::Held(name.clone())]).collect()
}

impl RoleGauge {
    fn show(self, role: &Arc<str>, ctx: &mut Context<AllocatorProcess>) {
        let (path, role) = (self.path(role), role.clone());
        ctx.pull_gauge(&path, move |process| self.value(&role, process.state()));
    }

    fn hide(self, role: &str, ctx: &mut Context<AllocatorProcess>) {
        ctx.metrics().remove(&self.path(role));
    }

    fn path(&self, role: &str) -> String {
        let quota = |name: &Name, what| format!("allocator/mesos/quota/roles/{role}/resources/{name}/{what}");
        match self {
            RoleGauge::Share => format!("allocator/mesos/roles/{role}/shares/dominant"),
            RoleGauge::Refusals => format!("allocator/mesos/offer_filters/roles/{role}/active"),
            RoleGauge::Guarantee(name) => quota(name, "guarantee"),
            RoleGauge::Limit(name) => quota(name, "limit"),
            RoleGauge::Consumed(name) => quota(name, "consumed"),
            RoleGauge::Held(name) => quota(name, "offered_or_allocated"),
        }
    }

    fn value(&self, role: &str, state: &Allocator) -> f64 {
        match self {
            RoleGauge::Share => state.weighted_share(role).unwrap_or_default(),
            RoleGauge::Refusals => state.n_refusals(role).unwrap_or_default() as f64,
            RoleGauge::Guarantee(name) => {
                state.quota(role).map_or(0.0, |it| it.guarantees.get(name).to_f64())
            }
            RoleGauge::Limit(name) => {
                let limit = state.quota(role).and_then(|it| it.limits.get(name));
                limit.map_or(f64::INFINITY, Scalar::to_f64)
            }
            RoleGauge::Consumed(name) => state.consumed_quota(role, name),
            RoleGauge::Held(name) => state.held_by_role(role, name),
        }
    }
}
