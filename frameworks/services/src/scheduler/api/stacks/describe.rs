//! Puts the edits of a request into words, and finds what puts requests or data at risk.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::json;

use super::diff;
use crate::core::{Edit, Edits, OneOff, Request, Services, Spec, Turnover};
use crate::spec::{Limit, PathId, RolloutPolicy, ServiceSpec, TaskTemplate, name_label};
use crate::stacks::{Action, Plan, ServicePlan, StackPlan};

/// Compares with what runs, which is not the latest revision if that has failed or has not ended.
pub(super) fn plan(
    services: &Services,
    request: &Request,
    edits: &Edits,
    is_visible: impl Fn(&PathId) -> bool,
) -> Plan {
    let mut plan = Plan::default();
    let mut n_changed = 0;
    for (stack, edits) in edits {
        let base = services.stacks.get(stack).map_or(0, |it| it.latest().number);
        let revision = base + u64::from(services.revises(stack, edits, request.cause));
        let mut pending =
            if revision > base { services.pending_edits(stack, edits) } else { Default::default() };
        pending.retain(|id, _| is_visible(id));
        let described = edits.iter().map(|(id, edit)| (id.to_string(), service(id, edit))).collect();
        let waiting = pending.iter().map(|(id, edit)| {
            let plan = service(id, edit);
            (
                id.to_string(),
                ServicePlan { summary: format!("once nothing blocks it: {}", plan.summary), ..plan },
            )
        });
        plan.stacks.insert(
            stack.to_string(),
            StackPlan { base, revision, services: described, pending: waiting.collect() },
        );
        let may_move = |it: &&Edit| matches!(it.effect, Action::Replace | Action::Scale | Action::Update);
        n_changed += edits.values().filter(may_move).count();
        for (id, edit) in edits.iter().chain(&pending) {
            let new = edit.new.as_ref().map(|it| &*it.written);
            // An image that is not resolved yet must have the volumes of the old image: see `pulls`.
            let risks = edit.base.as_ref().zip(edit.new.as_ref()).map(|(old, new)| {
                let image = new.image.clone().or(old.image.clone().filter(|_| !new.is_resolved()));
                risks_to_data(&old.effective(id), &Spec { image, ..new.clone() }.effective(id))
            });
            let mut risks = risks.unwrap_or_default();
            if let Some(new) = new {
                risks.extend(other_writer(services, request, id, new, edit.old.as_ref()));
            }
            plan.needs_confirmation |= edit.action == Action::Remove || !risks.is_empty();
            plan.risks.extend(risks.iter().map(|it| format!("{id}: {it}")));
            let is_new =
                edit.old.as_ref().zip(new).is_none_or(|(old, new)| !old.written.has_same_template(new));
            let advice = new.filter(|_| is_new).into_iter().flat_map(advice);
            plan.warnings.extend(risks.into_iter().chain(advice).map(|it| format!("{id}: {it}")));
        }
    }
    for path in &request.abandoned {
        let risk = format!("{path}: its data is given up, and the volume starts empty");
        plan.warnings.push(risk.clone());
        plan.risks.push(risk);
    }
    plan.needs_confirmation |= n_changed > 1 || !request.abandoned.is_empty();
    plan
}

