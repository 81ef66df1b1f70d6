//! The stacks API, under `/v1`. `openapi` lists its requests, and their bodies are in [`crate::stacks`] and [`crate::responses`].

pub(super) mod changes;
mod describe;
mod diff;
pub(super) mod openapi;
mod rows;
mod volumes;

use std::collections::BTreeSet;

use libprocess::http::{Method, Response, StatusCode};
use mesos_host::Parameter::{self, Flag, Number, Text};

use self::changes::Proposal;
use super::marathon::Group;
use super::{ApiError, ApiResult, Call, ok, path_id};
use crate::core::{Leftover, Promotion, Revision, Stack};
use crate::endpoints::RouteState;
use crate::spec::{Invalid, PathId, ServiceSpec};
use crate::stacks::{
    Apply, Cause, Change, Outcome, Phase, RevisionSummary, ServiceStatus, StackSpecs, StackStatus,
};

/// Returns the query parameters that `path`, relative to `/v1`, supports.
fn parameters(path: &[&str]) -> &'static [Parameter] {
    match path {
        ["stacks" | "specs", ..] => &[Number("revision")],
        ["promote", ..] => &[Flag("force"), Number("revision")],
        ["services"] => &[Text("filter"), Text("sort"), Number("from"), Number("rows")],
        ["names"] => &[Text("name"), Text("directory")],
        ["volumes"] => &[
            Text("id"),
            Text("role"),
            Text("host"),
            Text("moved"),
            Text("task"),
            Text("attach"),
            Flag("dry_run"),
        ],
        _ => &[],
    }
}

impl Call<'_, '_> {
    pub(super) fn stacks_api(&mut self, path: &[&str]) -> ApiResult {
        self.check_query(parameters(path))?;
        match (path, &self.request.method) {
            (["services"], &Method::GET) => self.service_rows(),
            (["services", id @ ..], &Method::GET) => self.service_detail(&path_id(id)?),
            (["names"], &Method::GET) => self.candidates(),
            (["volumes"], _) => self.volumes(),
            (["kill", task], &Method::POST) => self.kill_instance(task),
            (["apply"], &Method::POST) => self.apply(),
            (["stacks", id @ ..], &Method::GET) => self.stack_status(&path_id(id)?),
            (["specs", id @ ..], &Method::GET) => self.specs(&path_id(id)?),
            (["promote", id @ ..], &Method::POST) => {
                let id = self.changeable(id)?;
                let promotion =
                    Promotion { revision: self.requested_revision(), is_forced: self.has("force") };
                accepted(&id, self.scheduler.services.promote(&id, promotion, self.now))
            }
            (["run", id @ ..], &Method::POST) => {
                let id = self.changeable(id)?;
                accepted(&id, self.scheduler.services.start_run(&id, self.now))
            }
            (["apply" | "names"] | ["services" | "stacks" | "specs" | "promote" | "run" | "kill", ..], _) => {
                self.method_not_allowed()
            }
            _ => Err(self.no_such_path()),
        }
    }

    fn changeable(&self, id: &[&str]) -> Result<PathId, ApiError> {
        let id = path_id(id)?;
        self.check_change(&id)?;
        self.service(&id)?;
        Ok(id)
    }

    fn kill_instance(&mut self, task_id: &str) -> ApiResult {
        let found = self
            .scheduler
            .services
            .instance(task_id)
            .filter(|(id, it)| self.find(id).is_some() && it.task_id() == task_id);
        let missing =
            || ApiError::new(404, format!("no service has the instance `{}`", libprocess::quoted(task_id)));
        let (service, instance) = found.map(|(id, it)| (id.clone(), it.id.clone())).ok_or_else(missing)?;
        self.check_change(&service)?;
        self.scheduler.services.kill(&instance, self.now);
        self.scheduler.services.drive(&service, self.now);
        Ok(Response::new(StatusCode::ACCEPTED))
    }

    fn apply(&mut self) -> ApiResult {
        let body: Apply = serde_path_to_error::deserialize(self.body()?)
            .map_err(|error| Invalid::json(format!("/{}", error.path()), error.inner().to_string()))?;
        match body.change {
            Change::Import { .. } => self.apply_change(body).map_err(ApiError::with_marathons_paths),
            _ => self
                .apply_change(body)
                .map_err(|error| ApiError { body: error.body.with_field_names(), ..error }),
        }
    }

