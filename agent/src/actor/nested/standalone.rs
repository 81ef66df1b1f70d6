//! Containers without an executor. No framework knows of them, and they outlive the agent.

use std::time::Duration;

use api::resources::Resources;
use api::v1::{ContainerId, Resource};
use libprocess::Context;
use libprocess::http::StatusCode;

use super::Refused;
use crate::actor::Agent;
use crate::checkpoint::{FORKED_PID, Write};
use crate::containers::ContainerConfig;
use crate::recovery::PastContainer;

/// For how long one can ask how such a container has ended.
const REMEMBERED: Duration = Duration::from_secs(60);

/// An operator may use what no framework has reserved.
pub(super) fn check(resources: &[Resource]) -> Result<(), Refused> {
    let all = Resources::from_checked(resources);
    let wrong = all.iter().find(|entry| {
        entry.reservation_role().is_some() || entry.persistence().is_some() || entry.is_revocable()
    });
    wrong.map_or(Ok(()), |entry| {
        let why = format!("A container without an executor can use neither reserved nor revocable resources, but names {entry}");
        Err((StatusCode::BAD_REQUEST, why))
    })
}

impl Agent {
    /// So that the next agent finds it.
    pub(super) fn note_standalone(&mut self, config: &ContainerConfig) {
        // An earlier container may have had this id.
        self.keep(self.workload.settings.layout.standalone(&config.id).into());
        let user = config.user.clone().unwrap_or_default();
        self.write(Write::text(self.workload.settings.layout.user_of_standalone(&config.id), user));
    }

    pub(super) fn standalone_ended(&mut self, id: &ContainerId, ctx: &mut Context<Self>) {
        if id.parent.is_some() {
            return;
        }
        let [sandbox, meta] = self.workload.settings.layout.standalone(id);
        if let Some(helpers) = &self.helpers {
            helpers.collector.call(move |collector, ctx| {
                collector.schedule(vec![sandbox], ctx);
                collector.remove_now(vec![meta], ctx);
            });
        }
        let id = id.clone();
        ctx.delay(REMEMBERED, move |agent, _| agent.forget_nested(&id));
    }

    /// Goes on with those of an earlier agent.
    pub(in crate::actor) fn recover_standalone(
        &mut self,
        past: Vec<(PastContainer, Option<String>)>,
        ctx: &mut Context<Self>,
    ) {
        for (PastContainer { id, info }, user) in past {
            let [sandbox, meta] = self.workload.settings.layout.standalone(&id);
            let config = ContainerConfig {
                id,
                container: info,
                sandbox,
                user,
                forked_pid: Some(meta.join(FORKED_PID)),
                ..ContainerConfig::default()
            };
            self.recover_nested(config, ctx);
        }
    }
}