fn service(id: &PathId, Edit { effect: action, base, new, turnover, one_off, .. }: &Edit) -> ServicePlan {
    let old = base.as_ref();
    let (mut summary, mut details) = match (old, new.as_ref()) {
        (None, Some(new)) => (created(&new.written), provisions(&new.written)),
        (Some(old), Some(new)) => {
            let mut details = diff::between(&old.written, &new.written);
            if let (Some(old), Some(new)) = (&old.image, &new.image) {
                diff::compare("digest", &json!(old.digest), &json!(new.digest), &mut details);
            }
            (changed(*action, &old.effective(id), &new.written, turnover), details)
        }
        (Some(old), None) => {
            let deleted = persistent_volumes(&old.written).map(|it| {
                format!("the data in its persistent volumes will be deleted: {it} of each instance")
            });
            let volumes = &old.effective(id).template.volumes;
            let kept = volumes
                .iter()
                .map(|(path, it)| format!("this does not destroy the volume `{}` at {path}", it.name));
            (format!("removed, with {}", instances(&old.written)), deleted.into_iter().chain(kept).collect())
        }
        (None, None) => ("is being removed".to_owned(), Vec::new()),
    };
    if let Some(new) = new {
        let known = old.map(|old| old.image_volumes(id)).unwrap_or_default();
        for (target, name) in
            new.image_volumes(id).into_iter().filter(|(target, _)| !known.contains_key(target))
        {
            details.push(format!(
                "its image asks for the volume {name} at {target}, which ties it to one machine"
            ));
        }
    }
    if let Some((old, new)) = old.zip(new.as_ref())
        && interrupts_run(&old.written, &new.written, turnover)
    {
        let waits = old.written.mode.is_once() && new.written.instances > 0;
        summary += if waits { "; waits for the end of its current run" } else { "; kills its current run" };
    }
    let stays =
        |why| format!("; does not run, because it has {why} with this spec (`mesos restart {id}` runs it)");
    summary += &match one_off {
        Some(OneOff::Runs) => "; runs once".to_owned(),
        Some(OneOff::Completed) => stays("completed"),
        Some(OneOff::Failed) => stays("failed"),
        Some(OneOff::DependsOnDigest) => "; runs only in that case".to_owned(),
        None => String::new(),
    };
    ServicePlan { action: *action, summary, details }
}

fn changed(action: Action, old: &ServiceSpec, new: &ServiceSpec, turnover: &Turnover) -> String {
    let (n_replaced, n_running) = (turnover.replaced.len(), turnover.running());
    // `new` lacks the volumes of its image, which `old` has.
    let overlaps = !new.written_volumes().is_empty() && !new.stops_first();
    let stops_first = new.capacity().max_surge == 0.0 || (old.stops_first() && !overlaps);
    let replaces = if old.mode.schedule().is_some() && new.mode.schedule().is_some() {
        "changes its later runs".to_owned()
    } else if new.mode.schedule().is_some() {
        "runs only on its schedule from now on".to_owned()
    } else if old.instances == 0 || new.instances == 0 || new.mode.is_once() {
        "changes".to_owned()
    } else if n_replaced == 0 && turnover.current == 0 {
        format!("starts {}", counted(turnover.wanted))
    } else if n_replaced == 0 {
        format!("keeps {}, already with this spec", counted(turnover.current.min(turnover.wanted)))
    } else if turnover.current > 0 {
        format!("replaces {n_replaced} of {}", counted(n_running))
    } else if stops_first && has_downtime(old, new) && (!new.mode.is_global() || n_running == 1) {
        format!("replaces {}, with downtime: it stops first", counted(n_running))
    } else {
        format!("replaces {}", counted(n_running))
    };
    match action {
        Action::Replace => replaces,
        Action::Pull => format!("unchanged, unless the registry has a newer image; then it {replaces}"),
        Action::Retry => "has failed, and is tried again".to_owned(),
        Action::Unchanged if n_replaced > 0 && new.mode.is_continuous() => replaces,
        Action::Unchanged => "unchanged".to_owned(),
        _ => "changes".to_owned(),
    }
}

/// Returns whether a one-off or scheduled service has a running task that does not fit the new spec.
fn interrupts_run(old: &ServiceSpec, new: &ServiceSpec, turnover: &Turnover) -> bool {
    let continues = old.mode.schedule().is_some() && new.mode.schedule().is_some() && new.instances > 0;
    let n_kept = if new.instances == 0 { 0 } else { turnover.current };
    !old.mode.is_continuous() && !continues && turnover.running() > n_kept
}

/// Returns whether an upgrade that stops first stops all instances at once.
fn has_downtime(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let parallelism = new.update.rollout.map_or(0, |it| it.parallelism);
    let may_stop_all =
        new.capacity().min_available == 0.0 && (parallelism == 0 || parallelism >= new.instances);
    let must_stop = old.instances == 1 && (old.stops_first() || new.stops_first());
    (may_stop_all || must_stop) && new.update.rollout.is_none_or(|it| it.canaries == 0)
}

fn counted(n: usize) -> String {
    format!("{n} instance{}", if n == 1 { "" } else { "s" })
}

fn instances(spec: &ServiceSpec) -> String {
    counted(spec.instances) + if spec.mode.is_global() { " on every agent" } else { "" }
}

