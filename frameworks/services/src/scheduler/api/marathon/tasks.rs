//! Handlers for `/v2/tasks` and `/v2/apps/…/tasks`.

use std::collections::{BTreeMap, BTreeSet};

use libprocess::http::{Method, Response, StatusCode};
use serde_json::{Value, json};

use super::definition::refuse_other_fields;
use super::{ApiError, ApiResult, Call, GroupEdits, deployed, ok, render};
use crate::core::{Instance, ManagedService, Request, assigned_ports};
use crate::spec::{Invalid, PathId};
use crate::stacks::Cause;

impl Call<'_, '_> {
    pub(super) fn tasks(&mut self, path: &[&str]) -> ApiResult {
        match (path, &self.request.method) {
            ([], &Method::GET) => self.list_tasks(),
            (["delete"], &Method::POST) => {
                let mut body = self.object()?;
                refuse_other_fields(&body, &["ids"])?;
                let ids: Vec<String> = serde_json::from_value(body.remove("ids").unwrap_or_default())
                    .map_err(|_| Invalid::json("/ids", "expected a list of strings"))?;
                let owner = |id: &str| self.find(self.scheduler.services.instance(id)?.0);
                if let Some(unknown) = ids.iter().find(|id| owner(id).is_none()) {
                    return Err(ApiError::new(400, format!("Invalid task id {unknown}")));
                }
                self.kill(&ids, false)
            }
            _ => self.method_not_allowed(),
        }
    }

    fn wants_text(&self) -> bool {
        self.request.header("Accept").is_some_and(|it| it.contains("text/plain") && !it.contains("json"))
    }

