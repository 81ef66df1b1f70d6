//! Answers the requests that only the schedulers which this master hosts may send, because they affect all teams.

use bytes::Bytes;
use libprocess::{Context, Message, Upid};
use mesos_api::release::ReleaseRequest;
use mesos_capacity::CapacityRequest;

use super::Master;

impl Master {
    pub(super) fn capacity_request(&mut self, from: &Upid, _: &str, body: Bytes, ctx: &mut Context<Self>) {
        if from.is_on_same_node(ctx.upid())
            && let Ok(request) = CapacityRequest::decode(&body)
        {
            ctx.reply(self.cluster.capacity(&request, self.setup.cluster_name.clone().unwrap_or_default()));
            self.act_on_message(ctx, move |cluster| cluster.capacity_requested(request));
        }
    }

    pub(super) fn release_request(&mut self, from: &Upid, _: &str, body: Bytes, ctx: &mut Context<Self>) {
        if from.is_on_same_node(ctx.upid())
            && let Ok(request) = ReleaseRequest::decode(&body)
        {
            let status = self.act(ctx, |cluster| cluster.release_reservations(&request));
            ctx.reply(status.unwrap_or_default());
        }
    }
}
