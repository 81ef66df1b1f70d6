//! Collects the features of agents, so that a client knows what can run before it deploys.

use std::collections::BTreeSet;

use bytes::Bytes;
use libprocess::http::{Answer, Request, Response};
use libprocess::{Context, Message, Upid};
use mesos_discovery::{AgentFeatures, ClusterFeatures};

use super::Master;

const REPORT_BYTES_MAX: usize = 4096;

impl Master {
    /// Handles [`AgentFeatures`]. It is decoded only if it is from a registered agent.
    pub(super) fn agent_features(&mut self, from: &Upid, _: &str, body: Bytes, _: &mut Context<Self>) {
        let agents = &self.cluster.agents;
        if let Some(agent) = agents.at(from).and_then(|id| agents.get(id))
            && agent.pid.certificate() == from.certificate()
            && body.len() <= REPORT_BYTES_MAX
            && let Ok(features) = AgentFeatures::decode(&body)
        {
            self.agent_features.insert(agent.id.clone(), features);
            if self.agent_features.len() > 2 * agents.registered.len() {
                self.agent_features.retain(|id, _| agents.get(id).is_some());
            }
        }
    }

    /// `GET /features`.
    pub(super) fn features(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        let agents = &self.cluster.agents;
        let (mut features, mut addresses) = (ClusterFeatures::default(), BTreeSet::new());
        for (id, agent) in agents.registered.iter() {
            addresses.insert(agent.pid.address().ip());
            for feature in self.agent_features.get(id).into_iter().flat_map(|it| &it.missing) {
                *features.missing.entry(*feature).or_default() += 1;
            }
        }
        features.agents = agents.registered.len() + agents.recovered.len();
        features.machines = addresses.len() + agents.recovered.len();
        Response::json(serde_json::json!(features).to_string()).into()
    }
}