    /// Renders the plain-text format that early load balancer scripts read: one line per app port.
    fn as_text<'a>(&self, apps: impl Iterator<Item = (&'a PathId, &'a ManagedService)>) -> ApiResult {
        let pairs = self.request.query_string.split('&');
        let networks: Vec<_> = pairs.filter_map(|pair| pair.strip_prefix("containerNetworks=")).collect();
        let mut text = String::new();
        for (id, managed) in apps.filter(|(_, it)| !it.is_being_deleted) {
            let app = managed.latest_spec();
            let running = managed.instances.values().filter(|it| managed.is_published(it));
            let running = running.filter_map(|it| Some((it, it.task.as_ref()?)));
            let running: Vec<_> = running
                .map(|(it, task)| (it, task, assigned_ports(&app.template.network, &task.ports)))
                .collect();
            for (n, port) in app.template.network.ports.iter().enumerate() {
                text += &format!("{}\t{}\t", id.joined("_"), port.service);
                for (instance, task, ports) in &running {
                    let Some(port) = ports.get(n) else { continue };
                    let is_wanted = |network: &Option<String>| {
                        network.as_deref().is_some_and(|it| networks.contains(&it))
                    };
                    let inside = task.addresses.iter().find(|it| is_wanted(&it.network));
                    let reached = match (inside, port.host) {
                        (Some(address), _) => port.internal_port().map(|port| (&*address.ip, port)),
                        (None, host) => host.map(|port| (&*instance.host, port)),
                    };
                    text += &reached.map(|(host, port)| format!("{host}:{port}\t")).unwrap_or_default();
                }
                text += "\n";
            }
        }
        Ok(Response::text(StatusCode::OK, text))
    }

    fn list_tasks(&self) -> ApiResult {
        if self.wants_text() {
            return self.as_text(self.visible());
        }
        let query = self.request.query_string.split('&');
        let states: Vec<_> = query
            .filter_map(|pair| {
                ["status=", "status[]=", "status%5B%5D="].iter().find_map(|name| pair.strip_prefix(name))
            })
            .collect();
        let is_wanted = |running: bool| {
            states.is_empty() || states.contains(&if running { "running" } else { "staging" })
        };
        let apps = self.visible().filter(|(_, it)| !it.is_being_deleted);
        let tasks = apps.flat_map(|(id, managed)| {
            let instances =
                managed.instances.values().filter(|it| !it.is_waiting() && is_wanted(it.is_running()));
            instances.map(move |it| render::task(id, managed.latest_spec(), it))
        });
        ok(&json!({"tasks": tasks.collect::<Vec<_>>()}))
    }

    /// Lists or kills an app's instances, or the single instance `task`.
    pub(super) fn tasks_of(&mut self, id: &PathId, task: Option<&str>) -> ApiResult {
        let (managed, app) = self.service(id)?;
        let host = self.request.query.get("host");
        let is_meant = |it: &Instance| {
            let is_task = |task| it.id == task || it.task_id() == task;
            task.is_none_or(is_task) && host.is_none_or(|host| it.host == *host)
        };
        let instances: Vec<_> = managed.instances.values().filter(|it| is_meant(it)).collect();
        if task.is_some() && instances.is_empty() {
            return Err(ApiError::new(404, format!("Task '{}' does not exist", task.unwrap_or_default())));
        }
        match self.request.method {
            Method::GET if self.wants_text() => self.as_text([(id, managed)].into_iter()),
            Method::GET => ok(
                &json!({"tasks": instances.iter().map(|it| render::task(id, app, it)).collect::<Vec<_>>()}),
            ),
            Method::DELETE => {
                let ids: Vec<_> = instances.iter().map(|instance| instance.id.to_string()).collect();
                self.kill(&ids, task.is_some())
            }
            _ => self.method_not_allowed(),
        }
    }

    /// Kills instances. They are replaced unless `scale=true`. With `wipe=true`, their volumes are destroyed.
    fn kill(&mut self, ids: &[String], is_single: bool) -> ApiResult {
        let services = &self.scheduler.services;
        let mut seen = BTreeSet::new();
        let found = ids.iter().filter_map(|id| services.instance(id));
        let found: Vec<_> = found.filter(|(_, instance)| seen.insert(&instance.id)).collect();
        for (id, _) in &found {
            self.check_change(id)?;
        }
        let shown = |(id, instance): &(&PathId, &Instance)| {
            Some(render::task(
                id,
                services.all.get(*id).filter(|it| !it.is_being_deleted)?.latest_spec(),
                instance,
            ))
        };
        let killed: Vec<Value> = found.iter().filter_map(shown).collect();
        let owners: BTreeSet<_> = found.iter().map(|(owner, _)| (*owner).clone()).collect();
        let ids: BTreeSet<_> = found.iter().map(|(_, instance)| instance.id.clone()).collect();
        let fewer = |id: &PathId| {
            let managed = services.all.get(id)?;
            let is_killed = |it: &&Instance| ids.contains(&it.id) && !it.is_waiting();
            let n_killed = managed.instances.values().filter(is_killed).count();
            let n = managed.latest_spec().instances.saturating_sub(n_killed);
            Some((id.clone(), Some(managed.latest_spec().with_instances(n))))
        };
        let scales = self.has("scale");
        let changes: BTreeMap<_, _> = owners.iter().filter(|_| scales).filter_map(fewer).collect();
        let mut request = Request { services: changes, cause: Cause::Scale, ..Request::default() };
        // Validate first: nothing may be killed if the change is rejected.
        if scales {
            self.check(&mut request, &GroupEdits::new())?;
            self.check_locks(&request, false)?;
            self.scheduler.services.plan(&request)?;
        }
        for id in &ids {
            if self.has("wipe") {
                self.scheduler.services.wipe(id, self.now);
            } else if scales {
                self.scheduler.services.stop(id, self.now);
            } else {
                self.scheduler.services.kill(id, self.now);
            }
        }
        if scales {
            let started = self.update(request)?;
            return deployed(&started);
        }
        for id in &owners {
            self.scheduler.services.drive(id, self.now);
        }
        match (is_single, killed.first()) {
            (true, Some(task)) => ok(&json!({"task": task})),
            _ => ok(&json!({"tasks": killed})),
        }
    }
}
