//! Computes and formats the diff between current and desired app definitions.

use std::collections::{BTreeMap, BTreeSet};

use mesos_services::definition::extensions::Extensions;
use mesos_services::definition::extensions::lifecycle::Lifecycle;
use mesos_services::definition::extensions::process::Process;
use serde_json::{Value, json};

use super::{data, policy};
use crate::output::{counted, megabytes, number};

/// Longer values are truncated.
const VALUE_MAX: usize = 60;

/// The difference between the current and the desired definitions.
pub(crate) struct Plan {
    /// Sorted by ID.
    pub(crate) steps: Vec<Step>,
}

pub(crate) struct Step {
    pub(crate) id: String,
    pub(crate) kind: StepKind,
}

pub(crate) enum StepKind {
    New(Value),
    /// An updated definition. `replaces` is set if the instances must be replaced.
    Change {
        old: Value,
        new: Value,
        fields: Vec<FieldDiff>,
        replaces: bool,
    },
    /// Updated settings of a group.
    Group {
        settings: Value,
        fields: Vec<FieldDiff>,
    },
    Unchanged,
    Remove(Value),
}

/// A field that differs. It may be absent on one side.
pub(crate) struct FieldDiff {
    path: String,
    old: Option<Value>,
    new: Option<Value>,
}

impl Plan {
    /// `running` and `wanted` must be normalized the same way. Apps in `ends` are removed.
    pub(crate) fn new(
        running: &BTreeMap<String, Value>,
        wanted: BTreeMap<String, Value>,
        ends: &BTreeSet<String>,
    ) -> Plan {
        let step = |(id, new): (String, Value)| {
            let kind = match running.get(&id) {
                None => StepKind::New(new),
                Some(old) => change(old, new),
            };
            Step { id, kind }
        };
        let ends = ends
            .iter()
            .filter_map(|id| Some(Step { id: id.clone(), kind: StepKind::Remove(running.get(id)?.clone()) }));
        let mut steps: Vec<_> = wanted.into_iter().map(step).chain(ends).collect();
        steps.sort_by(|one, other| one.id.cmp(&other.id));
        Plan { steps }
    }

    /// Adds the groups whose `wanted` settings differ from the `present` ones.
    pub(crate) fn add_groups(&mut self, present: &BTreeMap<String, Value>, wanted: BTreeMap<String, Value>) {
        let defaults = json!({"dependencies": [], "enforceRole": false});
        for (id, settings) in wanted {
            let (old, mut fields) = (present.get(&id).unwrap_or(&defaults), Vec::new());
            for (name, new) in settings.as_object().into_iter().flatten() {
                compare(name, old.get(name), Some(new), &mut fields);
            }
            if !fields.is_empty() {
                self.steps.push(Step { id, kind: StepKind::Group { settings, fields } });
            }
        }
        self.steps.sort_by(|one, other| one.id.cmp(&other.id));
    }