    fn apply_change(&mut self, body: Apply) -> ApiResult {
        if body.dry_run {
            self.planned_secrets = body.planned_secrets;
        }
        let Proposal { mut request, groups, warnings, followers } = self.proposal_for(body.change)?;
        self.check(&mut request, &groups)?;
        let services = &self.scheduler.services;
        let mut plan =
            describe::plan(services, &request, &services.plan(&request)?, |id| self.find(id).is_some());
        plan.warnings.extend(warnings);
        plan.followers = followers;
        for (id, new) in &groups {
            let lines = plan.groups.entry(id.to_string()).or_default();
            let [old, new] =
                [self.scheduler.adapter.groups.settings.get(id), new.as_ref()].map(Group::effect);
            diff::compare("", &old, &new, lines);
        }
        let bases = plan.stacks.iter().map(|(id, it)| (id, &it.base));
        if !body.if_revisions.is_empty() && !bases.eq(&body.if_revisions) {
            let is_changed =
                |id: &&String| plan.stacks.get(*id).map(|it| &it.base) != body.if_revisions.get(*id);
            let id = plan
                .stacks
                .keys()
                .chain(body.if_revisions.keys())
                .find(is_changed)
                .map_or("", String::as_str);
            let why = format!(
                "nothing was changed: someone has changed {} meanwhile; run this again",
                libprocess::quoted(id)
            );
            return Err(ApiError::new(409, why));
        }
        if !body.dry_run {
            self.submit(&request, &groups)?;
        }
        ok(&plan)
    }

    /// Finds the stack `id`, or the stack of the service `id`. A stack without a visible service does not exist.
    fn stack(&self, id: &PathId) -> Result<(&PathId, &Stack), ApiError> {
        let services = &self.scheduler.services;
        let found = services.stacks.get_key_value(services.all.get(id).map_or(id, |it| &it.stack));
        let is_visible = |stack: &Stack| stack.latest().members().any(|it| self.find(it).is_some());
        let missing = || ApiError::new(404, format!("there is no stack {id}, or you may not view it"));
        found.filter(|(_, it)| is_visible(it)).ok_or_else(missing)
    }

    fn requested_revision(&self) -> Option<u64> {
        self.request.query.get("revision")?.parse().ok()
    }

    /// The parameter `revision`, or else the latest revision.
    fn revision_number(&self, stack: &Stack) -> u64 {
        self.requested_revision().unwrap_or(stack.latest().number)
    }

    fn stack_status(&mut self, asked: &PathId) -> ApiResult {
        // A client asks right after its change, whose addresses must not appear confirmed.
        self.scheduler.directory.publish(&self.scheduler.services);
        let ((id, stack), services) = match self.stack(asked) {
            Ok(found) => (found, &self.scheduler.services),
            Err(missing) => return self.removal_status(asked).ok_or(missing).and_then(|it| ok(&it)),
        };
        let number = self.revision_number(stack);
        if number > stack.latest().number {
            return Err(no_revision(id, number));
        }
        let mut status = StackStatus {
            id: id.to_string(),
            outcome: if self.scheduler.is_held() {
                Some(Outcome::AwaitingRestore)
            } else {
                services.outcome(stack, number)
            },
            services: Default::default(),
            history: stack.revisions().iter().map(|it| self.summary(it)).collect(),
            last_good: stack.last_good().map(|it| it.number),
            unreachable_machines: services.unreachable_machines(id),
        };
        for member in stack.latest().members().filter(|it| self.find(it).is_some()) {
            let Some(mut service) = services.service_status(member) else { continue };
            service.addresses = self.scheduler.directory.table.addresses_of(member);
            if service.addresses.as_ref().is_some_and(|it| it.is_pending)
                && status.outcome == Some(Outcome::Good)
            {
                status.outcome = None;
            }
            service.urls = rows::urls(services, member, &service);
            status.services.insert(member.to_string(), service);
        }
        if let Some(success @ (Outcome::Good | Outcome::AwaitingPromotion)) = &status.outcome {
            // A client asks for a stack's only service when it means the stack.
            let asked = if stack.specs_of(stack.latest()).count() == 1 { id } else { asked };
            status.outcome = self.confirm(success.clone(), id, asked);
        }
        let is_meant = |id: &str| asked.as_str() == id || asked.as_str() == status.id;
        let down: BTreeSet<_> = status
            .services
            .iter()
            .filter(|(id, it)| is_meant(id) && is_down(it))
            .map(|(id, _)| id.clone())
            .collect();
        // A removal is complete whatever the other services do.
        let is_removal = stack.revision(number).is_some_and(|it| it.cause == Cause::Remove);
        if status.outcome == Some(Outcome::Good) && !down.is_empty() && !is_removal {
            status.outcome = Some(Outcome::Degraded(down));
        }
        ok(&status)
    }

