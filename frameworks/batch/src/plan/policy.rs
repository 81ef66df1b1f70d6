//! Applies the admin's [`Policy`] to nodes and users.

use mesos_api::resources::{Limits, Name, Quantities, Scalar};
use mesos_batch_api::{JobSpec, Policy, UserLimit};

use super::node::Node;
use super::shape::Shape;
use super::{Infeasible, Planner};

/// The store key.
pub(super) const KEY: &str = "policy";

impl Planner {
    /// Returns the partitions and limits.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Replaces the policy. Running jobs continue, but the next tasks of an array are planned anew.
    pub fn set_policy(&mut self, policy: Policy) {
        self.slots.values_mut().for_each(|slot| slot.is_outdated = true);
        self.nodes.values_mut().for_each(|node| node.assign_partitions(&policy));
        (self.policy, self.is_policy_dirty) = (policy, true);
        self.note_change();
    }

    /// Returns the first of `hosts` that no agent has.
    pub fn unknown_host<'a>(&self, mut hosts: impl Iterator<Item = &'a String>) -> Option<&'a String> {
        let known = std::collections::BTreeSet::from_iter(self.nodes.values().map(Node::host));
        hosts.find(|host| !known.contains(host.as_str()))
    }

    pub(super) fn user_limits(&self, user: &str) -> Limits {
        let (UserLimit { cpus, gpus }, mut limits) = (self.policy.limit_of(user), Limits::default());
        for (name, limit) in [(Name::CPUS, cpus), (Name::GPUS, gpus)] {
            if let Some(limit) = limit {
                limits.set(name, Scalar::from_units(limit.into()));
            }
        }
        limits
    }

    /// Checks that a job alone is within the limit of `user`, which does not bind a preemptible job.
    ///
    /// # Errors
    /// [`Infeasible::UserLimit`].
    pub fn check_user_limit(&self, spec: &JobSpec, user: &str) -> Result<(), Infeasible> {
        let limits = self.user_limits(user);
        if limits.is_empty() || spec.is_preemptible() {
            return Ok(());
        }
        let shape = Shape::new(spec);
        let parts =
            shape.divide(shape.largest_parts(self.nodes.values().filter(|it| shape.admits(it)), &spec.role));
        match parts.is_none_or(|mut parts| shape.shrink_to(&mut parts, &limits, &spec.role)) {
            true => Ok(()),
            false => Err(Infeasible::UserLimit(limits.to_string())),
        }
    }

    /// Returns what jobs without GPUs leave on `node`: some CPUs, and the same fraction of the memory.
    pub(super) fn kept_for_gpus(&self, node: &Node) -> Quantities {
        let cpus = node.total.get(&Name::GPUS).to_f64() * f64::from(self.policy.cpus_per_gpu);
        let mem = node.total.get(&Name::MEM).to_f64() * cpus / node.total.get(&Name::CPUS).to_f64();
        let mut kept = Quantities::new();
        for (name, amount) in [(Name::CPUS, cpus), (Name::MEM, mem.floor())] {
            kept.set(name, Scalar::from_f64(amount).unwrap_or_default());
        }
        kept
    }
}
