//! Lists services, describes their instances, and lists what a [name](mesos_api::names) could mean.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::filter::{Filter, FilterError, JsonRow, sort_json, sort_order};
use mesos_api::names::{Candidate, Kind, Match, Object};
use mesos_api::views::{Facet, Page};
use serde_json::{Value, json};

use crate::core::{Instance, Life, ManagedService, Services, Task, Timestamp};
use crate::responses::{InstanceRow, LastFailure, ServiceDetail, ServiceRow};
use crate::scheduler::ServiceScheduler;
use crate::scheduler::api::{ApiError, ApiResult, Call, ok};
use crate::spec::{PathId, ServiceSpec};
use crate::stacks;

const ROWS: usize = 100;
const ROWS_MAX: usize = 1000;
/// The fields of a [`ServiceRow`] by which it can be filtered and sorted.
const COLUMNS: &[&str] =
    &["id", "stack", "state", "instances", "running", "healthy", "cpus", "mem", "runs", "secrets", "since"];

impl Call<'_, '_> {
    pub(super) fn service_detail(&self, id: &PathId) -> ApiResult {
        let (managed, _) = self.service(id)?;
        let crashes = Vec::from_iter(managed.status.crash_history.all().iter().map(|crash| LastFailure {
            at: crash.at,
            task_id: crash.task_id.clone(),
            host: crash.host.clone(),
            message: crash.cause.clone(),
        }));
        ok(&ServiceDetail {
            service: row(self.scheduler, id, managed, self.now),
            instances: managed
                .instances
                .values()
                .filter_map(|it| instance_row(self.scheduler, id, managed, it))
                .collect(),
            last_failure: last_failure(managed, &crashes),
            crashes,
            next_launch_at: Some(managed.delay.until).filter(|at| managed.to_launch > 0 && *at > self.now),
        })
    }

    pub(super) fn candidates(&self) -> ApiResult {
        let name = self.request.query.get("name").map_or("", String::as_str);
        let (mut stacks, mut all) = (BTreeSet::new(), Vec::new());
        for (id, managed) in self.visible().filter(|(_, managed)| !managed.is_being_deleted) {
            all.push((Kind::Service, id));
            all.extend(stacks.insert(&managed.stack).then_some((Kind::Stack, &managed.stack)));
        }
        ok(&Vec::from_iter(all.into_iter().filter_map(|(kind, id)| {
            let by = Match::of_path(name, id.as_str())?;
            Some(Candidate { object: Object { kind, id: id.to_string() }, by })
        })))
    }

    pub(super) fn service_rows(&self) -> ApiResult {
        let of = |name: &str| self.request.query.get(name).map(String::as_str).unwrap_or_default();
        let refuse = |why: FilterError| ApiError::new(400, why.to_string());
        let filter = Filter::parse(of("filter")).map_err(refuse)?;
        filter.check(COLUMNS, None).map_err(refuse)?;
        let order =
            sort_order(if of("sort").is_empty() { "id" } else { of("sort") }, COLUMNS).map_err(refuse)?;
        let services = self.visible().filter(|(_, managed)| !managed.is_being_deleted);
        let (mut total, mut rows) = (0, Vec::new());
        for (id, managed) in services {
            total += 1;
            let row = serde_json::to_value(row(self.scheduler, id, managed, self.now));
            let Ok(Value::Object(row)) = row else { continue };
            if filter.matches(&JsonRow(&row, &["id"]), self.now.0 as f64 / 1000.0) {
                rows.push(row);
            }
        }
        sort_json(&mut rows, order, |it| it);
        let matching = rows.len();
        let mut facets: BTreeMap<&str, usize> = BTreeMap::new();
        for state in rows.iter().filter_map(|row| row["state"].as_str()) {
            *facets.entry(state).or_default() += 1;
        }
        // A facet that matches every row would not narrow the result.
        let facets: Vec<_> = facets.into_iter().filter(|(_, rows)| *rows < matching).collect();
        let facets: Vec<_> = facets
            .iter()
            .map(|(state, rows)| Facet { term: format!("state:{state}"), rows: *rows })
            .collect();
        let (from, n) = (of("from").parse().unwrap_or(0), of("rows").parse().unwrap_or(ROWS).min(ROWS_MAX));
        let rows: Vec<_> = rows.iter().skip(from).take(n).collect();
        ok(&json!(Page { version: None, total, matching, facets, rows }))
    }
}

/// Returns the last of `crashes`, unless an instance was lost after it.
fn last_failure(managed: &ManagedService, crashes: &[LastFailure]) -> Option<LastFailure> {
    let crash = crashes.last();
    match &managed.last_failure {
        Some(failure)
            if crash
                .is_none_or(|crash| crash.task_id != failure.task_id && crash.at <= failure.timestamp) =>
        {
            Some(LastFailure {
                at: failure.timestamp,
                task_id: failure.task_id.clone(),
                host: failure.host.clone(),
                message: failure.message.clone(),
            })
        }
        _ => crash.cloned(),
    }
}

