//! What a change of definitions does, as a diff for people.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::api::is_pod;
use super::data;
use crate::output::{counted, megabytes, number};

/// Longer values are cut.
const VALUE_MAX: usize = 60;

/// The difference between what runs and what is wanted.
pub(super) struct Plan {
    /// Sorted by the ids of the apps.
    pub(super) steps: Vec<Step>,
}

pub(super) struct Step {
    pub(super) id: String,
    pub(super) kind: Kind,
}

pub(super) enum Kind {
    New(Value),
    /// The definition before and after. `replaces`: its instances are replaced.
    Change {
        old: Value,
        new: Value,
        fields: Vec<Field>,
        replaces: bool,
    },
    /// New settings of a group.
    Group {
        settings: Value,
        fields: Vec<Field>,
    },
    Same,
    End(Value),
}

/// A field that differs. One side may have none.
pub(super) struct Field {
    path: String,
    old: Option<Value>,
    new: Option<Value>,
}

impl Plan {
    /// `running` and `wanted` are definitions in the same form. Apps in `ends` end.
    pub(super) fn new(
        running: &BTreeMap<String, Value>,
        wanted: BTreeMap<String, Value>,
        ends: &BTreeSet<String>,
    ) -> Plan {
        let step = |(id, new): (String, Value)| {
            let kind = match running.get(&id) {
                None => Kind::New(new),
                Some(old) => change(old, new),
            };
            Step { id, kind }
        };
        let ends = ends
            .iter()
            .filter_map(|id| Some(Step { id: id.clone(), kind: Kind::End(running.get(id)?.clone()) }));
        let mut steps: Vec<_> = wanted.into_iter().map(step).chain(ends).collect();
        steps.sort_by(|one, other| one.id.cmp(&other.id));
        Plan { steps }
    }

    /// Adds the groups whose `wanted` settings differ from the `present` ones.
    pub(super) fn add_groups(&mut self, present: &BTreeMap<String, Value>, wanted: BTreeMap<String, Value>) {
        let defaults = json!({"dependencies": [], "enforceRole": false});
        for (id, settings) in wanted {
            let (old, mut fields) = (present.get(&id).unwrap_or(&defaults), Vec::new());
            for (name, new) in settings.as_object().into_iter().flatten() {
                compare(name, old.get(name), Some(new), &mut fields);
            }
            if !fields.is_empty() {
                self.steps.push(Step { id, kind: Kind::Group { settings, fields } });
            }
        }
        self.steps.sort_by(|one, other| one.id.cmp(&other.id));
    }

    /// The groups that change, with the settings to send.
    pub(super) fn groups(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.steps.iter().filter_map(|step| match &step.kind {
            Kind::Group { settings, .. } => Some((&*step.id, settings)),
            _ => None,
        })
    }

    /// The definitions to send.
    pub(super) fn wanted(&self) -> Vec<Value> {
        let wanted = self.steps.iter().filter_map(|step| match &step.kind {
            Kind::New(new) | Kind::Change { new, .. } => Some(new.clone()),
            Kind::Group { .. } | Kind::Same | Kind::End(_) => None,
        });
        wanted.collect()
    }

    /// The ids of what ends, with the definitions.
    pub(super) fn ends(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.steps.iter().filter_map(|step| match &step.kind {
            Kind::End(old) => Some((&*step.id, old)),
            _ => None,
        })
    }

    /// The ids of the apps and pods whose definitions stay as they are.
    pub(super) fn unchanged(&self) -> impl Iterator<Item = &str> {
        self.steps.iter().filter(|step| matches!(step.kind, Kind::Same)).map(|step| &*step.id)
    }

    pub(super) fn is_new(&self, id: &str) -> bool {
        self.steps.iter().any(|step| step.id == id && matches!(step.kind, Kind::New(_)))
    }

    /// Whether a person has to agree: something ends, or several running apps change.
    pub(super) fn asks(&self) -> bool {
        let n_changed = self.steps.iter().filter(|step| matches!(step.kind, Kind::Change { .. })).count();
        self.ends().next().is_some() || n_changed > 1
    }

    /// `2 apps change, 3 apps end`
    pub(super) fn in_short(&self) -> String {
        let n_ends = self.ends().count();
        let n_changed = self.wanted().len();
        let ends = format!(
            "{} end{}",
            counted(n_ends as f64, "app"),
            data::warnings(self.ends().map(|(_, old)| old))
        );
        let changed = format!("{} change", counted(n_changed as f64, "app"));
        match (n_changed, n_ends) {
            (0, _) => ends,
            (_, 0) => changed,
            _ => format!("{changed}, {ends}"),
        }
    }