    /// Returns the groups to update, with their new settings.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.steps.iter().filter_map(|step| match &step.kind {
            StepKind::Group { settings, .. } => Some((&*step.id, settings)),
            _ => None,
        })
    }

    /// Returns the definitions to create or update. A definition whose instances are new gets an update policy.
    pub(crate) fn wanted(&self) -> Vec<Value> {
        let wanted = self.steps.iter().filter_map(|step| match &step.kind {
            StepKind::New(new) | StepKind::Change { new, replaces: true, .. } => {
                let mut new = new.clone();
                policy::insert_default(&mut new);
                Some(new)
            }
            StepKind::Change { new, .. } => Some(new.clone()),
            StepKind::Group { .. } | StepKind::Unchanged | StepKind::Remove(_) => None,
        });
        wanted.collect()
    }

    /// Returns the IDs and definitions of the apps to remove.
    pub(crate) fn removals(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.steps.iter().filter_map(|step| match &step.kind {
            StepKind::Remove(old) => Some((&*step.id, old)),
            _ => None,
        })
    }

    /// Returns the IDs of the apps whose instances are replaced.
    pub(crate) fn replaced(&self) -> impl Iterator<Item = &str> {
        self.steps
            .iter()
            .filter(|step| matches!(step.kind, StepKind::Change { replaces: true, .. }))
            .map(|step| &*step.id)
    }

    /// Returns the IDs of the unchanged apps.
    pub(crate) fn unchanged(&self) -> impl Iterator<Item = &str> {
        self.steps.iter().filter(|step| matches!(step.kind, StepKind::Unchanged)).map(|step| &*step.id)
    }

    pub(crate) fn contains(&self, id: &str) -> bool {
        self.steps.iter().any(|step| step.id == id)
    }

    /// Returns whether the plan needs confirmation: it removes something, updates several running apps, or gives a
    /// volume a second writer.
    pub(crate) fn needs_confirmation(&self) -> bool {
        let n_changed = self.steps.iter().filter(|step| matches!(step.kind, StepKind::Change { .. })).count();
        let unmounts = |step: &Step| matches!(&step.kind, StepKind::Change { old, new, .. } if !data::moved_mounts(old, new).is_empty());
        self.removals().next().is_some()
            || n_changed > 1
            || self.steps.iter().any(unmounts)
            || self.second_writers().next().is_some()
    }

    fn second_writers(&self) -> impl Iterator<Item = (&String, String)> {
        self.steps.iter().filter_map(|Step { id, kind }| match kind {
            StepKind::Change { old, new, .. } => Some((id, data::second_writer(old, new)?)),
            _ => None,
        })
    }

    /// Summarizes the plan, e.g. `2 apps to update, 3 apps to remove`.
    pub(crate) fn short_summary(&self) -> String {
        let n_ends = self.removals().count();
        let n_changed = self.wanted().len();
        let ends = format!(
            "{} to remove{}",
            counted(n_ends as f64, "app"),
            data::warnings(self.removals().map(|(_, old)| old))
        );
        let changed = format!("{} to update", counted(n_changed as f64, "app"));
        match (n_changed, n_ends) {
            (0, _) => ends,
            (_, 0) => changed,
            _ => format!("{changed}, {ends}"),
        }
    }

    /// Returns warnings about changes that can lose requests or data.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let started = self.steps.iter().filter_map(|Step { id, kind }| match kind {
            StepKind::New(new) | StepKind::Change { new, replaces: true, .. } => Some((id, new)),
            _ => None,
        });
        let of_started = started.flat_map(|(id, new)| {
            policy::unchecked_port(new).into_iter().chain(data::left_behind(new)).map(move |it| (id, it))
        });
        of_started.chain(self.second_writers()).map(|(id, warning)| format!("warning: {id}: {warning}"))
    }

    pub(crate) fn text(&self) -> String {
        let width = self.steps.iter().map(|step| step.id.len()).max().unwrap_or(0);
        let lines = self.steps.iter().map(|Step { id, kind }| match kind {
            StepKind::New(new) => format!("+ {id:width$}  {}", described(new)),
            StepKind::Remove(old) => {
                let deleted = data::deleted_with(old).map(|it| format!("\n      {it}")).unwrap_or_default();
                format!("- {id:width$}  removed, with {}{}{deleted}", instances(old), scope(old))
            }
            StepKind::Group { fields, .. } => fields
                .iter()
                .fold(format!("~ {id:width$}  a group"), |text, field| format!("{text}\n      {field}")),
            StepKind::Unchanged => format!("  {id:width$}  unchanged"),
            StepKind::Change { old, new, fields, replaces } => {
                let is_scheduled = |app: &Value| app["extensions"]["lifecycle"]["schedule"].is_object();
                let what = if is_scheduled(old) && is_scheduled(new) && wanted(new) > 0.0 {
                    "changes its later runs".to_owned()
                } else if *replaces && wanted(old) > 0.0 {
                    format!("replaces {}{}", instances(old), scope(old))
                } else {
                    "changes".to_owned()
                };
                let fields = fields.iter().map(|field| format!("\n      {field}"));
                let warnings =
                    data::moved_mounts(old, new).into_iter().map(|it| format!("\n      warning: {it}"));
                format!("~ {id:width$}  {what}{}", fields.chain(warnings).collect::<String>())
            }
        });
        lines.chain(self.warnings()).collect::<Vec<_>>().join("\n")
    }
}

