//! Puts the edits of a request into words, and finds what puts requests or data at risk.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::json;

use super::diff;
use crate::core::{Edit, Edits, Group, Request, Services};
use crate::definition::extensions::update::UpdatePolicy;
use crate::definition::extensions::volumes::name_label;
use crate::definition::{App, Limit};
use crate::stacks::{Action, Plan, ServicePlan, StackPlan};

pub(super) fn plan(services: &Services, request: &Request, edits: &Edits) -> Plan {
    let mut plan = Plan::default();
    let mut n_changed = 0;
    for (stack, edits) in edits {
        let base = services.stacks.get(stack).map_or(0, |it| it.latest().number);
        let revision = base + u64::from(services.revises(stack, edits, request.cause));
        let described = edits.iter().map(|(id, edit)| (id.to_string(), service(edit)));
        plan.stacks.insert(stack.to_string(), StackPlan { base, revision, services: described.collect() });
        for (id, edit) in edits {
            let new = edit.new.as_ref().map(|it| &*it.app);
            // The new image is not known yet, and is taken to have the volumes of the old image.
            let risks = edit.old.as_ref().zip(new).map(|(old, new)| match &old.image {
                Some(image) => risks_to_data(&old.effective(), &new.with_image(image)),
                None => risks_to_data(&old.app, new),
            });
            let risks = risks.unwrap_or_default();
            plan.needs_confirmation |= edit.action == Action::Remove || !risks.is_empty();
            n_changed += usize::from(matches!(edit.action, Action::Replace | Action::Scale | Action::Update));
            let is_new = edit.old.as_ref().zip(new).is_none_or(|(old, new)| !old.app.has_same_template(new));
            let advice = new.filter(|_| is_new).into_iter().flat_map(advice);
            plan.warnings.extend(risks.into_iter().chain(advice).map(|it| format!("{id}: {it}")));
        }
    }
    plan.needs_confirmation |= n_changed > 1;
    for (id, new) in &request.groups {
        let document = |it: Option<&Group>| {
            let Group { dependencies, enforce_role, .. } = it.cloned().unwrap_or_default();
            json!({"dependencies": dependencies, "enforceRole": enforce_role})
        };
        let lines = plan.groups.entry(id.to_string()).or_default();
        diff::compare("", &document(services.groups.get(id)), &document(new.as_ref()), lines);
    }
    plan
}

fn service(Edit { action, old, new }: &Edit) -> ServicePlan {
    let (summary, details) = match (old.as_ref(), new.as_ref()) {
        (None, Some(new)) => (created(&new.app), provisions(&new.app)),
        (Some(old), Some(new)) => {
            let mut details = diff::between(&old.app, &new.app);
            if let (Some(old), Some(new)) = (&old.image, &new.image) {
                diff::compare("digest", &json!(old.digest), &json!(new.digest), &mut details);
            }
            (changed(*action, &old.effective(), &new.app), details)
        }
        (Some(old), None) => {
            let deleted = persistent_volumes(&old.app).map(|it| {
                format!("the data in its persistent volumes will be deleted: {it} of each instance")
            });
            (format!("removed, with {}", instances(&old.app)), deleted.into_iter().collect())
        }
        (None, None) => ("is being removed".to_owned(), Vec::new()),
    };
    ServicePlan { action: *action, summary, details }
}

fn changed(action: Action, old: &App, new: &App) -> String {
    let replaces = match new.upgrade_strategy.maximum_over_capacity == 0.0 || old.stops_first() {
        _ if old.is_scheduled() && new.is_scheduled() => "changes its later runs".to_owned(),
        _ if old.instances == 0 || new.instances == 0 => "changes".to_owned(),
        _ if new.extensions.lifecycle.once => "runs, unless it has a result for this spec".to_owned(),
        true if has_downtime(old, new) => {
            format!("replaces {}, with downtime: it stops first", instances(old))
        }
        _ => format!("replaces {}", instances(old)),
    };
    match action {
        Action::Replace => replaces,
        Action::Pull => format!("if its tag has moved, {replaces}"),
        Action::Retry => "has failed, and is tried again".to_owned(),
        Action::Unchanged => "unchanged".to_owned(),
        _ => "changes".to_owned(),
    }
}

/// Returns whether an upgrade that stops first stops all instances at once.
fn has_downtime(old: &App, new: &App) -> bool {
    let parallelism = new.extensions.update.map_or(0, |it| it.parallelism);
    let may_stop_all = new.upgrade_strategy.minimum_health_capacity == 0.0
        && (parallelism == 0 || parallelism >= new.instances);
    let must_stop = old.instances == 1 && (old.stops_first() || new.stops_first());
    (may_stop_all || must_stop)
        && new.extensions.update.is_none_or(|it| it.canaries == 0)
        && !new.extensions.lifecycle.global
}

fn instances(app: &App) -> String {
    let plural = if app.instances == 1 { "" } else { "s" };
    let scope = if app.extensions.lifecycle.global { " on every agent" } else { "" };
    format!("{} instance{plural}{scope}", app.instances)
}

