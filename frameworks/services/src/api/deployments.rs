//! `/v2/deployments` and `/v2/queue`.

use libprocess::http::{Method, Response, StatusCode};
use serde_json::{Value, json};

use super::apps::path_id;
use super::{Answered, Call, Failure, deployed, ok, shapes};
use crate::services::core::{Action, Deployment, Managed, Mismatch, Request};

impl Call<'_, '_> {
    pub(super) fn deployments(&mut self, path: &[&str]) -> Answered {
        match (path, &self.request.method) {
            ([], &Method::GET) => ok(&self
                .marathon
                .services
                .deployments
                .iter()
                .map(|it| self.deployment(it))
                .collect::<Vec<_>>()),
            ([id], &Method::DELETE) => {
                let deployment = self.marathon.services.deployments.iter().find(|it| it.id == **id);
                for id in deployment.iter().flat_map(|deployment| deployment.before.keys()) {
                    self.check_change(id)?;
                }
                let deployment = deployment
                    .ok_or_else(|| Failure::new(404, format!("DeploymentPlan {id} does not exist")))?;
                if self.has("force") {
                    self.marathon.services.give_up(id, self.now);
                    return Ok(Response::new(StatusCode::ACCEPTED));
                }
                // The change back takes the place of the deployment.
                let services = deployment.before.clone();
                self.check_rollback(&services)?;
                let started = self.update(Request { services, force: true, ..Request::default() })?;
                deployed(&started)
            }
            _ => self.other_method(),
        }
    }

    fn deployment(&self, deployment: &Deployment) -> Value {
        let current = |action: &Action| {
            let mut shown = json!(action);
            let managed = self.marathon.services.all.get(&action.id);
            shown["readinessCheckResults"] = managed.map_or_else(|| json!([]), shapes::readiness);
            shown
        };
        let actions = || deployment.steps.iter().flat_map(|step| &step.actions);
        let affected = |is_pod: bool| {
            let mut ids: Vec<_> = actions().filter(|it| it.is_pod == is_pod).map(|it| &it.id).collect();
            ids.sort();
            ids.dedup();
            json!(ids)
        };
        json!({
            "id": deployment.id, "version": deployment.version, "affectedApps": affected(false),
            "affectedPods": affected(true), "steps": deployment.steps,
            "currentActions": deployment.actions().iter().map(current).collect::<Vec<_>>(),
            "currentStep": deployment.current + 1, "totalSteps": deployment.steps.len(),
        })
    }

    pub(super) fn queue(&mut self, path: &[&str]) -> Answered {
        match (path, &self.request.method) {
            ([], &Method::GET) => {
                let with_offers = self.request.query.get("embed").is_some_and(|it| it == "lastUnusedOffers");
                let waiting = self.marathon.services.all.iter().filter(|(_, managed)| managed.to_launch > 0);
                let items = waiting.map(|(_, managed)| self.item(managed, with_offers));
                ok(&json!({"queue": items.collect::<Vec<_>>()}))
            }
            ([id @ .., "delay"], &Method::DELETE) => {
                let id = path_id(id)?;
                self.check_change(&id)?;
                let managed = self.marathon.services.all.get_mut(&id).filter(|managed| managed.to_launch > 0);
                let managed = managed.ok_or_else(|| {
                    Failure::new(404, format!("Application {id} not found in tasks queue."))
                })?;
                managed.delay = Default::default();
                Ok(Response::new(StatusCode::NO_CONTENT))
            }
            _ => self.other_method(),
        }
    }

    fn item(&self, managed: &Managed, with_offers: bool) -> Value {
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
        let kind = if service.is_pod() { "pod" } else { "app" };
        let mut item = json!({
            kind: &**service, "count": managed.to_launch, "delay": {"timeLeftSeconds": left, "overdue": left == 0},
            "since": queue.since, "processedOffersSummary": offers,
        });
        // Some clients do not know this field.
        if let Some(role) = service.role().filter(|role| *role != "*") {
            item["role"] = role.into();
        }
        if with_offers {
            let unused = queue
                .rejected
                .values()
                .map(|(it, why, at)| json!({"offer": offer(it), "reason": [why.name()], "timestamp": at}));
            item["lastUnusedOffers"] = unused.collect();
        }
        item
    }
}

/// Each reason is tried on what has passed those before.
fn funnel(mut processed: usize, declined: impl Fn(Mismatch) -> usize) -> Vec<Value> {
    let step = |reason: Mismatch| {
        let declined = declined(reason);
        let shown = json!({"reason": reason.name(), "declined": declined, "processed": processed});
        processed = processed.saturating_sub(declined);
        shown
    };
    Mismatch::ALL.into_iter().map(step).collect()
}

fn offer(offer: &api::v1::Offer) -> Value {
    let resource = |it: &api::v1::Resource| {
        let role = it.reservations.last().map_or("*", |reservation| reservation.role());
        let value = amount(it.scalar.as_ref(), it.ranges.as_ref(), it.set.as_ref());
        with(json!({"name": it.name, "role": role}), value)
    };
    let attribute = |it: &api::v1::Attribute| {
        let value = match &it.text {
            Some(text) => ("text", json!(text.value)),
            None => amount(it.scalar.as_ref(), it.ranges.as_ref(), it.set.as_ref()),
        };
        with(json!({"name": it.name}), value)
    };
    json!({
        "id": offer.id.to_string(), "hostname": offer.hostname, "agentId": offer.agent_id.to_string(),
        "resources": offer.resources.iter().map(resource).collect::<Vec<_>>(),
        "attributes": offer.attributes.iter().map(attribute).collect::<Vec<_>>(),
    })
}

fn with(mut object: Value, (name, value): (&str, Value)) -> Value {
    object[name] = value;
    object
}

fn amount(
    scalar: Option<&api::v1::value::Scalar>,
    ranges: Option<&api::v1::value::Ranges>,
    set: Option<&api::v1::value::Set>,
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