impl std::fmt::Display for FieldDiff {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Shipped files are in Base64, and may hold passwords.
        if let Some(file) = self.path.strip_prefix("extensions.process.files.") {
            let file = file.replacen(".entries.", "/", 1);
            return match (&self.old, &self.new, file.strip_suffix(".mode").or(file.strip_suffix(".readOnly")))
            {
                (None, ..) => write!(f, "{file}: added"),
                (_, None, _) => write!(f, "{file}: removed"),
                (.., Some(file)) => write!(f, "{}: new permissions", file.trim_end_matches('/')),
                _ => write!(
                    f,
                    "{}: new contents",
                    file.strip_suffix(".data").unwrap_or(&file).trim_end_matches('/')
                ),
            };
        }
        let [old, new] = [&self.old, &self.new].map(|value| match value {
            // Each change takes one line.
            Some(Value::String(text)) => text.replace('\n', "\\n"),
            Some(value) => value.to_string(),
            None => "–".to_owned(),
        });
        // Keep the first difference in view.
        let n_same = old.chars().zip(new.chars()).take_while(|(old, new)| old == new).count();
        let start = if n_same < VALUE_MAX { 0 } else { n_same - VALUE_MAX / 2 };
        write!(f, "{}: {} → {}", self.path, excerpt(&old, start), excerpt(&new, start))
    }
}