/// `3 instances of nginx:1, each with cpus 0.5 and 128 MB`
fn created(app: &App) -> String {
    let image = app.docker().map(|it| format!(" of {}", it.image)).unwrap_or_default();
    let is_unlimited =
        matches!(app.resource_limits.as_ref().and_then(|it| it.mem.as_ref()), Some(Limit::Word(_)));
    let least = if is_unlimited { "at least " } else { "" };
    format!("{}{image}, each with {least}cpus {} and {} MB", instances(app), app.cpus, app.mem)
}

/// Lists what a new service may use, opens, keeps and uploads.
fn provisions(app: &App) -> Vec<String> {
    let (extensions, limits) = (&app.extensions, app.resource_limits.clone().unwrap_or_default());
    let amount = |limit: Option<Limit>| limit.map(|it| it.amount()).filter(|it| it.is_finite());
    let amounts =
        [amount(limits.cpus).map(|it| format!("cpus {it}")), amount(limits.mem).map(|it| format!("{it} MB"))];
    let rates = limits.rates.iter().map(|(rate, n)| format!("{rate} {n}"));
    let per_agent = persistent_volumes(app).filter(|_| extensions.lifecycle.global);
    let lists: [(&str, Vec<String>); 8] = [
        ("limits", amounts.into_iter().flatten().chain(rates).collect()),
        ("gpus", (app.gpus > 0).then(|| app.gpus.to_string()).into_iter().collect()),
        ("schedule", extensions.lifecycle.schedule.iter().map(|it| it.cron.clone()).collect()),
        ("ports", extensions.network.ports.iter().map(|it| it.published.to_string()).collect()),
        (
            "host ports",
            extensions.network.fixed_ports.iter().filter(|it| **it > 0).map(u16::to_string).collect(),
        ),
        ("volumes", extensions.volumes.iter().map(|(path, it)| format!("{} at {path}", it.name)).collect()),
        ("volumes on each agent, deleted with the service", per_agent.into_iter().collect()),
        ("files", extensions.process.files.keys().cloned().collect()),
    ];
    let lists = lists.iter().filter(|(_, items)| !items.is_empty());
    lists.map(|(name, items)| format!("{name}: {}", items.join(", "))).collect()
}

/// Lists the volumes of each instance, such as `logs at /var/log (10 MB)`. `None` if there are none.
fn persistent_volumes(app: &App) -> Option<String> {
    let shown = app.persistent_volumes().map(|(path, volume)| match app.labels.get(&name_label(path)) {
        Some(name) => format!("{name} at {path} ({} MB)", volume.size),
        None => format!("{path} ({} MB)", volume.size),
    });
    shown.reduce(|all, one| format!("{all}, {one}"))
}

/// Returns each relative `hostPath`, which is in the sandbox, with the path at which the program sees it.
fn sandbox_mounts(app: &App) -> impl Iterator<Item = (&str, &str)> {
    let volumes = app.container.iter().flat_map(|it| &it.volumes);
    let sources = volumes.filter_map(|it| Some((it.host_path.as_deref()?, it.container_path.as_str())));
    sources
        .filter(|(source, _)| !source.starts_with('/'))
        .map(|(source, target)| (source.trim_start_matches("./"), target))
}

fn is_persistent(app: &App, path: &str) -> bool {
    app.persistent_volumes().any(|(volume, _)| Path::new(path).starts_with(volume.trim_start_matches("./")))
}

/// Returns the name, the target and the subpath of each mount whose data is kept.
fn mounts(app: &App) -> BTreeSet<(&str, &str, Option<&str>)> {
    let own = sandbox_mounts(app)
        .filter(|(source, _)| is_persistent(app, source))
        .map(|(name, path)| (name, path, None));
    let named = app
        .extensions
        .volumes
        .iter()
        .map(|(path, it)| (it.name.as_str(), path.as_str(), it.subpath.as_deref()));
    own.chain(named).collect()
}

/// Returns the ways in which a change hides data from a program, or gives a volume its second writer.
fn risks_to_data(old: &App, new: &App) -> Vec<String> {
    let (before, after) = (mounts(old), mounts(new));
    let mut lost: BTreeSet<_> = before.difference(&after).map(|&(name, path, _)| (name, path)).collect();
    for &(name, path, _) in before.intersection(&after) {
        // A new mount inside a volume hides that part of it.
        let nested = after.difference(&before).filter(|(_, inner, _)| Path::new(inner).starts_with(path));
        lost.extend(nested.map(|&(_, inner, _)| (name, inner)));
    }
    let lost = lost.into_iter().map(|(name, path)| {
        format!("the volume `{name}` is no longer mounted at {path}. Its data is kept, but a program that still uses {path} will not find it")
    });
    // A database's lock file does not protect it, because each container has its own process IDs.
    let is_scaled_out = old.instances <= 1 && new.instances > 1 && new.stops_first();
    let shared = new.extensions.volumes.values().find(|it| is_scaled_out && !it.read_only).map(|it| {
        format!(
            "all instances will write to the same files in the volume `{}`, which corrupts a database",
            it.name
        )
    });
    lost.chain(shared).collect()
}