    pub(super) fn text(&self) -> String {
        let width = self.steps.iter().map(|step| step.id.len()).max().unwrap_or(0);
        let lines = self.steps.iter().map(|Step { id, kind }| match kind {
            Kind::New(new) => format!("+ {id:width$}  {}", described(new)),
            Kind::End(old) => {
                let deleted = data::deleted_with(old).map(|it| format!("\n      {it}")).unwrap_or_default();
                format!("- {id:width$}  ends, with {}{deleted}", instances(old))
            }
            Kind::Group { fields, .. } => fields
                .iter()
                .fold(format!("~ {id:width$}  a group"), |text, field| format!("{text}\n      {field}")),
            Kind::Same => format!("  {id:width$}  is so already"),
            Kind::Change { old, fields, replaces, .. } => {
                let what = if *replaces && wanted(old) > 0.0 {
                    format!("replaces {}", instances(old))
                } else {
                    "changes".to_owned()
                };
                let fields = fields.iter().map(|field| format!("\n      {field}"));
                format!("~ {id:width$}  {what}{}", fields.collect::<String>())
            }
        });
        lines.collect::<Vec<_>>().join("\n")
    }
}

impl std::fmt::Display for Field {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let shown = |value: &Option<Value>| value.as_ref().map_or("–".to_owned(), short);
        write!(f, "{}: {} → {}", self.path, shown(&self.old), shown(&self.new))
    }
}

fn short(value: &Value) -> String {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match text.char_indices().nth(VALUE_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// How many instances a definition wants.
fn wanted(definition: &Value) -> f64 {
    let instances =
        if is_pod(definition) { &definition["scaling"]["instances"] } else { &definition["instances"] };
    instances.as_f64().unwrap_or_default()
}

fn instances(definition: &Value) -> String {
    counted(wanted(definition), "instance")
}

/// `3 instances of nginx:1, each with cpus 0.5 and 128 MB`
fn described(app: &Value) -> String {
    if let Some(containers) = app["containers"].as_array() {
        let names: Vec<_> = containers.iter().filter_map(|it| it["name"].as_str()).collect();
        return format!("{}, each with the containers {}", instances(app), names.join(", "));
    }
    let image = app["container"]["docker"]["image"].as_str();
    let image = image.map(|image| format!(" of {image}")).unwrap_or_default();
    let amount = |name: &str| app[name].as_f64().unwrap_or_default();
    format!(
        "{}{image}, each with cpus {} and {}",
        instances(app),
        number(amount("cpus")),
        megabytes(amount("mem"))
    )
}

/// Whether instances of the definition `old` have to be replaced to run `new`.
pub(super) fn needs_replacing(old: &Value, new: Value) -> bool {
    matches!(change(old, new), Kind::Change { replaces: true, .. })
}

fn change(old: &Value, mut new: Value) -> Kind {
    keep_assigned(old, &mut new);
    let mut fields = Vec::new();
    compare("", Some(old), Some(&new), &mut fields);
    if fields.is_empty() {
        return Kind::Same;
    }
    let replaces = fields.iter().any(|field| !matches!(&*field.path, "instances" | "scaling.instances"));
    Kind::Change { old: old.clone(), new, fields, replaces }
}

/// What the scheduler has chosen stays: the role, if a definition names none, and ports for load balancers that are 0.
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

/// Adds the fields that differ. Lists are compared entry by entry if they have the same length.
fn compare(path: &str, old: Option<&Value>, new: Option<&Value>, found: &mut Vec<Field>) {
    if old == new {
        return;
    }
    match (old, new) {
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
        _ => found.push(Field { path: path.to_owned(), old: old.cloned(), new: new.cloned() }),
    }
}

#[cfg(test)]
mod tests {
    use frameworks::services::apps_in;

    use super::*;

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
  /db     is so already
~ /more   changes
      instances: 1 → 2
- /old    ends, with 1 instance
~ /web    replaces 3 instances
      cmd: v1 → v2
      env.NEW: – → 1
      env.OLD: 1 → –"
        );
        assert!(plan.asks());
        assert_eq!(plan.wanted().len(), 3);
    }

    #[test]
    fn the_plan_and_its_question_name_the_data_that_is_deleted() {
        let volume = json!({"containerPath": "files", "mode": "RW", "persistent": {"size": 10}});
        let running =
            apps_in(json!({"id": "db", "cmd": "db", "container": {"type": "MESOS", "volumes": [volume]}}));
        let plan = Plan::new(&running.unwrap(), BTreeMap::new(), &["/db".to_owned()].into());
        for text in [plan.text(), plan.in_short()] {
            assert!(text.contains("/db") && text.contains("is deleted: files (10 MB)"), "{text}");
        }
    }
}
