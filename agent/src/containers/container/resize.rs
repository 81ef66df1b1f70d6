//! A container gets other resources while it runs.

use api::v1::task_status::Reason;
use api::v1::{Resource, TaskState};
use libprocess::{Context, Future, Promise};

use super::{Container, LaunchFailure, State};
use crate::containers::docker::is_for_docker;
use crate::containers::launch::{self, Way};
use crate::containers::{Ceiling, Termination};
use crate::error::with_causes;

impl Container {
    pub(in crate::containers) fn has_started(&mut self, ctx: &mut Context<Self>) {
        (self.turn, self.launcher) = (None, None);
        self.has_started = true;
        if is_for_docker(self.config.container.as_ref()) {
            // The engine may have been pulling the image until now.
            self.catch_up(ctx);
        }
    }

    /// Applies changes from the time when the container was not there yet.
    pub(super) fn catch_up(&mut self, ctx: &mut Context<Self>) {
        if self.resources != self.config.resources || self.limits != self.config.limits {
            drop(self.update(self.resources.clone(), self.limits, ctx));
        }
    }

    /// Changes the resources that the container may use. Settled when all isolators have applied the change.
    pub(in crate::containers) fn update(
        &mut self,
        resources: Vec<Resource>,
        limits: Ceiling,
        ctx: &mut Context<Self>,
    ) -> Future<()> {
        let before = std::mem::replace(&mut self.resources, resources.clone());
        self.limits = limits;
        if !matches!(self.state, State::Waiting(_) | State::Running) {
            return Future::ready(());
        }
        let has_started = self.has_started;
        let updated = self.starting(ctx, move |settings, config, isolation| {
            let first = || settings.tracker.processes(&config.id).into_iter().take(2).next_back();
            let way = match settings.has("filesystem/linux") {
                // Its processes still see the mounts of the host. There is another update when the executor has registered.
                true if !has_started => Way::Plan,
                // With a namespace for processes, the first one is outside of it.
                true => first().map_or(Way::Plan, Way::of_running),
                false => Way::Links,
            };
            if !is_for_docker(config.container.as_ref()) {
                launch::hide_volumes(settings, config, &before, &resources, &way);
                launch::show_volumes(settings, config, &resources, &way, true)?;
            }
            Ok::<_, LaunchFailure>(isolation.update(&resources, limits)?)
        });
        let (promise, done) = Promise::new();
        ctx.then(updated, |container, updated, ctx| {
            if let Ok(Err(error)) = updated {
                container.failure.get_or_insert_with(|| Termination {
                    state: Some(TaskState::TaskGone),
                    reason: Some(Reason::ContainerUpdateFailed),
                    message: with_causes(&error),
                    ..Default::default()
                });
                container.destroy(ctx);
            }
            promise.set(());
        });
        // The agent waits for this, and must not wait for an engine that does not answer.
        if is_for_docker(self.config.container.as_ref()) { Future::ready(()) } else { done }
    }
}
