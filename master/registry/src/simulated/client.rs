//! A simulated client that admits and removes agents, and retries each request until it gets an outcome.

use std::sync::Arc;
use std::time::Duration;

use mesos_api::v1::AgentInfo;
use rand::RngExt as _;

use super::{Group, Request, agent};
use crate::{Refused, RegistryOperation};

impl Group {
    /// Admits a new agent, or changes an agent whose last change was acknowledged.
    pub(super) fn request(&mut self) {
        let idle: Vec<usize> =
            self.acknowledged.keys().copied().filter(|n| !self.requested.contains_key(n)).collect();
        let (n, admit) = if idle.is_empty() || self.rng.random_bool(0.5) {
            self.n_agents += 1;
            (self.n_agents, true)
        } else {
            let n = idle[self.rng.random_range(0..idle.len())];
            (n, !self.acknowledged[&n])
        };
        let info = AgentInfo { id: Some(agent(n)), hostname: "h".repeat(100), ..Default::default() };
        let kind = if admit {
            RegistryOperation::AdmitAgent(info)
        } else {
            RegistryOperation::RemoveAgent(agent(n))
        };
        self.requested.insert(n, admit);
        self.requests.push(Request { agent: n, kind, n_asked: 0, answer: Arc::default(), asked_at: None });
    }

    /// Collects responses, and retries requests that have none.
    pub(super) fn poll_client(&mut self) {
        let now = self.sim.now();
        for mut request in std::mem::take(&mut self.requests) {
            let answer = request.answer.lock().take();
            if let Some(Ok(Ok(outcome))) = answer {
                // An earlier attempt that got no response may have taken effect.
                let is_done = match &outcome {
                    Ok(()) => true,
                    Err(Refused::AlreadyAdmitted(_) | Refused::NotAdmitted(_)) => request.n_asked > 1,
                    Err(_) => false,
                };
                assert!(is_done, "agent {}: {:?} gives {outcome:?}", request.agent, request.kind);
                if let Some(admitted) = self.requested.remove(&request.agent) {
                    self.acknowledged.insert(request.agent, admitted);
                }
                self.n_acknowledged += 1;
                continue;
            }
            let waits =
                answer.is_none() && request.asked_at.is_some_and(|at| now - at < Duration::from_millis(700));
            if !waits {
                self.ask(&mut request);
            }
            self.requests.push(request);
        }
    }

    fn ask(&mut self, request: &mut Request) {
        let n = self.rng.random_range(0..self.nodes.len());
        let Some(pid) = self.pids[n].clone() else { return };
        request.n_asked += 1;
        request.asked_at = Some(self.sim.now());
        request.answer = Arc::default();
        let operation = request.kind.clone().into();
        let answer = Arc::clone(&request.answer);
        self.sim
            .dispatch(&pid, move |registrar, ctx| registrar.apply(operation, ctx))
            .flatten()
            .on_complete(move |result| *answer.lock() = Some(result.map_err(|_| ())));
    }
}
