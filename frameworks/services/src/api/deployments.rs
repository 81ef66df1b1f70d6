//! Handlers for `/v2/deployments` and `/v2/queue`.

use std::collections::BTreeSet;

use libprocess::http::{Method, Response, StatusCode};
use mesos_auth::Permissions;
use serde_json::{Value, json};

use super::apps::path_id;
use super::{ApiError, ApiResult, Call, Dialect, deployed, ok, render};
use crate::access::Audience;
use crate::core::{Action, Deployment, ManagedService, Mismatch, Request, Step};
use crate::definition::App;
use crate::responses::{
    self, DeploymentAction, LaunchDelay, Offer, OfferResource, Queue, QueueItem, UnusedOffer, fields,
};

impl Call<'_, '_> {
    pub(super) fn deployments(&mut self, path: &[&str]) -> ApiResult {
        match (path, &self.request.method) {
            ([], &Method::GET) => ok(&self
                .marathon
                .services
                .deployments
                .iter()
                .filter_map(|it| self.deployment(it))
                .collect::<Vec<_>>()),
            ([id], &Method::DELETE) => {
                let deployment = self.marathon.services.deployments.iter().find(|it| it.id == **id);
                for id in deployment.iter().flat_map(|deployment| deployment.before.keys()) {
                    self.check_change(id)?;
                }
                let deployment = deployment
                    .ok_or_else(|| ApiError::new(404, format!("DeploymentPlan {id} does not exist")))?;
                if self.has("force") {
                    self.marathon.services.stop_deployment(id, self.now);
                    return Ok(Response::new(StatusCode::ACCEPTED));
                }
                // The rollback replaces the deployment.
                let services = deployment.before.clone();
                self.check_rollback(&services)?;
                let started =
                    self.update(Request { services, force: true, reverts: true, ..Request::default() })?;
                deployed(&started)
            }
            _ => self.method_not_allowed(),
        }
    }

    /// Renders the part of a deployment that the client may see, if there is any.
    fn deployment(&self, deployment: &Deployment) -> Option<Value> {
        let is_visible = |action: &&Action| {
            let current = self.marathon.services.all.get(&action.id).map(|it| &**it.service());
            let service = current.or_else(|| deployment.before.get(&action.id)?.as_ref());
            Audience::of(service).includes(&self.permissions)
        };
        let visible =
            |step: &Step| Step { actions: step.actions.iter().filter(is_visible).cloned().collect() };
        let steps: Vec<_> = deployment.steps.iter().map(visible).collect();
        if steps.iter().all(|step| step.actions.is_empty()) {
            return None;
        }
        let current = |action: &Action| {
            let managed = self.marathon.services.all.get(&action.id);
            DeploymentAction {
                action: action.name().to_owned(),
                app: action.id.to_string(),
                readiness_check_results: managed.map_or_else(|| json!([]), render::readiness),
            }
        };
        let affected: BTreeSet<_> =
            steps.iter().flat_map(|step| &step.actions).map(|it| it.id.to_string()).collect();
        Some(json!(responses::Deployment {
            id: deployment.id.clone(),
            affected_apps: affected.into_iter().collect(),
            current_actions: deployment.actions().iter().filter(is_visible).map(current).collect(),
            other: fields(json!({
                "version": deployment.version, "steps": steps, "affectedPods": [],
                "currentStep": deployment.current + 1, "totalSteps": deployment.steps.len(),
            })),
        }))
    }

    pub(super) fn queue(&mut self, path: &[&str]) -> ApiResult {
        match (path, &self.request.method) {
            ([], &Method::GET) => {
                let with_offers = self.request.query.get("embed").is_some_and(|it| it == "lastUnusedOffers");
                let waiting = self.visible().filter(|(_, managed)| managed.to_launch > 0);
                let items = waiting.map(|(_, managed)| self.item(managed, with_offers));
                ok(&json!(Queue { queue: items.collect() }))
            }
            ([id @ .., "delay"], &Method::DELETE) => {
                let id = path_id(id)?;
                self.check_change(&id)?;
                let managed = self.marathon.services.all.get_mut(&id).filter(|managed| managed.to_launch > 0);
                let managed = managed.ok_or_else(|| {
                    ApiError::new(404, format!("Application {id} not found in tasks queue."))
                })?;
                managed.delay = Default::default();
                Ok(Response::new(StatusCode::NO_CONTENT))
            }
            _ => self.method_not_allowed(),
        }
    }

    fn item(&self, managed: &ManagedService, with_offers: bool) -> QueueItem {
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
        let service = managed.service();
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
        let mut app = App::clone(service);
        if self.dialect() == Dialect::Marathon {
            app.extensions = Default::default();
        }
        QueueItem {
            app,
            count: managed.to_launch,
            delay: LaunchDelay { time_left_seconds: left, overdue: left == 0 },
            since: queue.since.map(|at| at.to_string()),
            last_unused_offers: with_offers.then(|| unused.collect()),
            other: fields(other),
        }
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
    Mismatch::ALL.into_iter().map(step).collect()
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
