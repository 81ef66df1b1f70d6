//! The environment variables of a task.

use std::collections::BTreeMap;

use mesos_api::v1::Environment;
use mesos_api::v1::environment::{Variable, variable};

use super::super::{Instance, Task, Timestamp};
use super::{AssignedPort, secret};
use crate::spec::{EnvValue, PathId, TaskTemplate};

/// Returns the variables that an adapter adds to the tasks of a service with this ID, version and template.
pub(crate) type ExtraVariables = fn(&PathId, Timestamp, &TaskTemplate) -> Vec<(String, String)>;

#[derive(Default)]
pub(super) struct Variables(BTreeMap<String, Variable>);

impl Variables {
    /// Returns the variables that every task gets.
    pub(super) fn of(instance: &Instance, task: &Task) -> Variables {
        let mut variables = Variables::default();
        variables.set("HOST", instance.host.clone());
        variables.set("MESOS_TASK_ID", instance.task_id());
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

    /// Sets `PORT0`, `PORT_<NAME>` and so on to the host ports, or to the container ports if they are not
    /// mapped.
    pub(super) fn ports(&mut self, ports: &[AssignedPort<'_>], is_host: bool) {
        let mut all = Vec::new();
        for port in ports {
            let Some(number) = port.host.or(port.internal_port()) else { continue };
            if all.is_empty() {
                self.set("PORT", number);
            }
            self.set(&format!("PORT{}", all.len()), number);
            if let Some(name) = &port.port.name {
                self.set(&format!("PORT_{}", variable_name(name)), number);
            }
            // On the host network, the declared port is the service port.
            let declared = if is_host { port.port.service } else { port.port.target };
            if declared > 0 {
                self.set(&format!("PORT_{declared}"), number);
            }
            all.push(number.to_string());
        }
        if !all.is_empty() {
            self.set("PORTS", all.join(","));
        }
    }

    /// Adds the user-defined variables.
    pub(super) fn add(&mut self, env: &BTreeMap<String, EnvValue>) {
        for (name, value) in env {
            match value {
                EnvValue::Text(text) => self.set(name, text),
                EnvValue::Secret { secret: source } => {
                    let variable = Variable {
                        name: name.clone(),
                        r#type: Some(variable::Type::Secret as i32),
                        secret: Some(secret(source)),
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

/// Returns `text` in capitals, with `_` for everything but letters and digits.
pub(crate) fn variable_name(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' }).collect()
}