    /// A revision has not succeeded before the ingress has its routes, and what it closes or stops is gone. `asked` is the stack,
    /// or the one service that the client waits for.
    fn confirm(&self, success: Outcome, stack: &PathId, asked: &PathId) -> Option<Outcome> {
        match (self.scheduler.directory.table.routes_of(stack), self.scheduler.services.leftover(asked)) {
            (RouteState::Applied, None) => Some(success),
            (RouteState::Pending, _) | (RouteState::Applied, Some(Leftover::Ending)) => None,
            (RouteState::Stale(why), _) => Some(Outcome::Unconfirmed(why)),
            (RouteState::Applied, Some(leftover)) => Some(Outcome::Unconfirmed(leftover.to_string())),
        }
    }

    /// Answers a client that follows the removal of a whole stack, while its routes, ports or tasks may remain.
    fn removal_status(&self, id: &PathId) -> Option<StackStatus> {
        let outcome = self.confirm(Outcome::Good, id, id);
        let is_followed = self.request.query.contains_key("revision") && self.check_change(id).is_ok();
        (is_followed && outcome != Some(Outcome::Good)).then(|| StackStatus {
            id: id.to_string(),
            outcome,
            services: Default::default(),
            history: Vec::new(),
            last_good: None,
            unreachable_machines: self.scheduler.services.unreachable_machines(id),
        })
    }

    fn summary(&self, revision: &Revision) -> RevisionSummary {
        let is_hidden = |id: &PathId| self.scheduler.services.all.contains_key(id) && self.find(id).is_none();
        let changes = revision.changes.iter().filter(|(id, _)| !is_hidden(id));
        RevisionSummary {
            number: revision.number,
            at: revision.at,
            author: revision.author.clone(),
            cause: revision.cause,
            state: revision.state.clone(),
            changes: changes.map(|(id, action)| (id.to_string(), *action)).collect(),
        }
    }

    fn specs(&self, id: &PathId) -> ApiResult {
        let (id, stack) = self.stack(id)?;
        let number = self.revision_number(stack);
        let revision = stack.revision(number).ok_or_else(|| no_revision(id, number))?;
        self.check_change(id)?;
        for (service, spec) in stack.specs_of(revision) {
            self.check_change(service)?;
            self.check_users(&spec.written)?;
        }
        let services =
            stack.specs_of(revision).map(|(id, spec)| (id.to_string(), ServiceSpec::clone(&spec.written)));
        let source = revision.source.clone();
        ok(&StackSpecs { id: id.to_string(), revision: number, services: services.collect(), source })
    }
}

fn is_down(service: &ServiceStatus) -> bool {
    matches!(service.phase, Phase::Degraded | Phase::Failed(_))
        || service.addresses.as_ref().is_some_and(|it| it.failure.is_some())
}

fn accepted(id: &PathId, result: Result<(), impl std::error::Error>) -> ApiResult {
    result.map_err(|why| ApiError::new(409, format!("{id} {why}")))?;
    Ok(Response::new(StatusCode::ACCEPTED))
}

fn no_revision(stack: &PathId, number: u64) -> ApiError {
    ApiError::new(
        404,
        format!("{stack} has no revision {number}; `mesos show {stack}` lists those that are kept"),
    )
}