/// Returns what a spec is likely to get wrong.
fn advice(app: &App) -> impl Iterator<Item = String> {
    [unchecked_port(app), unplaced_writer(app), outside_the_image(app)].into_iter().flatten()
}

fn unchecked_port(app: &App) -> Option<String> {
    let default = UpdatePolicy::default();
    let secs = app.extensions.update.unwrap_or(default).min_healthy_seconds;
    let is_checked = !app.health_checks.is_empty() || !app.readiness_checks.is_empty();
    let has_fallback = app.instances > 1 || app.upgrade_strategy.maximum_over_capacity > 0.0;
    (!app.extensions.network.ports.is_empty() && !is_checked && has_fallback && secs <= default.min_healthy_seconds).then(|| {
        format!("no health check, so an upgrade loses requests if it takes over {secs} s to listen; add `healthcheck` or --check")
    })
}

fn unplaced_writer(app: &App) -> Option<String> {
    let is_placed = app.constraints.iter().any(|it| matches!(&*it.operator, "IS" | "LIKE" | "CLUSTER"))
        || app.extensions.lifecycle.global
        || app.has_named_volumes()
        || app.has_persistent_volumes();
    let path = app.sole_writers_host_path().filter(|_| !is_placed)?;
    Some(format!(
        "a replacement may start on another agent, without the data in {path}. Unless all agents share that path, use a named volume or a constraint"
    ))
}

fn outside_the_image(app: &App) -> Option<String> {
    app.docker()?;
    let relative = app.persistent_volumes().map(|(path, _)| path).filter(|it| !it.starts_with('/'));
    let mut unmapped = relative.filter(|path| {
        !sandbox_mounts(app).any(|(source, _)| Path::new(source).starts_with(path.trim_start_matches("./")))
    });
    if let Some(path) = unmapped.next() {
        return Some(format!(
            "the volume `{path}` is mounted at $MESOS_SANDBOX/{path}. If the image keeps its data elsewhere, that data is lost at each restart: use the absolute path as containerPath"
        ));
    }
    let (path, _) = sandbox_mounts(app).find(|(source, _)| !is_persistent(app, source))?;
    Some(format!(
        "the hostPath `{path}` is in the sandbox and not in a persistent volume, so changes to it are lost at each restart"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn app(fields: Value) -> App {
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn a_change_that_hides_data_or_adds_a_writer_is_a_risk() {
        let with = |n: usize, volumes: Value| App {
            upgrade_strategy: crate::definition::UpgradeStrategy::STOP_FIRST,
            ..app(json!({"instances": n, "extensions": {"volumes": volumes}}))
        };
        let db = json!({"/a": {"name": "db"}});
        for (n, volumes, n_risks) in [
            (1, db.clone(), 0),
            (3, db.clone(), 1),
            (3, json!({"/a": {"name": "db", "readOnly": true}}), 0),
            (1, json!({"/b": {"name": "db"}}), 1),
            (1, json!({"/a": {"name": "other"}}), 1),
            (1, json!({"/a": {"name": "db", "subpath": "x"}}), 1),
            (1, json!({"/a": {"name": "db"}, "/a/b": {"name": "new"}}), 1),
        ] {
            assert_eq!(
                risks_to_data(&with(1, db.clone()), &with(n, volumes.clone())).len(),
                n_risks,
                "{n} {volumes}"
            );
        }
    }

    #[test]
    fn data_that_would_miss_its_volume_gets_a_warning() {
        let at = |path| json!({"containerPath": path, "persistent": {"size": 1}});
        let mapped = json!({"containerPath": "/data", "hostPath": "./data/db"});
        let on_host = |mode| json!({"containerPath": "/data", "hostPath": "/srv", "mode": mode});
        for (volumes, n) in [
            (json!([at("data")]), 1),
            (json!([at("/data")]), 0),
            (json!([at("data"), mapped]), 0),
            (json!([mapped]), 1),
            (json!([on_host("RW")]), 1),
            (json!([on_host("RO")]), 0),
        ] {
            let app = app(json!({"container": {"docker": {"image": "a"}, "volumes": volumes}}));
            assert_eq!(advice(&app).count(), n, "{volumes}");
        }
    }

    #[test]
    fn the_plan_says_when_stopping_first_means_downtime() {
        let stops_first = |n: usize, parallelism: usize| {
            let strategy = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
            app(
                json!({"instances": n, "upgradeStrategy": strategy, "extensions": {"update": {"parallelism": parallelism}}}),
            )
        };
        for (app, is_down) in [
            (stops_first(1, 1), true),
            (stops_first(3, 1), false),
            (stops_first(3, 0), true),
            (App::default(), false),
        ] {
            assert_eq!(changed(Action::Replace, &app, &app).contains("downtime"), is_down, "{app:?}");
        }
    }
}
