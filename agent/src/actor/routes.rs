//! Connects the master's service table to [`Routes`](crate::router::Routes).

use bytes::Bytes;
use libprocess::{Context, Upid};
use mesos_discovery::RouterStatus;

use super::Agent;

impl Agent {
    pub(super) fn table_update(&mut self, from: &Upid, _: &str, body: Bytes, ctx: &mut Context<Self>) {
        if self.admit_from_master(&from.with_id(mesos_api::MASTER_ID), "service table", ctx)
            && let Some(helpers) = &self.helpers
        {
            let info = self.workload.info.clone();
            helpers.routes.call(|routes, ctx| routes.update(info, body, ctx));
        }
    }

    pub(super) fn report_routes(&mut self, status: RouterStatus, ctx: &mut Context<Self>) {
        if let Some(master) = self.registration.registered_with() {
            ctx.send(master.with_id(mesos_discovery::RELAY_ID), status);
        }
    }
}
