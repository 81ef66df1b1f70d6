//! Releases the reservations of the services scheduler without an offer. See [`mesos_api::release`].

use mesos_api::release::{Progress, ReleaseRequest, ReleaseStatus};

use super::feedback::is_terminal;
use crate::cluster::Cluster;

impl Cluster {
    /// Takes the next step for each reservation in `request`.
    pub(crate) fn release_reservations(&mut self, request: &ReleaseRequest) -> ReleaseStatus {
        let mut status = ReleaseStatus::default();
        let Some(framework) = self.frameworks.get(&request.framework_id.as_str().into()) else {
            return status;
        };
        for (owner, reservation) in &request.reservations {
            if let Some(agent) = self.agents.get(&reservation.agent_id.as_str().into())
                && !agent.is_absent()
                && agent.operations.values().all(|it| is_terminal(&it.latest_status))
            {
                status.0.insert(owner.clone(), Progress::Released);
            }
        }
        let mut steps = Vec::new();
        for agent in self.agents.registered().values() {
            for (owner, operation) in request.operations(&agent.total) {
                status.0.insert(owner, Progress::Pending(agent.id.to_string()));
                if !agent.is_absent()
                    && self.authorize_operation(&framework.info, &agent.id, &operation).is_ok()
                {
                    steps.push((agent.id.clone(), operation));
                }
            }
        }
        for (agent_id, operation) in steps {
            if let Err(error) = self.convert_free(&agent_id, operation) {
                tracing::debug!(agent = %agent_id, %error, "a reservation cannot be released yet");
            }
        }
        status
    }
}