fn row(scheduler: &ServiceScheduler, id: &PathId, managed: &ManagedService, now: Timestamp) -> ServiceRow {
    let (services, is_held) = (&scheduler.services, scheduler.is_held());
    let running = || managed.instances.values().filter(|it| !is_held && services.is_up(it));
    let disconnected = managed.instances.values().filter(|it| services.is_disconnected(it));
    let disconnected_agents: BTreeSet<_> = disconnected.map(|it| it.agent_id.to_string()).collect();
    let is_alive =
        |alive: bool| running().filter(|it| it.task.as_ref().and_then(Task::is_alive) == Some(alive)).count();
    let (service, phase) = (managed.latest_spec(), services.phase(id));
    let blocked_by = if let stacks::Phase::Blocked(failed) = &phase { Some(failed.clone()) } else { None };
    let has_failed = matches!(phase, stacks::Phase::Failed(_));
    let state = if is_held {
        "unknown"
    } else if phase == stacks::Phase::Canary {
        "canary"
    } else if managed.has_given_up() || has_failed && managed.hold().is_some() {
        "failed"
    } else if blocked_by.is_some() {
        "blocked"
    } else if managed.status.wanted == 0
        && managed.status.schedule.as_ref().is_some_and(|timetable| timetable.status().next_run_at.is_some())
    {
        "scheduled"
    } else if managed.has_completed() {
        "finished"
    } else if managed.to_launch > 0 && managed.delay.until > now {
        "crashing"
    } else if managed.to_launch > 0 {
        "waiting"
    } else if !managed.is_done() {
        if has_failed { "failed" } else { "deploying" }
    } else if service.instances == 0 {
        "stopped"
    } else if !disconnected_agents.is_empty() {
        "disconnected"
    } else if managed.instances.values().any(|it| matches!(it.life, Life::Unreachable { .. })) {
        "unreachable"
    } else if running().count() < managed.status.wanted {
        "starting"
    } else if is_alive(false) > 0 {
        "unhealthy"
    } else {
        "running"
    };
    ServiceRow {
        id: id.as_str().to_owned(),
        state: state.to_owned(),
        stack: managed.stack.to_string(),
        pull_progress: services.pull_progress(id),
        instances: if managed.is_global() { managed.status.wanted } else { service.instances },
        running: running().count(),
        healthy: (!service.template.health_checks.is_empty()).then(|| is_alive(true)),
        disconnected_agents,
        is_held,
        cpus: service.template.resources.cpus,
        mem: service.template.resources.mem,
        // The latest version does not run until the service has moved to it.
        runs: runs(managed.target_spec()),
        blocked_by,
        secrets: service.secrets().map(str::to_owned).collect(),
        volumes: managed.target_spec().template.volumes.values().map(|mount| mount.path(id)).collect(),
        runs_once: service.mode.is_once(),
        schedule: managed.status.schedule.as_ref().map(|timetable| timetable.status().clone()),
        since: managed.changed_at.0 as f64 / 1000.0,
    }
}

fn instance_row(
    scheduler: &ServiceScheduler,
    id: &PathId,
    managed: &ManagedService,
    instance: &Instance,
) -> Option<InstanceRow> {
    let (task, is_stopped) = (instance.task.as_ref()?, instance.is_waiting());
    let state = match task.state {
        _ if scheduler.is_held() => "unknown".to_owned(),
        _ if scheduler.services.is_disconnected(instance) => "disconnected".to_owned(),
        _ if task.is_running() && task.is_alive() == Some(false) => "unhealthy".to_owned(),
        Some(state) => state.as_str_name().trim_start_matches("TASK_").to_ascii_lowercase(),
        None => "staging".to_owned(),
    };
    Some(InstanceRow {
        name: mesos_api::logs::source(Some(id.as_str()), &instance.task_id()),
        task_id: instance.task_id(),
        state,
        host: instance.host.clone(),
        agent_id: instance.agent_id.to_string(),
        ports: if is_stopped { Vec::new() } else { task.ports.clone() },
        since: (!is_stopped).then(|| task.started_at.unwrap_or(instance.staged_at)),
        is_current: instance.template_id == managed.status.template_id,
    })
}

/// See [`ServiceStatus::urls`](stacks::ServiceStatus::urls).
pub(super) fn urls(services: &Services, id: &PathId, status: &stacks::ServiceStatus) -> Vec<String> {
    let Some(managed) = services.all.get(id) else { return Vec::new() };
    let routes = managed.target_spec().ingress_routes(id).ok().flatten().unwrap_or_default();
    let has_tls = routes.routes.routers.values().any(|it| it.get("tls").is_some());
    let routed =
        routes.hosts.iter().map(|host| format!("{}://{host}", if has_tls { "https" } else { "http" }));
    let published = Vec::from_iter(status.addresses.iter().flat_map(|it| &it.ports));
    let host = managed.instances.values().find(|it| services.is_up(it)).map(|it| &it.host);
    let open =
        published.iter().filter(|it| it.protocol == mesos_discovery::Protocol::Tcp && !it.loopback_only);
    let ports = open.filter_map(|it| {
        Some(format!("{}://{}:{}", if it.port == 443 { "https" } else { "http" }, host?, it.port))
    });
    let direct = status.endpoints.first().filter(|_| published.is_empty() && routes.hosts.is_empty());
    routed.chain(ports).chain(direct.map(|it| format!("http://{it}"))).collect()
}

fn runs(ServiceSpec { template, .. }: &ServiceSpec) -> String {
    // `mesos show` has the digest.
    let image = template.image.as_ref().and_then(|it| it.name.split('@').next()).map(str::to_owned);
    image.or_else(|| template.process.command.as_ref().map(ToString::to_string)).unwrap_or_default()
}