/// `3 instances of nginx:1, each with cpus 0.5 and 128 MB`
fn created(spec: &ServiceSpec) -> String {
    let (template, image) = (&spec.template, spec.template.image.as_ref());
    let image = image.map(|it| format!(" of {}", it.name)).unwrap_or_default();
    let is_unlimited = template.limits.mem == Some(Limit::Unlimited);
    let least = if is_unlimited { "at least " } else { "" };
    format!(
        "{}{image}, each with {least}cpus {} and {} MB",
        instances(spec),
        spec.template.resources.cpus,
        spec.template.resources.mem
    )
}

/// Lists what a new service may use, opens, keeps and uploads.
fn provisions(spec: &ServiceSpec) -> Vec<String> {
    let TaskTemplate { limits, network, volumes, files, .. } = &spec.template;
    let amount = |limit: Option<Limit>| limit.map(|it| it.amount()).filter(|it| it.is_finite());
    let amounts =
        [amount(limits.cpus).map(|it| format!("cpus {it}")), amount(limits.mem).map(|it| format!("{it} MB"))];
    let rates = limits.rates.iter().map(|(rate, n)| format!("{rate} {n}"));
    let per_agent = persistent_volumes(spec).filter(|_| spec.mode.is_global());
    let gpus = spec.template.resources.gpus;
    let lists: [(&str, Vec<String>); 8] = [
        ("limits", amounts.into_iter().flatten().chain(rates).collect()),
        ("gpus", (!gpus.is_none()).then(|| gpus.to_string()).into_iter().collect()),
        ("schedule", spec.mode.schedule().iter().map(|it| it.to_string()).collect()),
        ("ports", network.ports.iter().flat_map(|it| &it.published).map(|it| it.port.to_string()).collect()),
        ("host ports", network.unmanaged_ports().iter().map(u16::to_string).collect()),
        (
            "volumes, which tie it to one machine",
            volumes.iter().map(|(path, it)| format!("{} at {path}", it.name)).collect(),
        ),
        ("volumes on each agent, deleted with the service", per_agent.into_iter().collect()),
        ("files", files.keys().cloned().collect()),
    ];
    let lists = lists.iter().filter(|(_, items)| !items.is_empty());
    lists.map(|(name, items)| format!("{name}: {}", items.join(", "))).collect()
}

/// Lists the volumes of each instance, such as `logs at /var/log (10 MB)`. `None` if there are none.
fn persistent_volumes(spec: &ServiceSpec) -> Option<String> {
    let shown = spec.template.persistent_volumes().map(|(path, volume)| {
        match spec.template.labels.get(&name_label(path)) {
            Some(name) => format!("{name} at {path} ({} MB)", volume.size),
            None => format!("{path} ({} MB)", volume.size),
        }
    });
    shown.reduce(|all, one| format!("{all}, {one}"))
}

/// Returns each relative host path, which is in the sandbox, with the path at which the program sees it.
fn sandbox_mounts(spec: &ServiceSpec) -> impl Iterator<Item = (&str, &str)> {
    let sources = spec.template.mounts.iter().filter_map(|it| Some((it.host_path()?, it.target.as_str())));
    sources
        .filter(|(source, _)| !source.starts_with('/'))
        .map(|(source, target)| (source.trim_start_matches("./"), target))
}

fn is_persistent(spec: &ServiceSpec, path: &str) -> bool {
    spec.template
        .persistent_volumes()
        .any(|(volume, _)| Path::new(path).starts_with(volume.trim_start_matches("./")))
}

/// Returns the name, the target and the subpath of each mount whose data is kept.
fn mounts(spec: &ServiceSpec) -> BTreeSet<(&str, &str, Option<&str>)> {
    let own = sandbox_mounts(spec)
        .filter(|(source, _)| is_persistent(spec, source))
        .map(|(name, path)| (name, path, None));
    let named = spec
        .template
        .volumes
        .iter()
        .map(|(path, it)| (it.name.as_str(), path.as_str(), it.subpath.as_deref()));
    own.chain(named).collect()
}

/// Returns the ways in which a change hides data from a program, or gives a volume its second writer.
fn risks_to_data(old: &ServiceSpec, new: &ServiceSpec) -> Vec<String> {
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
    let shared = new.template.volumes.values().find(|it| is_scaled_out && !it.read_only).map(|it| {
        format!(
            "all instances will write to the same files in the volume `{}`, which corrupts a database",
            it.name
        )
    });
    let starts_first_now = old.stops_first() && !new.stops_first() && new.mode.is_continuous();
    let (written_before, written_after) = (old.written_volumes(), new.written_volumes());
    let overlapped = written_before.intersection(&written_after).next().filter(|_| starts_first_now).map(|name| {
        format!("the new instance will start while the old one writes to the volume `{name}`, which corrupts a database")
    });
    lost.chain(shared).chain(overlapped).collect()
}

