//! The master's report of each agent's allocations. Placement uses it to overcommit CPUs, to choose the GPU for a share, and to
//! preempt as little work as possible.
//!
//! The master's report is up to a second old, so the master checks each launch again. Nothing here is stored.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::gpus::{GpuAmount, ONE_GPU, SharedGpu, Sharers};
use mesos_api::resources::{Name, Quantities, Scalar};
use mesos_api::roles::top_level;
use mesos_api::v1::Offer;
use mesos_capacity::{AgentCapacity, Availability, Capacity, Load, Occupancy, RoleCapacity, quantities};

use super::ids::AgentId;
use super::spread::Rank;
use super::{Mismatch, Services};
use crate::spec::{PathId, ServiceSpec};

/// The master's latest report, with the launches since.
#[derive(Default)]
pub(super) struct ClusterCapacity {
    pub(super) agents: BTreeMap<AgentId, ReportedAgent>,
    roles: BTreeMap<String, RoleCapacity>,
    /// Whether the services of any stack share a GPU.
    has_stack_gpus: bool,
}

pub(super) struct ReportedAgent {
    /// An offer without resources, for constraints.
    pub(super) description: Offer,
    pub(super) is_active: bool,
    pub(super) occupancy: Occupancy,
    /// See [`AgentCapacity::gpu_mib`].
    gpu_mib: Option<u64>,
    service_cpus: Scalar,
    /// What jobs and other frameworks hold or have claimed. These CPUs come back sooner or later.
    job_cpus: Scalar,
}

/// What one instance needs of any agent.
pub(super) struct Demand {
    role: String,
    /// With its executor's.
    pub(super) cpus: Scalar,
    mem: Scalar,
    gpus: GpuAmount,
    sharers: Sharers,
}

/// The GPUs of one instance on one agent.
#[derive(Debug, Clone, Default)]
pub(super) struct GpuChoice {
    pub(super) amount: Scalar,
    pub(super) shared: Option<SharedGpu>,
}

impl Demand {
    pub(super) fn of(spec: &ServiceSpec, stack: &PathId) -> Demand {
        let own = spec.template.resources;
        let executor = spec.template.process.executor.as_ref().map(|executor| executor.resources);
        let sum = |own: f64, of_executor: Option<f64>| {
            Scalar::from_f64(own + of_executor.unwrap_or(0.0)).unwrap_or_default()
        };
        let role = spec.role().unwrap_or("*").to_owned();
        Demand {
            cpus: sum(own.cpus, executor.map(|resources| resources.cpus)),
            mem: sum(own.mem, executor.map(|resources| resources.mem)),
            gpus: own.gpus,
            sharers: if own.shares_gpu_in_stack {
                Sharers::Stack(stack.to_string())
            } else {
                Sharers::team_of(&role)
            },
            role,
        }
    }

    pub(super) fn load(&self, gpus: &GpuChoice) -> Load {
        let amounts = [(Name::CPUS, self.cpus), (Name::MEM, self.mem), (Name::GPUS, gpus.amount)];
        Load::of_task(amounts.into_iter().collect(), gpus.shared.clone())
    }
}

impl ReportedAgent {
    fn new(id: &str, agent: AgentCapacity) -> ReportedAgent {
        let cpus = |amounts| quantities(amounts).get(&Name::CPUS);
        ReportedAgent {
            description: agent.description(id),
            is_active: agent.availability == Availability::Active && !agent.is_withheld,
            occupancy: agent.occupancy(),
            gpu_mib: agent.gpu_mib,
            service_cpus: cpus(&agent.services),
            job_cpus: cpus(&agent.others) + cpus(&agent.claimed),
        }
    }

    /// Returns whether an offer that did not fit before `old` was reported may fit now, although it is the same offer.
    fn differs_from(&self, old: &ReportedAgent) -> bool {
        let gpus = |agent: &ReportedAgent| {
            let firm = &agent.occupancy.firm;
            (agent.gpu_mib, firm.whole_gpus(), firm.shares.clone())
        };
        gpus(self) != gpus(old) || self.service_cpus < old.service_cpus
    }

