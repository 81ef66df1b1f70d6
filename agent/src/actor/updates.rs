//! Connects the status update manager to the master: forwards checkpointed updates and relays their
//! acknowledgements.

use libprocess::Context;
use mesos_api::batches;
use mesos_api::internal::{StatusUpdate, StatusUpdateBatchMessage, StatusUpdateMessage};
use mesos_api::v1::ContainerId;
use mesos_checkpoint::journal;

use super::Agent;
use crate::status_updates::TaskKey;

impl Agent {
    /// Forwards checkpointed updates to the master. The status update manager retries each until it is acknowledged.
    pub(super) fn forward(&mut self, mut updates: Vec<StatusUpdate>, ctx: &mut Context<Self>) {
        for update in &mut updates {
            self.workload.record_forwarded(update);
            if let Some(latest) = self.workload.latest_state(update) {
                update.latest_state = Some(latest as i32);
            }
        }
        let Some(master) = self.registration.registered_with() else { return };
        let pid = Some(ctx.upid().to_string());
        let messages = updates.into_iter().map(|update| StatusUpdateMessage { update, pid: pid.clone() });
        if self.registration.accepts_batches {
            batches::send(master, messages.collect(), |messages| StatusUpdateBatchMessage { messages }, ctx);
        } else {
            messages.for_each(|message| ctx.send(master, message));
        }
    }

    /// Sends the progress of a pull, or `None` for its end. Reports are not retried, because the next update replaces them.
    pub(super) fn report_pull(
        &mut self,
        container_id: &ContainerId,
        progress: Option<&str>,
        ctx: &mut Context<Self>,
    ) {
        let Some(master) = self.registration.registered_with().cloned() else { return };
        for update in self.act(ctx, |workload| workload.pull_reports(container_id, progress)) {
            ctx.send(&master, StatusUpdateMessage { update, pid: None });
        }
    }

    pub(super) fn acknowledged(&mut self, key: TaskKey, uuid: Vec<u8>, ctx: &mut Context<Self>) {
        let Some(helpers) = &self.helpers else { return };
        let at = key.clone();
        let acknowledged = ctx
            .dispatch(&helpers.updates, move |manager, ctx| manager.acknowledge(&at, &uuid, ctx))
            .flatten();
        ctx.then(acknowledged, move |agent, acknowledged, ctx| match acknowledged {
            Ok(Ok(true)) => {
                agent.act(ctx, |workload| {
                    workload.terminal_update_acknowledged(&key.framework_id, &key.task_id)
                });
                agent.exit_if_shut_down(ctx);
            }
            Ok(Err(error)) => tracing::info!(%error, "ignoring an acknowledgement"),
            Ok(Ok(false)) | Err(_) => {}
        });
    }

    /// Calls `f` once all status updates received so far have been written.
    pub(crate) fn after_updates(&mut self, f: impl FnOnce() + Send + 'static, ctx: &mut Context<Self>) {
        journal::then(self, |agent, _| {
            let Some(helpers) = &agent.helpers else { return };
            helpers.updates.call(|manager, ctx| manager.after_updates(f, ctx));
        });
        journal::run(self, ctx);
    }

    pub(super) fn pause_updates(&mut self) {
        if let Some(helpers) = &self.helpers {
            helpers.updates.call(|manager, _| manager.pause());
        }
    }

    pub(super) fn resume_updates(&mut self) {
        if let Some(helpers) = &self.helpers {
            helpers.updates.call(|manager, ctx| manager.resume(ctx));
        }
    }
}
