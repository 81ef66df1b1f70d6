//! Answers the batch queue's [`CapacityRequest`].

use bytes::Bytes;
use libprocess::{Context, Message, Upid};
use mesos_capacity::CapacityRequest;

use super::Master;

impl Master {
    /// Answers only the scheduler that this master hosts: a claim affects all teams, and the response describes them.
    pub(super) fn capacity_request(&mut self, from: &Upid, _: &str, body: Bytes, ctx: &mut Context<Self>) {
        if from.is_on_same_node(ctx.upid())
            && let Ok(request) = CapacityRequest::decode(&body)
        {
            let queue = request.framework_id.as_str().into();
            ctx.reply(self.cluster.capacity(&queue, self.setup.cluster_name.clone().unwrap_or_default()));
            self.act_on_message(ctx, move |cluster| cluster.set_claim(&queue, request));
        }
    }
}
