//! Standalone containers. They have no executor or framework, and survive agent restarts.

use std::time::Duration;

use libprocess::Context;
use libprocess::http::StatusCode;
use mesos_api::resources::Resources;
use mesos_api::v1::{ContainerId, Resource};
use mesos_containerizer::ContainerConfig;

use super::Refused;
use crate::actor::Agent;
use crate::task_log::record::ContainerCheckpoint;

/// How long the exit status of a standalone container stays available.
const EXIT_STATUS_RETENTION: Duration = Duration::from_secs(60);

/// Rejects reserved resources, persistent volumes and revocable resources.
pub(super) fn check(resources: &[Resource]) -> Result<(), Refused> {
    let all = Resources::from_checked(resources);
    let wrong = all.iter().find(|entry| {
        entry.reservation_role().is_some() || entry.persistence().is_some() || entry.is_revocable()
    });
    wrong.map_or(Ok(()), |entry| {
        let why = format!("A container without an executor can use neither reserved nor revocable resources, but requests {entry}");
        Err((StatusCode::BAD_REQUEST, why))
    })
}

impl Agent {
    pub(super) fn standalone_terminated(&mut self, id: &ContainerId, ctx: &mut Context<Self>) {
        if id.parent.is_some() {
            return;
        }
        let sandbox = self.workload.settings.layout.standalone(id);
        if let Some(helpers) = &self.helpers {
            helpers.collector.call(move |collector, ctx| collector.schedule(vec![sandbox], ctx));
        }
        self.remove_checkpoint(id, ctx);
        let id = id.clone();
        ctx.delay(EXIT_STATUS_RETENTION, move |agent, _| agent.forget_nested(&id));
    }

    /// Recovers the standalone containers launched before the agent restarted.
    pub(in crate::actor) fn recover_standalone(
        &mut self,
        recovered: Vec<ContainerCheckpoint>,
        ctx: &mut Context<Self>,
    ) {
        for ContainerCheckpoint { id, info, user } in recovered {
            let sandbox = self.workload.settings.layout.standalone(&id);
            let config = ContainerConfig {
                id,
                container: info,
                sandbox,
                user,
                is_checkpointed: true,
                ..ContainerConfig::default()
            };
            self.recover_nested(config, ctx);
        }
    }
}