/// Finds a service that writes to a volume which the service `id` joins: after a stop, during which the other may have taken over
/// under another name, or from another stack.
fn other_writer(
    services: &Services,
    request: &Request,
    id: &PathId,
    new: &ServiceSpec,
    old: Option<&Spec>,
) -> Option<String> {
    let was_stopped = old.is_some_and(|old| old.written.instances == 0);
    let written_before = old.map(|old| old.written.written_volume_paths(id)).unwrap_or_default();
    for mount in new.template.volumes.values().filter(|mount| !mount.read_only && new.instances > 0) {
        let path = mount.path(id);
        if written_before.contains(&path) || !(was_stopped || mount.is_external()) {
            continue;
        }
        for (other, managed) in services.users_of_volume(&path) {
            if !request.services.contains_key(other)
                && !managed.latest_spec().mode.is_once()
                && managed.latest_spec().written_volume_paths(other).contains(&path)
            {
                let name = &mount.name;
                return Some(format!(
                    "{other} also writes to the volume `{name}`; two databases on the same files corrupt them"
                ));
            }
        }
    }
    None
}

/// Returns what a spec is likely to get wrong.
fn advice(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    [unchecked_port(spec), unplaced_writer(spec), outside_the_image(spec)].into_iter().flatten()
}

fn unchecked_port(spec: &ServiceSpec) -> Option<String> {
    let default = RolloutPolicy::default();
    let secs = spec.update.rollout.unwrap_or(default).min_healthy_seconds;
    let is_checked = !spec.template.health_checks.is_empty() || spec.template.readiness_check.is_some();
    let has_fallback = spec.instances > 1 || spec.capacity().max_surge > 0.0;
    let is_published = !spec.template.network.published_ports().is_empty();
    let is_at_risk = is_published && has_fallback && secs <= default.min_healthy_seconds;
    if is_checked || !is_at_risk {
        return None;
    }
    // The image is not pulled yet.
    let unless = if spec.template.image.is_some() { "unless its image has one, " } else { "" };
    Some(format!(
        "no health check, so {unless}an upgrade loses requests if it takes over {secs} s to listen; add `healthcheck` or --check"
    ))
}

fn unplaced_writer(spec: &ServiceSpec) -> Option<String> {
    let is_placed =
        spec.template.constraints.iter().any(|it| matches!(&*it.operator, "IS" | "LIKE" | "CLUSTER"))
            || spec.mode.is_global()
            || spec.template.has_named_volumes()
            || spec.template.has_persistent_volumes();
    let path = spec.sole_writers_host_path().filter(|_| !is_placed)?;
    Some(format!(
        "a replacement may start on another agent, without the data in {path}. Unless all agents share that path, use a named volume or a constraint"
    ))
}