    /// Returns the GPUs for an instance beside the tasks in `occupancy`, or `None` if there is no room. Unless it
    /// `may_take_another` GPU, a share must join others.
    pub(super) fn gpus_beside(
        &self,
        occupancy: &Occupancy,
        demand: &Demand,
        may_take_another: bool,
    ) -> Option<GpuChoice> {
        let whole = |amount: Scalar| {
            (occupancy.firm.unused_gpus(&occupancy.total) >= amount)
                .then_some(GpuChoice { amount, shared: None })
        };
        let GpuAmount::Share(share) = demand.gpus else { return whole(demand.gpus.at_least()) };
        let amount = match (self.gpu_mib, &demand.sharers) {
            (Some(gpu_mib), _) => share.of_gpu(gpu_mib)?,
            (None, Sharers::Stack(_)) => ONE_GPU,
            (None, Sharers::Team(_)) => return None,
        };
        if amount == ONE_GPU {
            return whole(amount);
        }
        let shared = if may_take_another {
            occupancy.gpu_for_firm(&demand.sharers, amount)?
        } else {
            let has_room = |(gpu, sum): &(&SharedGpu, &Scalar)| {
                gpu.sharers == demand.sharers && **sum + amount <= ONE_GPU
            };
            occupancy.firm.shares.iter().find(has_room)?.0.clone()
        };
        Some(GpuChoice { amount, shared: Some(shared) })
    }
}

impl ClusterCapacity {
    /// Returns how much of a resource the team of `role` may still get, or `None` if it has no limit.
    fn left_to_team(&self, role: &str, name: &Name) -> Option<Scalar> {
        let team = top_level(role);
        let limit = Scalar::from_f64(*self.roles.get(team)?.limits.get(name.as_str())?).ok()?;
        let members = self.roles.iter().filter(|(role, _)| top_level(role) == team);
        Some(limit - members.map(|(_, role)| quantities(&role.used).get(name)).sum())
    }

    /// Returns the GPUs that an instance would get on `agent`.
    pub(super) fn gpus_for(&self, agent: &str, demand: &Demand) -> Result<GpuChoice, Mismatch> {
        if demand.gpus.is_none() {
            return Ok(GpuChoice::default());
        }
        // The allocator counts only the fractions on a stack's GPU, although the team has all of it.
        let is_of_stack = matches!(demand.sharers, Sharers::Stack(_));
        let left = if is_of_stack || self.has_stack_gpus {
            self.left_to_team(&demand.role, &Name::GPUS)
        } else {
            None
        };
        let is_within_limit = |amount: Scalar| left.is_none_or(|left| amount <= left);
        if !is_of_stack && !is_within_limit(demand.gpus.at_least()) {
            return Err(Mismatch::InsufficientGpus);
        }
        let agent = self.agents.get(agent);
        let has_shares = agent.is_some_and(|agent| !agent.occupancy.firm.shares.is_empty());
        // The offer alone then says how many GPUs are free, and it is newer.
        if matches!(demand.gpus, GpuAmount::Whole(_)) && !has_shares {
            return Ok(GpuChoice { amount: demand.gpus.at_least(), shared: None });
        }
        let may_take_another = !is_of_stack || is_within_limit(ONE_GPU);
        let choice = agent.and_then(|agent| agent.gpus_beside(&agent.occupancy, demand, may_take_another));
        choice.ok_or(Mismatch::InsufficientGpus)
    }

    /// Returns how many CPUs an instance may overcommit on `agent`. Only CPUs that jobs hold count, and the team's limit applies.
    pub(super) fn cpus_to_borrow(&self, agent: &str, demand: &Demand) -> Scalar {
        let Some(agent) = self.agents.get(agent) else { return Scalar::ZERO };
        let fits_beside_services = agent.service_cpus + demand.cpus <= agent.occupancy.total.get(&Name::CPUS);
        let is_within_limit =
            self.left_to_team(&demand.role, &Name::CPUS).is_none_or(|left| demand.cpus <= left);
        if fits_beside_services && is_within_limit { agent.job_cpus } else { Scalar::ZERO }
    }

