//! The allocator actor, which runs allocation cycles and delivers their offers.
//!
//! The master updates the state machine through [`AllocatorProcess::apply`]. A rejected update is logged and
//! ignored: the caller is the master in the same process, which has no one to report the error to either.
//!
//! **Scheduling of cycles.** An event that adds candidate agents enqueues one cycle at the back of the
//! mailbox. Further events only add candidates, so they are batched into that cycle. A periodic cycle
//! considers all agents once per allocation interval, measured from the end of one cycle to the start of the
//! next.

use std::collections::BTreeMap;

use libprocess::metrics::Stopwatch;
use libprocess::{Context, Process, Time, quoted};

use crate::metrics::Metrics;
use crate::{Allocation, Allocator, AllocatorError, Options, Quota};

/// The allocator as a process; spawn it as `allocator`.
///
/// ```no_run
/// # use mesos_allocator::{AllocatorProcess, Options, Allocation};
/// # use libprocess::{Context, Process};
/// # struct Master;
/// # impl Process for Master {
/// fn initialize(&mut self, ctx: &mut Context<Self>) {
///     let offers = ctx.defer(|master: &mut Master, allocation: Allocation, ctx| {});
///     let process = AllocatorProcess::new(Options::default(), move |allocation| {
///         offers.call(allocation);
///     });
///     let allocator = ctx.spawn("allocator", process).expect("nothing else is called `allocator`");
///     // Later, in any handler:
///     allocator.call(|allocator, ctx| allocator.apply(ctx, |state, _| Ok(state.pause())));
/// }
/// # }
/// ```
pub struct AllocatorProcess {
    state: Allocator,
    offers: Box<dyn Fn(Allocation) + Send>,
    /// Measures the queueing latency of the pending cycle. `None` if no cycle is queued.
    queued: Option<Stopwatch>,
    metrics: Option<Metrics>,
}

impl AllocatorProcess {
    /// Creates the actor. `offers` is called with the result of each cycle that makes offers.
    pub fn new(options: Options, offers: impl Fn(Allocation) + Send + 'static) -> AllocatorProcess {
        AllocatorProcess {
            state: Allocator::new(options),
            offers: Box::new(offers),
            queued: None,
            metrics: None,
        }
    }

    /// Returns the allocator's state machine.
    pub fn state(&self) -> &Allocator {
        &self.state
    }

    /// Applies `change` to the state machine and enqueues a cycle if one is due. Errors are logged.
    pub fn apply(
        &mut self,
        ctx: &mut Context<Self>,
        change: impl FnOnce(&mut Allocator, Time) -> Result<(), AllocatorError>,
    ) {
        let done = change(&mut self.state, ctx.now());
        self.after(done, ctx);
    }

    /// Calls [`Allocator::recover`] and starts the timer that resumes allocation after the recovery timeout.
    pub fn recover(&mut self, n_agents: usize, quotas: BTreeMap<String, Quota>, ctx: &mut Context<Self>) {
        let waits = self.state.recover(n_agents, quotas);
        if waits == Ok(true) {
            let timeout = self.state.options().recovery_timeout;
            tracing::info!(
                n_agents,
                ?timeout,
                "quotas are set; suspending allocation until agents reregister"
            );
            ctx.delay(timeout, |allocator, ctx| {
                allocator.state.end_recovery();
                allocator.after(Ok(()), ctx);
            });
        }
        self.after(waits.map(drop), ctx);
    }

    /// Logs the error, if any, and enqueues a cycle if one is due and none is queued.
    fn after(&mut self, done: Result<(), AllocatorError>, ctx: &mut Context<Self>) {
        if let Err(error) = done {
            tracing::error!(error = %quoted(&error), "the allocator rejected an update");
        }
        if self.state.is_due() && self.queued.is_none() {
            self.queued = self.metrics.as_ref().map(|metrics| metrics.run_latency.start());
            ctx.pid().call(Self::run_queued);
        }
    }

    fn run_queued(&mut self, ctx: &mut Context<Self>) {
        if let Some(waited) = self.queued.take() {
            waited.stop();
        }
        self.run(ctx);
    }

    fn run_on_interval(&mut self, ctx: &mut Context<Self>) {
        self.state.consider_all_agents();
        self.run(ctx);
        // Update even while allocation is suspended, so that the gauges show the unsatisfied quotas.
        self.update_role_metrics(ctx);
        ctx.delay(self.state.options().allocation_interval, Self::run_on_interval);
    }

    fn update_role_metrics(&mut self, ctx: &mut Context<Self>) {
        if let Some(metrics) = &mut self.metrics {
            metrics.update_roles(&self.state, ctx);
        }
    }

    fn run(&mut self, ctx: &mut Context<Self>) {
        // A periodic cycle may already have handled this cycle's candidates.
        if !self.state.is_due() {
            return;
        }
        let stopwatch = self.metrics.as_ref().map(|metrics| metrics.run.start());
        let allocation = self.state.cycle(ctx.now(), ctx.rng());
        stopwatch.map(Stopwatch::stop);
        if let Some(metrics) = &self.metrics {
            metrics.runs.inc();
        }
        self.update_role_metrics(ctx);
        if !allocation.is_empty() {
            let (frameworks, offers) = (allocation.frameworks.len(), allocation.n_offers());
            tracing::debug!(frameworks, offers, "allocated");
            (self.offers)(allocation);
        }
    }
}

impl Process for AllocatorProcess {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.metrics = Some(Metrics::new(ctx));
        Self::install_explanations(ctx);
        ctx.delay(self.state.options().allocation_interval, Self::run_on_interval);
    }
}