fn outside_the_image(spec: &ServiceSpec) -> Option<String> {
    spec.template.image.as_ref()?;
    let relative = spec.template.persistent_volumes().map(|(path, _)| path).filter(|it| !it.starts_with('/'));
    let mut unmapped = relative.filter(|path| {
        !sandbox_mounts(spec).any(|(source, _)| Path::new(source).starts_with(path.trim_start_matches("./")))
    });
    if let Some(path) = unmapped.next() {
        return Some(format!(
            "the volume `{path}` is mounted at $MESOS_SANDBOX/{path}. If the image keeps its data elsewhere, that data is lost at each restart: use the absolute path as its target"
        ));
    }
    let (path, _) = sandbox_mounts(spec).find(|(source, _)| !is_persistent(spec, source))?;
    Some(format!(
        "the host path `{path}` is in the sandbox and not in a persistent volume, so changes to it are lost at each restart"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::spec::Capacity;

    fn spec(fields: Value) -> ServiceSpec {
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn a_change_that_hides_data_or_adds_a_writer_is_a_risk() {
        let with = |n: usize, volumes: Value| spec(json!({"instances": n, "template": {"volumes": volumes}}));
        let db = json!({"/a": {"name": "db"}});
        for (n, volumes, n_risks) in [
            (1, db.clone(), 0),
            (3, db.clone(), 1),
            (3, json!({"/a": {"name": "db", "read_only": true}}), 0),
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
    fn a_writer_that_no_longer_stops_first_is_a_risk() {
        let old = spec(json!({"instances": 1, "template": {"volumes": {"/a": {"name": "db"}}}}));
        let mut new = old.clone();
        new.update.capacity = Some(crate::spec::Capacity::START_FIRST);
        assert_eq!([risks_to_data(&old, &new).len(), risks_to_data(&new, &new).len()], [1, 0]);
        let turnover = Turnover { wanted: 1, replaced: vec![Default::default()], ..Turnover::default() };
        assert_eq!(changed(Action::Replace, &old, &new, &turnover), "replaces 1 instance");
    }

    #[test]
    fn data_that_would_miss_its_volume_gets_a_warning() {
        let at = |path| json!({"target": path, "source": {"persistent": {"size": 1}}});
        let mapped = json!({"target": "/data", "source": {"host": "./data/db"}});
        let on_host =
            |read_only| json!({"target": "/data", "source": {"host": "/srv"}, "read_only": read_only});
        for (mounts, n) in [
            (json!([at("data")]), 1),
            (json!([at("/data")]), 0),
            (json!([at("data"), mapped]), 0),
            (json!([mapped]), 1),
            (json!([on_host(false)]), 1),
            (json!([on_host(true)]), 0),
        ] {
            assert_eq!(
                advice(&spec(json!({"template": {"image": {"name": "a"}, "mounts": mounts}}))).count(),
                n,
                "{mounts}"
            );
        }
    }

    #[test]
    fn the_plan_says_when_stopping_first_means_downtime() {
        let stops_first = |n: usize, parallelism: usize| {
            spec(
                json!({"instances": n, "update": {"capacity": Capacity::STOP_FIRST, "rollout": {"parallelism": parallelism}}}),
            )
        };
        for (spec, is_down) in [
            (stops_first(1, 1), true),
            (stops_first(3, 1), false),
            (stops_first(3, 0), true),
            (ServiceSpec::default(), false),
        ] {
            let replaced = vec![Default::default(); spec.instances];
            let turnover = Turnover { wanted: spec.instances, replaced, ..Turnover::default() };
            assert_eq!(
                changed(Action::Replace, &spec, &spec, &turnover).contains("downtime"),
                is_down,
                "{spec:?}"
            );
        }
    }

    #[test]
    fn the_plan_says_what_becomes_of_a_one_off_service() {
        let [once, scheduled] = [json!("once"), json!({"scheduled": {"cron": "@yearly"}})]
            .map(|mode| spec(json!({"instances": 1, "mode": mode})));
        let running = Turnover { stopped: vec![Default::default()], ..Turnover::default() };
        let suspended = scheduled.with_instances(0);
        let changes = [(&once, &once), (&once, &scheduled), (&scheduled, &once), (&scheduled, &suspended)];
        assert!(changes.iter().all(|(old, new)| interrupts_run(old, new, &running)));
        assert!(
            !interrupts_run(&scheduled, &scheduled, &running)
                && !interrupts_run(&once, &once, &Turnover::default())
        );
        assert!(changed(Action::Replace, &once, &scheduled, &Turnover::default()).contains("schedule"));
    }

    #[test]
    fn a_tag_that_is_resolved_again_is_not_called_a_change() {
        let spec = spec(json!({"instances": 1}));
        assert!(changed(Action::Pull, &spec, &spec, &Turnover::default()).starts_with("unchanged, unless"));
    }

    #[test]
    fn the_plan_counts_the_instances_that_run() {
        let spec = spec(json!({"instances": 3}));
        for (current, n_replaced, summary) in [
            (0, 3, "replaces 3 instances"),
            (2, 1, "replaces 1 of 3 instances"),
            (3, 0, "keeps 3 instances, already with this spec"),
            (0, 0, "starts 3 instances"),
        ] {
            let replaced = vec![Default::default(); n_replaced];
            let turnover = Turnover { wanted: 3, current, replaced, stopped: Vec::new() };
            assert_eq!(changed(Action::Replace, &spec, &spec, &turnover), summary);
            assert_eq!(
                changed(Action::Unchanged, &spec, &spec, &turnover).ends_with(summary),
                n_replaced > 0
            );
        }
    }
}