    /// Returns whether firm tasks hold the CPUs that an instance would need on `agent`.
    pub(super) fn lacks_cpus(&self, agent: &str, demand: &Demand) -> bool {
        self.agents.get(agent).is_some_and(|ReportedAgent { occupancy, .. }| {
            occupancy.firm.resources.get(&Name::CPUS) + demand.cpus > occupancy.total.get(&Name::CPUS)
        })
    }

    /// Returns `rank` with what the next instance would cost other work on `agent`.
    pub(super) fn with_costs(&self, rank: Rank, agent: &str, demand: &Demand) -> Rank {
        let Some(ReportedAgent { occupancy, .. }) = self.agents.get(agent) else { return rank };
        let Ok(gpus) = self.gpus_for(agent, demand) else {
            return Rank { is_second_choice_of_gpu: true, ..rank };
        };
        let is_second_choice =
            |gpu: &SharedGpu| gpu.sharers.is_second_choice(occupancy.firm.shares.contains_key(gpu));
        Rank {
            is_second_choice_of_gpu: gpus.shared.as_ref().is_some_and(is_second_choice),
            lost_work: occupancy.lost_work(&demand.load(&gpus)),
            ..rank
        }
    }

    pub(super) fn record_launch(&mut self, agent: &str, demand: &Demand, gpus: &GpuChoice) {
        let Some(agent) = self.agents.get_mut(agent) else { return };
        let load = demand.load(gpus);
        let mut charged = load.resources.clone();
        if let Some(gpu @ SharedGpu { sharers: Sharers::Stack(_), .. }) = &gpus.shared {
            charged.set(
                Name::GPUS,
                if agent.occupancy.firm.shares.contains_key(gpu) { Scalar::ZERO } else { ONE_GPU },
            );
            self.has_stack_gpus = true;
        }
        agent.occupancy.firm += &load;
        agent.service_cpus += demand.cpus;
        let used = &mut self.roles.entry(demand.role.clone()).or_default().used;
        let sum: Quantities = quantities(used) + &charged;
        *used = mesos_capacity::amounts(&sum);
    }
}

impl Services {
    /// Returns whether a service waits for offers, so that the capacity should be fresh.
    pub(crate) fn is_placing(&self, now: super::Timestamp) -> bool {
        self.waiting(now).next().is_some()
    }

    /// Applies the master's report. A service looks again at an agent that it has refused on the strength of the previous report.
    pub(crate) fn set_capacity(&mut self, Capacity { agents, roles, .. }: Capacity) {
        let mut changed = BTreeSet::new();
        let mut reported = BTreeMap::new();
        for (id, agent) in agents {
            let (agent, id) = (ReportedAgent::new(&id, agent), AgentId::from(id));
            if self.capacity.agents.get(&id).is_none_or(|old| agent.differs_from(old)) {
                changed.insert(id.clone());
            }
            reported.insert(id, agent);
        }
        let mut shared = reported.values().flat_map(|agent| agent.occupancy.firm.shares.keys());
        let has_stack_gpus = shared.any(|gpu| matches!(gpu.sharers, Sharers::Stack(_)));
        self.capacity = ClusterCapacity { agents: reported, roles, has_stack_gpus };
        for id in &self.queued {
            let Some(managed) = self.all.get_mut(id) else { continue };
            let may_overcommit = managed.status.established.count > 0;
            let may_fit = managed.queue.rejected.iter().any(|(agent, (_, why, _))| {
                changed.contains(agent)
                    && (*why == Mismatch::InsufficientGpus
                        || *why == Mismatch::InsufficientCpus && may_overcommit)
            });
            if may_fit {
                managed.search.get_or_insert_default().needs_offers = true;
            }
        }
    }
}
