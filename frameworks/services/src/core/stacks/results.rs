//! Which specs the one-off services of a stack have completed with. Results outlast revisions and services.
//!
//! 1. An instance that exits with status 0 adds to the result of its own template and digest, whatever is wanted by then.
//! 2. A service that moves to a spec with a result takes it over, and so does not run, unless that spec is from a restart.
//! 3. Only the size limit removes a result.

use serde::{Deserialize, Serialize};

use super::Stack;
use crate::core::Services;
use crate::core::spec::Spec;
use crate::spec::{PathId, length_of};

/// Holds about 1,500 results of services with one instance.
const BYTES_MAX: usize = 384 << 10;

/// Oldest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Results(Vec<Completion>);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Completion {
    service: PathId,
    /// See [`Services::template_hash`].
    template: String,
    digest: Option<String>,
    /// The agent ID of each instance that has completed.
    agents: Vec<String>,
}

/// Whether a one-off service runs with a spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OneOff {
    Runs,
    Completed,
    /// It keeps the spec that it has failed with.
    Failed,
    /// Its template has a result, but its tag is not resolved yet.
    DependsOnDigest,
}

impl Completion {
    fn is_of(&self, service: &PathId, template: &str) -> bool {
        self.template == template && self.service == *service
    }
}

impl Results {
    /// Drops the oldest results of the services that have the most, so that a service that never changes keeps its own.
    fn shrink(&mut self) {
        while length_of(&self.0) > BYTES_MAX {
            let mut counts = std::collections::BTreeMap::<_, usize>::new();
            self.0.iter().for_each(|it| *counts.entry(&it.service).or_default() += 1);
            let oldest = (0..self.0.len()).rev().max_by_key(|n| counts[&self.0[*n].service]);
            self.0.remove(oldest.unwrap_or_default());
        }
    }
}

fn digest(spec: &Spec) -> Option<&String> {
    spec.image.as_ref().map(|it| &it.digest)
}

impl Services {
    /// Returns the results of the template of `spec` that it may take over, one for each digest.
    fn results<'a>(&self, stack: &'a Stack, id: &PathId, spec: &Spec) -> Vec<&'a Completion> {
        if !spec.written.mode.is_once() || spec.is_restart {
            return Vec::new();
        }
        let template = self.template_hash(&spec.written);
        stack.results.0.iter().filter(|it| it.is_of(id, &template)).collect()
    }

    /// Rule 2. Returns the agent ID of each instance that has completed.
    pub(super) fn result_of(&self, stack: &Stack, id: &PathId, spec: &Spec) -> Vec<String> {
        let result = self.results(stack, id, spec).into_iter().find(|it| it.digest.as_ref() == digest(spec));
        result.map(|it| it.agents.clone()).unwrap_or_default()
    }

    pub(super) fn predict_run(&self, stack: &Stack, id: &PathId, spec: &Spec) -> OneOff {
        let current = self.all.get(id).filter(|it| it.is_started && !it.is_being_deleted);
        let (n_ended, has_failed) = match current.filter(|it| it.template_id == spec.template_id) {
            Some(managed) => (managed.exits.len(), managed.has_given_up()),
            None if !spec.is_resolved() && !self.results(stack, id, spec).is_empty() => {
                return OneOff::DependsOnDigest;
            }
            None => (self.result_of(stack, id, spec).len(), false),
        };
        match has_failed {
            _ if n_ended < spec.written.instances => OneOff::Runs,
            true => OneOff::Failed,
            false => OneOff::Completed,
        }
    }

    /// Rule 1.
    pub(in crate::core) fn record_result(&mut self, id: &PathId, instance_id: &str) {
        let Some(managed) = self.all.get(id) else { return };
        let Some((instance, stack)) = managed.instances.get(instance_id).zip(self.stack_of(id)) else {
            return;
        };
        let spec = stack.versions(id).rev().map(|(_, it)| it).find(|it| it.template_id == instance.template_id);
        let Some(spec) = spec.filter(|it| it.written.mode.is_once()).cloned() else { return };
        let (template, digest) = (self.template_hash(&spec.written), digest(&spec).cloned());
        let Some(Stack { results, .. }) = self.stacks.get_mut(&managed.stack) else { return };

        let earlier = results.0.extract_if(.., |it| it.is_of(id, &template) && it.digest == digest).next();
        let mut agents = earlier.map(|it| it.agents).unwrap_or_default();
        let is_needed = match spec.written.mode.is_global() {
            true => !agents.contains(&instance.agent_id),
            false => agents.len() < managed.spec_of(instance).instances.max(spec.written.instances),
        };
        agents.extend(is_needed.then(|| instance.agent_id.clone()));
        results.0.push(Completion { service: id.clone(), template, digest, agents });
        results.shrink();
        self.dirty.stacks.insert(managed.stack.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_changes_often_loses_only_its_own_oldest_results() {
        let result = |service: &str, n: usize| Completion {
            service: PathId::resolve(service, &PathId::root()).unwrap(),
            template: n.to_string(),
            digest: Some("0".repeat(BYTES_MAX / 4)),
            agents: Vec::new(),
        };
        let mut results =
            Results(vec![result("/seed", 0), result("/a", 1), result("/a", 2), result("/a", 3)]);
        results.shrink();
        assert_eq!(Vec::from_iter(results.0.iter().map(|it| &*it.template)), ["0", "2", "3"]);
    }
}
