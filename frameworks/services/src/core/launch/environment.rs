//! The environment variables of a task.

use std::collections::BTreeMap;

use mesos_api::v1::Environment;
use mesos_api::v1::environment::{Variable, variable};

use super::super::{Instance, Task};
use super::{AssignedPort, secret};
use crate::definition::{Env, EnvValue, Labels, PathId, Secrets};

/// Labels with a longer key or value are not exported as variables.
const LABEL_MAX: usize = 512;

#[derive(Default)]
pub(super) struct Variables(BTreeMap<String, Variable>);

impl Variables {
    /// Returns the variables that every task gets.
    pub(super) fn of(id: &PathId, instance: &Instance, task: &Task) -> Variables {
        let mut variables = Variables::default();
        variables.set("HOST", instance.host.clone());
        variables.set("MESOS_TASK_ID", instance.task_id());
        variables.set("MARATHON_APP_ID", id.to_string());
        variables.set("MARATHON_APP_VERSION", instance.version.to_string());
        if task.is_checked {
            variables.set(mesos_driver::HEALTH_DETAILS_VARIABLE, 1);
        }
        variables
    }

    pub(super) fn set(&mut self, name: &str, value: impl ToString) {
        let (name, value) = (name.to_owned(), Some(value.to_string()));
        self.0.insert(name.clone(), Variable { name, value, ..Variable::default() });
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    pub(super) fn labels(&mut self, labels: &Labels) {
        let short = labels.iter().filter(|(key, value)| key.len().max(value.len()) <= LABEL_MAX);
        let names: Vec<_> = short.clone().map(|(key, _)| variable_name(key)).collect();
        self.set("MARATHON_APP_LABELS", names.join(" "));
        for (key, value) in short {
            self.set(&format!("MARATHON_APP_LABEL_{}", variable_name(key)), value);
        }
    }

    /// Sets `PORT0`, `PORT_<NAME>` and so on to the host ports, or to the container ports if they are not
    /// mapped.
    pub(super) fn ports(&mut self, ports: &[AssignedPort<'_>]) {
        let mut all = Vec::new();
        for port in ports {
            let Some(number) = port.host.or(port.internal_port()) else { continue };
            if all.is_empty() {
                self.set("PORT", number);
            }
            self.set(&format!("PORT{}", all.len()), number);
            if let Some(name) = port.port.name {
                self.set(&format!("PORT_{}", variable_name(name)), number);
            }
            // On the host network, the declared port is the service port.
            if let declared @ 1.. = port.port.container.unwrap_or(port.port.service) {
                self.set(&format!("PORT_{declared}"), number);
            }
            all.push(number.to_string());
        }
        if !all.is_empty() {
            self.set("PORTS", all.join(","));
        }
    }

    /// Adds the user-defined variables.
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
