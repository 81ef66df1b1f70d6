//! Leadership transitions: taking over, recovering the registry, and stepping down.

use std::time::Duration;

use libprocess::{Context, Id};
use mesos_allocator::{Allocation, AllocatorProcess};
use mesos_registry::{RegistrarError, Registry};

use super::{ALLOCATOR_ID, CAPABILITIES, Master, StopReason, whitelist};
use crate::cluster::Cluster;
use crate::health::{Health, Observer};

impl Master {
    /// Becomes the leader for `term`. The master starts serving once it has recovered the registry.
    pub(crate) fn lead(&mut self, term: u64, ctx: &mut Context<Self>) {
        self.leads = true;
        self.gate.set_term(term);
        let offers =
            ctx.defer(|master: &mut Master, allocation: Allocation, ctx| master.offer(allocation, ctx));
        let process = AllocatorProcess::new(self.setup.allocator.clone(), move |allocation| {
            offers.call(allocation);
        });
        match ctx.spawn(ALLOCATOR_ID, process) {
            Ok(pid) => {
                ctx.link(&pid);
                self.allocator = Some(pid);
                self.serve_health(ctx);
            }
            Err(error) => return self.fail(format!("the allocator cannot be started: {error}"), ctx),
        }
        let health = ctx.defer(|master: &mut Master, health: Health, ctx| match health {
            Health::Silent(id) => drop(master.act(ctx, |cluster| cluster.agent_pings_timed_out(&id))),
            Health::Answered(id) => master.act_when_allowed(ctx, move |cluster| cluster.agent_answered(&id)),
        });
        let observer = Observer::new(health, self.setup.ping_interval, self.setup.max_ping_timeouts);
        match ctx.spawn(Id::prefix("slave-observer"), observer) {
            Ok(pid) => {
                ctx.link(&pid);
                self.observer = Some(pid);
            }
            Err(error) => return self.fail(format!("the observer cannot be started: {error}"), ctx),
        }
        if self.setup.has_lists {
            self.poll_schedulers(ctx);
        }
        self.start_subscribers(ctx);
        self.watch_whitelist(ctx);
        let info = self.cluster.info.clone();
        let recovered =
            ctx.dispatch(&self.registrar, move |registrar, ctx| registrar.recover(info, ctx)).flatten();
        ctx.then(recovered, |master, result, ctx| match result {
            Ok(Ok(registry)) => master.recovered(registry, ctx),
            Ok(Err(error)) => master.registry_failed(error, ctx),
            // The registrar terminated. The contender is linked to it and handles that.
            Err(_) => {}
        });
    }

    /// Steps down or fails after a registry error. The operation may or may not have been applied, so the
    /// next leader must recover the registry.
    pub(crate) fn registry_failed(&mut self, error: RegistrarError, ctx: &mut Context<Self>) {
        if !matches!(error, RegistrarError::NotLeading { .. }) {
            return self.fail(error.to_string(), ctx);
        }
        (self.leads, self.elected) = (false, None);
        self.ended.call(StopReason::LostLead(ctx.upid().clone()));
    }

    /// Reloads the whitelist on a blocking thread, now and periodically.
    fn watch_whitelist(&mut self, ctx: &mut Context<Self>) {
        let Some(path) = self.whitelist.path.clone() else { return };
        let read = ctx.try_blocking(move || whitelist::read(&path));
        ctx.then(read, |master, read, ctx| {
            if let Ok(read) = read
                && let Some(hosts) = master.whitelist.take(read)
            {
                tracing::info!(hosts = hosts.len(), "the whitelist has changed");
                master.cluster.whitelist = Some(hosts.clone());
                if let Some(allocator) = &master.allocator {
                    allocator.call(move |allocator, ctx| {
                        allocator.apply(ctx, |state, _| {
                            state.update_whitelist(Some(hosts));
                            Ok(())
                        });
                    });
                }
            }
            ctx.delay(whitelist::INTERVAL, Self::watch_whitelist);
        });
    }

    fn recovered(&mut self, registry: Registry, ctx: &mut Context<Self>) {
        let unknown: Vec<_> = registry
            .minimum_capabilities()
            .filter(|name| !CAPABILITIES.contains(name))
            .map(str::to_owned)
            .collect();
        if !unknown.is_empty() {
            let unknown = unknown.join(", ");
            return self.fail(format!("the registry needs a master with the capabilities {unknown}"), ctx);
        }
        self.elected = Some(ctx.wall_time());
        let pid = ctx.upid().clone();
        // Recovery must precede all other events, even if the lease has just expired.
        self.act_before_others(ctx, move |cluster| match cluster.recover(&registry) {
            Ok(()) => tracing::info!(%pid, "the master serves"),
            Err(error) => cluster.fatal = Some(error.to_string()),
        });
        self.collect_garbage_later(ctx);
        self.watch_guarantees(ctx);
        self.watch_revoked_nodes(ctx);
    }

    fn watch_revoked_nodes(&mut self, ctx: &mut Context<Self>) {
        let Some(directory) = self.setup.security.managed.as_ref().map(|it| it.directory.get()) else {
            return;
        };
        if directory.nodes.values().any(|node| node.revoked) {
            self.act(ctx, |cluster| cluster.remove_revoked_agents(&directory));
        }
        ctx.delay(Duration::from_secs(1), Self::watch_revoked_nodes);
    }

    /// With `--preemption`, polls the allocator once per allocation interval for unsatisfied quota
    /// guarantees.
    fn watch_guarantees(&mut self, ctx: &mut Context<Self>) {
        let (Some(grace), Some(allocator)) = (self.setup.preemption_grace, &self.allocator) else { return };
        let starved = ctx.dispatch(allocator, |allocator, _| allocator.state().starved_roles());
        ctx.then(starved, move |master, starved, ctx| {
            master.act(ctx, |cluster| cluster.preempt_for(starved.unwrap_or_default(), grace));
            ctx.delay(master.setup.allocator.allocation_interval, Self::watch_guarantees);
        });
    }

    fn collect_garbage_later(&mut self, ctx: &mut Context<Self>) {
        ctx.delay(self.setup.registry_gc_interval, |master, ctx| {
            master.act(ctx, Cluster::collect_registry_garbage);
            master.collect_garbage_later(ctx);
        });
    }

    fn offer(&mut self, allocation: Allocation, ctx: &mut Context<Self>) {
        self.act_when_allowed(ctx, |cluster| {
            for framework in allocation.frameworks {
                cluster.offer(&framework.framework_id, framework.offers);
            }
            cluster.send_inverse_offers(allocation.inverse_offers);
        });
    }

    /// Fails after a short delay because a required process terminated. If the whole node is shutting down,
    /// the master terminates first and no failure is reported.
    pub(crate) fn fail_soon(&mut self, why: String, ctx: &mut Context<Self>) {
        ctx.delay(Duration::from_millis(100), move |master, ctx| master.fail(why, ctx));
    }

    /// Terminates the master after an unrecoverable error.
    pub(crate) fn fail(&mut self, why: String, ctx: &mut Context<Self>) {
        (self.leads, self.elected) = (false, None);
        self.ended.call(StopReason::Failed(why));
        ctx.terminate_self();
    }
}
