//! The environment variables of a task.

use std::collections::BTreeMap;

use api::v1::Environment;
use api::v1::environment::{Variable, variable};

use super::super::{Instance, Task};
use super::{Numbered, secret};
use crate::services::definition::{Env, EnvValue, Labels, PathId, Secrets};

/// Longer labels are no variables.
const LABEL_MAX: usize = 512;

#[derive(Default)]
pub(super) struct Variables(BTreeMap<String, Variable>);

impl Variables {
    /// Those that all tasks have.
    pub(super) fn of(id: &PathId, instance: &Instance, task: &Task) -> Variables {
        let mut variables = Variables::default();
        variables.set("HOST", instance.host.clone());
        variables.set("MESOS_TASK_ID", instance.task_id(task));
        variables.set("MARATHON_APP_ID", id.to_string());
        variables.set("MARATHON_APP_VERSION", instance.version.to_string());
        variables
    }

    pub(super) fn set(&mut self, name: &str, value: impl ToString) {
        let (name, value) = (name.to_owned(), Some(value.to_string()));
        self.0.insert(name.clone(), Variable { name, value, ..Variable::default() });
    }

    pub(super) fn labels(&mut self, labels: &Labels) {
        let short = labels.iter().filter(|(key, value)| key.len().max(value.len()) <= LABEL_MAX);
        let names: Vec<_> = short.clone().map(|(key, _)| variable_name(key)).collect();
        self.set("MARATHON_APP_LABELS", names.join(" "));
        for (key, value) in short {
            self.set(&format!("MARATHON_APP_LABEL_{}", variable_name(key)), value);
        }
    }

    /// `PORT0`, `PORT_<NAME>` and so on: the ports of the machine, or those of the container if they are not mapped.
    pub(super) fn ports(&mut self, ports: &[Numbered<'_>]) {
        let mut all = Vec::new();
        for port in ports {
            let Some(number) = port.host.or(port.inside()) else { continue };
            if all.is_empty() {
                self.set("PORT", number);
            }
            self.set(&format!("PORT{}", all.len()), number);
            if let Some(name) = port.port.name {
                self.set(&format!("PORT_{}", variable_name(name)), number);
            }
            if let Some(inside) = port.port.container.filter(|inside| *inside > 0) {
                self.set(&format!("PORT_{inside}"), number);
            }
            all.push(number.to_string());
        }
        if !all.is_empty() {
            self.set("PORTS", all.join(","));
        }
    }

    /// What the user has set.
    pub(super) fn add(&mut self, env: &Env, secrets: &Secrets) {
        for (name, value) in env {
            match value {
                EnvValue::Text(text) => self.set(name, text),
                EnvValue::Secret { secret: source } => {
                    let variable = Variable {
                        name: name.clone(),
                        r#type: Some(variable::Type::Secret as i32),
                        secret: Some(secret(source, secrets)),
                        value: None,
                    };
                    self.0.insert(name.clone(), variable);
                }
            }
        }
    }

    pub(super) fn build(self) -> Option<Environment> {
        Some(Environment { variables: self.0.into_values().collect() })
    }
}

pub(super) fn variable_name(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' }).collect()
}
