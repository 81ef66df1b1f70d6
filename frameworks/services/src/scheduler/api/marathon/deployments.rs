//! Handlers for `/v2/deployments` and `/v2/queue`.

use std::collections::BTreeSet;

use libprocess::http::{Method, Response, StatusCode};
use mesos_auth::Permissions;
use serde_json::{Value, json};

use super::plans::{StepAction, steps};
use super::responses::{
    self, DeploymentAction, LaunchDelay, Offer, OfferResource, Queue, QueueItem, UnusedOffer, fields,
};
use super::{ApiError, ApiResult, Call, GroupEdits, deployed, ok, path_id, render};
use crate::core::{ManagedService, Mismatch, Request, Revision};
use crate::spec::PathId;
use crate::stacks::Cause;

impl Call<'_, '_> {
    pub(super) fn deployments(&mut self, path: &[&str]) -> ApiResult {
        let all = self.scheduler.services.deployments();
        match (path, &self.request.method) {
            ([], &Method::GET) => {
                ok(&all.iter().filter_map(|(id, it)| self.deployment(id, it)).collect::<Vec<_>>())
            }
            ([id], &Method::DELETE) => {
                let found = all
                    .get(id)
                    .ok_or_else(|| ApiError::new(404, format!("DeploymentPlan {id} does not exist")))?;
                let services = &self.scheduler.services;
                let mut request = Request { cause: Cause::Rollback, ..Request::default() };
                for (stack, revision) in found {
                    let stack = &services.stacks[*stack];
                    let previous = stack.revision(revision.number - 1);
                    services.actions_of(revision).try_for_each(|(id, _)| self.check_change(id))?;
                    for id in revision.changes.keys() {
                        match previous.and_then(|it| Some((*it.services.get(id)?, stack.spec_in(it, id)?))) {
                            Some(version) => request.restore(id, version),
                            None => _ = request.services.insert(id.clone(), None),
                        }
                    }
                }
                if self.has("force") {
                    let stacks: Vec<_> = found.iter().map(|(id, _)| (*id).clone()).collect();
                    stacks.iter().for_each(|id| self.scheduler.services.cancel(id, self.now));
                    return Ok(Response::new(StatusCode::ACCEPTED));
                }
                self.check_rollback(&request.services)?;

                deployed(&self.update_unless_locked(request, &GroupEdits::new(), true)?)
            }
            _ => self.method_not_allowed(),
        }
    }

    /// Renders the part of a deployment that the client may see, if there is any.
    fn deployment(&self, id: &str, revisions: &[(&PathId, &Revision)]) -> Option<Value> {
        let services = &self.scheduler.services;
        let is_visible = |id: &PathId| services.audience(id).includes(&self.permissions);
        let actions =
            revisions.iter().flat_map(|(_, it)| services.actions_of(it)).filter(|(id, _)| is_visible(id));
        let steps = steps(actions, |_| 0);
        let is_current = |it: &StepAction| it.action != "StartApplication" && services.is_pending(&it.app);
        let current =
            steps.iter().position(|it| it.actions.iter().any(is_current)).or(steps.len().checked_sub(1))?;
        let shown = |it: &StepAction| DeploymentAction {
            action: it.action.to_owned(),
            app: it.app.to_string(),
            readiness_check_results: services.all.get(&it.app).map_or_else(|| json!([]), render::readiness),
        };
        let affected: BTreeSet<_> =
            steps.iter().flat_map(|step| &step.actions).map(|it| it.app.to_string()).collect();
        Some(json!(responses::Deployment {
            id: id.to_owned(),
            affected_apps: affected.into_iter().collect(),
            current_actions: steps[current].actions.iter().filter(|it| is_current(it)).map(shown).collect(),
            other: fields(json!({
                "version": revisions.first()?.1.version,
                "steps": steps,
                "affectedPods": [],
                "currentStep": current + 1,
                "totalSteps": steps.len(),
            })),
        }))
    }

    pub(super) fn queue(&mut self, path: &[&str]) -> ApiResult {
        match (path, &self.request.method) {
            ([], &Method::GET) => {
                let with_offers = self.request.query.get("embed").is_some_and(|it| it == "lastUnusedOffers");
                let waiting = self.visible().filter(|(_, managed)| managed.to_launch > 0);
                let items = waiting.filter_map(|(id, managed)| self.item(id, managed, with_offers));
                ok(&json!(Queue { queue: items.collect() }))
            }
            ([id @ .., "delay"], &Method::DELETE) => {
                let id = path_id(id)?;
                self.check_change(&id)?;
                let managed =
                    self.scheduler.services.all.get_mut(&id).filter(|managed| managed.to_launch > 0);
                let managed = managed.ok_or_else(|| {
                    ApiError::new(404, format!("Application {id} not found in tasks queue."))
                })?;
                managed.delay = Default::default();
                Ok(Response::new(StatusCode::NO_CONTENT))
            }
            _ => self.method_not_allowed(),
        }
    }

