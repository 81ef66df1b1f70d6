//! Tasks that run once, for jobs: with everything that an app has but ports and health checks.

use std::collections::BTreeMap;

use api::v1::{Offer, TaskInfo};

use super::offers::{is_in_maintenance, take};
use super::pool::Pool;
use super::{Instance, Moment, Phase, constraints, launch};
use crate::services::definition::{App, Constraint, PathId, Service};

/// What is left of an offer.
pub(crate) struct Room<'a> {
    offer: &'a Offer,
    pool: Pool,
}

impl<'a> Room<'a> {
    /// `None` if the agent is in maintenance.
    pub(crate) fn new(offer: &'a Offer, now: Moment) -> Option<Room<'a>> {
        (!is_in_maintenance(offer, now)).then(|| Room { offer, pool: Pool::new(offer) })
    }

    /// Whether the constraints hold and the amounts may suffice. Much faster than [`take`](Self::take), and needed before it.
    pub(crate) fn admits(&self, app: &App, constraints: &[Constraint]) -> bool {
        let left = |name: &str| -> f64 {
            self.pool.0.iter().filter(|it| it.name == name).map(api::resources::amount).sum()
        };
        let needs = [("cpus", app.cpus), ("mem", app.mem), ("disk", app.disk), ("gpus", app.gpus.into())];
        // Amounts are rounded to thousandths.
        needs.iter().all(|(name, amount)| *amount <= left(name) + 0.001)
            && constraints::hold(constraints, self.offer, std::iter::empty(), None)
    }

    /// The task of an app, if there is room for it. Its environment has the variables of the app only.
    pub(crate) fn take(&mut self, name: &str, task_id: &str, app: App) -> Option<TaskInfo> {
        let service = Service::App(Box::new(app));
        let mut instance = Instance {
            id: task_id.to_owned(),
            launches: 0,
            agent_id: self.offer.agent_id.to_string(),
            host: self.offer.hostname.clone(),
            agent_address: None,
            region: None,
            zone: None,
            role: "*".to_owned(),
            version: Moment::default(),
            config: Moment::default(),
            staged_at: Moment::default(),
            fields: BTreeMap::new(),
            tasks: Vec::new(),
            volumes: Vec::new(),
            phase: Phase::Active,
            is_wiped: false,
            spare_since: None,
            has_been_healthy: false,
            awaits_check: false,
            is_ready: false,
            readiness: None,
        };
        let mut left = self.pool.clone();
        let taken = take(&service, &mut instance, &mut left, None, Moment::default()).ok()?;
        self.pool = left;
        let app = service.as_app()?;
        let mut task = launch::task(&PathId::root(), app, &instance, self.offer, taken);
        (task.name, task.task_id, task.discovery) = (name.to_owned(), task_id.into(), None);
        let variables = task.command.iter_mut().flat_map(|command| &mut command.environment);
        variables.for_each(|it| it.variables.retain(|variable| app.env.contains_key(&variable.name)));
        Some(task)
    }
}