fn excerpt(text: &str, start: usize) -> String {
    let text: String = (start > 0).then_some('…').into_iter().chain(text.chars().skip(start)).collect();
    match text.char_indices().nth(VALUE_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Returns a definition's instance count.
fn wanted(definition: &Value) -> f64 {
    definition["instances"].as_f64().unwrap_or_default()
}

fn instances(definition: &Value) -> String {
    counted(wanted(definition), "instance")
}

fn scope(definition: &Value) -> &'static str {
    if definition["extensions"]["lifecycle"]["global"] == true { " on every agent" } else { "" }
}

/// `3 instances of nginx:1, each with cpus 0.5 and 128 MB`
fn described(app: &Value) -> String {
    let image = app["container"]["docker"]["image"].as_str();
    let image = image.map(|image| format!(" of {image}")).unwrap_or_default();
    let amount = |name: &str| app[name].as_f64().unwrap_or_default();
    let extensions: Extensions = serde_json::from_value(app["extensions"].clone()).unwrap_or_default();
    format!(
        "{}{image}{}, each with {}cpus {} and {}{}",
        instances(app),
        scope(app),
        if app["resourceLimits"]["mem"] == "unlimited" { "at least " } else { "" },
        number(amount("cpus")),
        megabytes(amount("mem")),
        details(app, &extensions)
    )
}

/// Lists what a new app may use, opens, keeps and uploads, each on an indented line.
fn details(app: &Value, extensions: &Extensions) -> String {
    let limit = |name: &str| app["resourceLimits"][name].as_f64();
    let limits = [limit("cpus").map(|it| format!("cpus {}", number(it))), limit("mem").map(megabytes)];
    let rates = app["resourceLimits"]["rates"].as_object().into_iter().flatten();
    let restart =
        extensions.lifecycle.finish_within_seconds.map(|it| format!("unless it exits with 0 within {it} s"));
    let per_agent = data::persistent_volumes(app).filter(|_| extensions.lifecycle.global);
    let lists: [(&str, Vec<String>); 9] = [
        (
            "limits",
            limits.into_iter().flatten().chain(rates.map(|(rate, n)| format!("{rate} {n}"))).collect(),
        ),
        ("gpus", app["gpus"].as_f64().filter(|it| *it > 0.0).map(number).into_iter().collect()),
        ("restart", restart.into_iter().collect()),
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
    let lines = lists.iter().filter(|(_, items)| !items.is_empty());
    lines.map(|(name, items)| format!("\n      {name}: {}", items.join(", "))).collect()
}

/// Whether instances of the definition `old` have to be replaced to run `new`.
pub(crate) fn needs_replacing(old: &Value, new: Value) -> bool {
    matches!(change(old, new), StepKind::Change { replaces: true, .. })
}

fn change(old: &Value, mut new: Value) -> StepKind {
    keep_assigned(old, &mut new);
    let mut fields = Vec::new();
    let mut old = old.clone();
    if policy::is_set(&old) {
        policy::insert_default(&mut new);
    } else if policy::is_set(&new) && old["extensions"].is_null() {
        // List the policy as a field of its own.
        old["extensions"] = json!({});
    }
    compare("", Some(&old), Some(&new), &mut fields);
    if fields.is_empty() {
        return StepKind::Unchanged;
    }
    let keeps_instances = |path: &str| path == "instances" || path.starts_with("extensions.update");
    let replaces = !fields.iter().all(|field| keeps_instances(&field.path));
    StepKind::Change { old, new, fields, replaces }
}

/// Keeps the values that the scheduler assigned: the role if `new` has none, and service ports that are 0 in
/// `new`.
fn keep_assigned(old: &Value, new: &mut Value) {
    if let (Some(role), Some(new)) = (old.get("role"), new.as_object_mut()) {
        new.entry("role").or_insert_with(|| role.clone());
    }
    for (list, port) in [("/portDefinitions", "port"), ("/container/portMappings", "servicePort")] {
        let Some(ports) = new.pointer_mut(list).and_then(Value::as_array_mut) else { continue };
        for (n, given) in ports.iter_mut().enumerate().filter(|(_, given)| given[port] == 0) {
            if let Some(old) = old.pointer(&format!("{list}/{n}/{port}")) {
                given[port] = old.clone();
            }
        }
    }
}

/// Appends the differing fields to `found`. Arrays of equal length are compared element by element.
fn compare(path: &str, old: Option<&Value>, new: Option<&Value>, found: &mut Vec<FieldDiff>) {
    if old == new {
        return;
    }
    // A section of `extensions` is omitted while it has only defaults.
    let defaults = match path {
        "extensions.process" => Some(json!(Process::default())),
        "extensions.lifecycle" => Some(json!(Lifecycle::default())),
        _ => None,
    };
    match (old.or(defaults.as_ref()), new.or(defaults.as_ref())) {
        (Some(Value::Object(old)), Some(Value::Object(new))) => {
            let names: BTreeSet<_> = old.keys().chain(new.keys()).collect();
            for name in names {
                let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                compare(&path, old.get(name), new.get(name), found);
            }
        }
        (Some(Value::Array(old)), Some(Value::Array(new))) if old.len() == new.len() => {
            for (n, (old, new)) in old.iter().zip(new).enumerate() {
                compare(&format!("{path}[{n}]"), Some(old), Some(new), found);
            }
        }
        _ => found.push(FieldDiff { path: path.to_owned(), old: old.cloned(), new: new.cloned() }),
    }
}

#[cfg(test)]
mod tests {
    use mesos_services::apps_in;

    use super::*;

    #[test]
    fn a_change_that_leaves_a_volume_behind_needs_confirmation() {
        let apps = |name: &str| {
            BTreeMap::from([(
                "/s/db".to_owned(),
                json!({"extensions": {"volumes": {"/data": {"name": name}}}}),
            )])
        };
        assert!(Plan::new(&apps("data"), apps("dbdata"), &BTreeSet::new()).needs_confirmation());
    }

    #[test]
    fn a_second_writer_of_a_volume_needs_confirmation() {
        for (from, read_only, asks) in [(1, false, true), (1, true, false), (2, false, false)] {
            let apps = |n: u32| {
                let volumes = json!({"/data": {"name": "data", "readOnly": read_only}});
                BTreeMap::from([(
                    "/s/db".to_owned(),
                    json!({"instances": n, "extensions": {"volumes": volumes}}),
                )])
            };
            let plan = Plan::new(&apps(from), apps(3), &BTreeSet::new());
            assert_eq!((plan.needs_confirmation(), plan.text().contains("warning")), (asks, asks));
        }
    }

    #[test]
    fn a_script_is_shown_on_one_line() {
        let apps = |script: &str| BTreeMap::from([("/s".to_owned(), json!({"cmd": script, "instances": 1}))]);
        let text = Plan::new(&apps("a\nb"), apps("a\nc"), &BTreeSet::new()).text();
        assert!(text.ends_with(r"cmd: a\nb → a\nc"), "{text}");
    }

    #[test]
    fn the_upgrade_of_a_global_app_shows_its_scope_and_a_late_difference() {
        let apps = |end: &str| {
            let app = json!({"cmd": "é".repeat(99) + end, "instances": 1, "extensions": {"lifecycle": {"global": true}}});
            BTreeMap::from([("/g".to_owned(), app)])
        };
        let text = Plan::new(&apps("1"), apps("2"), &BTreeSet::new()).text();
        assert!(
            text.contains("on every agent") && text.contains("é1 → …é") && text.ends_with("é2"),
            "{text}"
        );
    }

    #[test]
    fn a_published_port_without_a_check_gets_a_warning() {
        for (checks, secs, warns) in [(json!([]), 5, true), (json!([{}]), 5, false), (json!([]), 20, false)] {
            let extensions =
                json!({"network": {"ports": [{"published": 80}]}, "update": {"minHealthySeconds": secs}});
            let app = json!({"healthChecks": checks, "extensions": extensions});
            let plan = Plan::new(&BTreeMap::new(), [("/web".to_owned(), app)].into(), &BTreeSet::new());
            assert_eq!(plan.text().contains("warning: /web: no health check"), warns);
        }
    }

    #[test]
    fn a_new_app_shows_its_limits_and_gpus() {
        let app = json!({"gpus": 2, "resourceLimits": {"cpus": "unlimited", "mem": 200}});
        assert_eq!(details(&app, &Extensions::default()), "\n      limits: 200 MB\n      gpus: 2");
    }

    #[test]
    fn a_plan_names_what_differs() {
        let running = apps_in(json!([
            {"id": "web", "cmd": "v1", "instances": 3, "env": {"OLD": "1"}, "portDefinitions": [{"port": 10000}]},
            {"id": "db", "cmd": "db", "mem": 2048},
            {"id": "more", "cmd": "x"},
            {"id": "old", "cmd": "old"}
        ]));
        let wanted = apps_in(json!([
            {"id": "web", "cmd": "v2", "instances": 3, "env": {"NEW": "1"}, "portDefinitions": [{"port": 0}]},
            {"id": "db", "cmd": "db", "mem": 2048},
            {"id": "more", "cmd": "x", "instances": 2},
            {"id": "cache", "cpus": 0.5, "container": {"docker": {"image": "redis:8"}}}
        ]));
        let plan = Plan::new(&running.unwrap(), wanted.unwrap(), &["/old".to_owned()].into());
        assert_eq!(
            plan.text(),
            "\
+ /cache  1 instance of redis:8, each with cpus 0.5 and 128 MB
  /db     unchanged
~ /more   changes
      instances: 1 → 2
- /old    removed, with 1 instance
~ /web    replaces 3 instances
      cmd: v1 → v2
      env.NEW: – → 1
      env.OLD: 1 → –"
        );
        assert!(plan.needs_confirmation());
        assert_eq!(plan.wanted().len(), 3);
    }

    #[test]
    fn the_volumes_of_a_global_service_are_named_when_it_is_created_and_removed() {
        let volume = json!({"containerPath": "d", "mode": "RW", "persistent": {"size": 10}});
        let app = json!({
            "id": "g", "cmd": "g", "container": {"type": "MESOS", "volumes": [volume]},
            "labels": {"mesos.volume-name:d": "logs"}, "extensions": {"lifecycle": {"global": true}},
        });
        let apps = apps_in(app).unwrap();
        assert!(described(&apps["/g"]).contains("deleted with the service: logs at d (10 MB)"));
        let plan = Plan::new(&apps, BTreeMap::new(), &["/g".to_owned()].into());
        assert!(plan.needs_confirmation() && plan.short_summary().contains("will be deleted: logs at d"));
    }

    #[test]
    fn the_plan_and_its_question_name_the_data_that_is_deleted() {
        let volume = json!({"containerPath": "files", "mode": "RW", "persistent": {"size": 10}});
        let running =
            apps_in(json!({"id": "db", "cmd": "db", "container": {"type": "MESOS", "volumes": [volume]}}));
        let plan = Plan::new(&running.unwrap(), BTreeMap::new(), &["/db".to_owned()].into());
        for text in [plan.text(), plan.short_summary()] {
            assert!(text.contains("/db"), "{text}");
            assert!(text.contains("will be deleted: files (10 MB)"), "{text}");
        }
    }
}