    fn item(&self, id: &PathId, managed: &ManagedService, with_offers: bool) -> Option<QueueItem> {
        let queue = &managed.queue;
        let left = managed.delay.until.0.saturating_sub(self.now.0).div_ceil(1000);
        let last = |mismatch| queue.rejected.values().filter(|(_, why, _)| *why == mismatch).count();
        let all = |mismatch| queue.reasons.get(&mismatch).copied().unwrap_or(0);
        let mut offers = json!({
            "processedOffersCount": queue.processed, "unusedOffersCount": queue.unused,
            "rejectSummaryLastOffers": funnel(queue.rejected.len(), last),
            "rejectSummaryLaunchAttempt": funnel(queue.processed, all),
        });
        for (name, at) in
            [("lastUnusedOfferAt", queue.last_unused_at), ("lastUsedOfferAt", queue.last_used_at)]
        {
            if let Some(at) = at {
                offers[name] = json!(at);
            }
        }
        let service = managed.latest_spec();
        let mut other = json!({"processedOffersSummary": offers});
        // Some clients fail on this field.
        if let Some(role) = service.role().filter(|role| *role != "*") {
            other["role"] = role.into();
        }
        let unused = queue.rejected.values().map(|(it, why, at)| UnusedOffer {
            offer: offer(it, &self.permissions),
            reason: vec![why.name()],
            timestamp: at.to_string(),
        });
        Some(QueueItem {
            app: self.dialect().shown(id, render::latest(&self.scheduler.services, id)?, &self.permissions),
            count: managed.to_launch,
            delay: LaunchDelay { time_left_seconds: left, overdue: left == 0 },
            since: queue.since.map(|at| at.to_string()),
            last_unused_offers: with_offers.then(|| unused.collect()),
            other: fields(other),
        })
    }
}

/// Builds Marathon's rejection summary, in which each reason applies only to the offers that passed the
/// earlier ones.
fn funnel(mut processed: usize, declined: impl Fn(Mismatch) -> usize) -> Vec<Value> {
    let step = |reason: Mismatch| {
        let declined = declined(reason);
        let shown = json!({"reason": reason.name(), "declined": declined, "processed": processed});
        processed = processed.saturating_sub(declined);
        shown
    };
    let mut steps: Vec<_> = Mismatch::ALL.into_iter().map(step).collect();
    // Never the reason, but clients expect it.
    steps.push(json!({"reason": "DeclinedScarceResources", "declined": 0, "processed": processed}));
    steps
}

/// Renders an offer without the reservations of roles that the client may not see.
fn offer(offer: &mesos_api::v1::Offer, permissions: &Permissions) -> Offer {
    let is_visible = |it: &&mesos_api::v1::Resource| {
        it.reservations
            .last()
            .is_none_or(|it| permissions.allow(mesos_auth::Action::ViewRole, Some(it.role())))
    };
    let resource = |it: &mesos_api::v1::Resource| {
        let role = it.reservations.last().map_or("*", |reservation| reservation.role());
        let scalar = it.scalar.as_ref().map(|scalar| scalar.value);
        let other = scalar.is_none().then(|| amount(None, it.ranges.as_ref(), it.set.as_ref()));
        let other = other.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        OfferResource { name: it.name.clone(), role: role.to_owned(), scalar, other }
    };
    let attribute = |it: &mesos_api::v1::Attribute| {
        let value = match &it.text {
            Some(text) => ("text", json!(text.value)),
            None => amount(it.scalar.as_ref(), it.ranges.as_ref(), it.set.as_ref()),
        };
        with(json!({"name": it.name}), value)
    };
    let other = fields(json!({
        "id": offer.id.to_string(), "hostname": offer.hostname, "agentId": offer.agent_id.to_string(),
        "attributes": offer.attributes.iter().map(attribute).collect::<Vec<_>>(),
    }));
    Offer { resources: offer.resources.iter().filter(is_visible).map(resource).collect(), other }
}

fn with(mut object: Value, (name, value): (&str, Value)) -> Value {
    object[name] = value;
    object
}

fn amount(
    scalar: Option<&mesos_api::v1::value::Scalar>,
    ranges: Option<&mesos_api::v1::value::Ranges>,
    set: Option<&mesos_api::v1::value::Set>,
) -> (&'static str, Value) {
    if let Some(scalar) = scalar {
        return ("scalar", json!(scalar.value));
    }
    if let Some(set) = set {
        return ("set", json!(set.item));
    }
    let ranges = ranges.iter().flat_map(|it| &it.range);
    ("ranges", ranges.map(|it| json!({"begin": it.begin, "end": it.end})).collect())
}
