//! Executes the effects recorded by the cluster state machine.

use libprocess::Context;
use mesos_registry::Operation;
use uuid::Uuid;

use crate::actor::metrics::event_name;
use crate::actor::send::send_to_driver;
use crate::actor::streams::{heartbeat, v1_event};
use crate::actor::{HEARTBEAT_INTERVAL, Master};
use crate::cluster::effect::{Continuation, Effect, RequestId};
use crate::cluster::records::framework::Connection;

impl Master {
    pub(crate) fn perform(&mut self, effect: Effect, ctx: &mut Context<Self>) {
        match effect {
            Effect::SendToFramework { to, framework_id, event } => {
                if let Some(id) = &framework_id {
                    self.per_framework.count(&self.cluster, id, "events".into(), 1, ctx);
                    self.per_framework.count(&self.cluster, id, event_name(&event).into(), 1, ctx);
                }
                match to {
                    Connection::Driver(pid) => send_to_driver(&pid, event, ctx),
                    Connection::Stream(id) => {
                        self.write(&id, &v1_event(event, HEARTBEAT_INTERVAL.as_secs_f64()));
                    }
                }
            }
            Effect::Audit { from, mut entry } => {
                entry.address = from.and_then(|from| match from {
                    Connection::Driver(pid) => Some(pid.source_ip()),
                    Connection::Stream(id) => self.streams.address(&id),
                });
                self.setup.security.audit.record_call(*entry);
            }
            Effect::CloseStream(id) => self.streams.close(&id),
            Effect::Heartbeat(id) => self.heartbeat(id, ctx),
            Effect::Send { to, message } => self.send_in_order(to, message, ctx),
            Effect::Link(pid) => ctx.link(&pid),
            Effect::Observe { agent_id, pid } => {
                if let Some(observer) = &self.observer {
                    observer.call(move |observer, ctx| observer.watch(agent_id, pid, ctx));
                }
            }
            Effect::ObserveConnection { agent_id, pid } => {
                if let Some(observer) = &self.observer {
                    observer.call(move |observer, _| observer.set_connection(&agent_id, pid));
                }
            }
            Effect::StopObserving(agent_id) => {
                if let Some(observer) = &self.observer {
                    observer.call(move |observer, ctx| observer.unwatch(&agent_id, ctx));
                }
            }
            Effect::Allocator(call) => self.for_allocator.push(call),
            Effect::Convert(change) => self.convert(*change, ctx),
            Effect::Registry { operation, then, request_id } => {
                self.persist(operation, then, request_id, ctx)
            }
            Effect::Answer(request, outcome) => {
                if let Some(promise) = self.requests.remove(&request) {
                    promise.set(outcome);
                }
            }
            Effect::Changed(change) => {
                tracing::debug!("{change}");
                self.queue_change(&change, ctx);
                self.publish_to_subscribers(*change);
            }
            Effect::TaskEnded(task) => self.cluster.config.hooks.task_ended(&task.to_task()),
            Effect::Delay { after, then } => {
                self.start_timer(after, then, ctx);
            }
            Effect::Count(name) => self.count(name, ctx),
            Effect::AddToCounter(id, metric, n) => {
                self.per_framework.count(&self.cluster, &id, metric, n, ctx)
            }
            Effect::AddToGauge(id, metric, change) => {
                self.per_framework.add(&self.cluster, &id, metric, change, ctx)
            }
            Effect::UpdateRoleMetrics(id) => self.per_framework.update_role_gauges(&self.cluster, &id, ctx),
            Effect::RemoveFrameworkMetrics(id) => self.per_framework.forget(&self.cluster, &id, ctx),
        }
    }

    fn write(&mut self, id: &Uuid, event: &mesos_api::v1::scheduler::Event) {
        if let Err(error) = self.streams.write(id, event) {
            tracing::info!(stream = %id, %error, "event stream closed");
            self.cluster.stream_closed(id);
        }
    }

    /// Sends a heartbeat right after SUBSCRIBED, then periodically while the stream is open.
    fn heartbeat(&mut self, id: Uuid, ctx: &mut Context<Self>) {
        if self.streams.is_open(&id) {
            self.write_heartbeat(&id, ctx);
            self.heartbeat_later(id, ctx);
        }
    }

    fn heartbeat_later(&mut self, id: Uuid, ctx: &mut Context<Self>) {
        ctx.delay(HEARTBEAT_INTERVAL, move |master, ctx| {
            if master.catch_up(ctx) {
                master.heartbeat(id, ctx);
            } else if master.streams.is_open(&id) {
                // A heartbeat tells the scheduler that its master is alive, so none is sent without the
                // lease.
                master.heartbeat_later(id, ctx);
            }
        });
    }

    fn write_heartbeat(&mut self, id: &Uuid, ctx: &mut Context<Self>) {
        if let Some(framework_id) = self.cluster.frameworks.of_stream(id) {
            for metric in ["events", "events/heartbeat"] {
                self.per_framework.count(&self.cluster, framework_id, metric.into(), 1, ctx);
            }
        }
        self.write(id, &heartbeat());
        if !self.streams.is_open(id) {
            // The write closed the stream. Execute the resulting effects.
            self.act(ctx, |_| ());
        }
    }

    fn persist(
        &mut self,
        operation: Operation,
        then: Continuation,
        request_id: Option<RequestId>,
        ctx: &mut Context<Self>,
    ) {
        let written =
            ctx.dispatch(&self.registrar, move |registrar, ctx| registrar.apply(operation, ctx)).flatten();
        ctx.then(written, move |master, result, ctx| match result {
            Ok(Ok(outcome)) => {
                master.act_when_allowed(ctx, move |cluster| cluster.registry_done(then, request_id, outcome));
            }
            Ok(Err(error)) => master.registry_failed(error, ctx),
            // The registrar terminated. The contender is linked to it and handles that.
            Err(_) => {}
        });
    }
}
