//! How many instances a service has, and on which agents.

use mesos_services_api::spec::{Constraint, Mode};

use super::Service;
use crate::diagnostic::Result;
use crate::node::Node;

impl Service<'_> {
    pub(super) fn replicas(&mut self) -> Result<()> {
        let modes =
            [("replicated", false), ("global", true), ("replicated-job", false), ("global-job", true)];
        let is_global = self.node.optional("deploy.mode", |it| it.one_of(&modes))?.unwrap_or(false);
        let mut replicas = None;
        for node in ["deploy.replicas", "scale"].into_iter().filter_map(|key| self.node.get(key)) {
            let count = node.count()?;
            if is_global {
                return Err(
                    node.diagnostic("a global service has one instance on each agent; remove this key")
                );
            }
            if replicas.replace(count).is_some_and(|first| first != count) {
                return Err(node.diagnostic("differs from `deploy.replicas`; remove one of them"));
            }
        }
        self.spec.instances = replicas.unwrap_or(1) as usize;
        self.spec.mode = if is_global { Mode::Global } else { Mode::Replicated };
        Ok(())
    }

    pub(super) fn placement(&mut self) -> Result<()> {
        let Some(placement) = self.node.get("deploy.placement") else { return Ok(()) };
        let mut constraints = Vec::new();
        for constraint in placement.list("constraints") {
            constraints.extend(self.constraint(constraint)?);
        }
        for preference in placement.list("preferences") {
            let field = preference.required("spread")?.parse("node.labels.NAME", agent_field)?;
            self.warn(preference, format!("is enforced, so only agents that have `{field}` run the service"));
            constraints.push(rule(field, "GROUP_BY", None));
        }
        if let Some(most @ 1..) = placement.optional("max_replicas_per_node", Node::count)? {
            constraints.push(rule("hostname", "MAX_PER", Some(most.to_string())));
        }
        self.spec.template.constraints = constraints;
        Ok(())
    }

    fn constraint(&self, node: &Node) -> Result<Option<Constraint>> {
        let (name, operator, value) =
            node.parse("a constraint such as `node.labels.disk == ssd`", |text| {
                ["!=", "==", "="]
                    .into_iter()
                    .find_map(|it| text.split_once(it).map(|(name, value)| (name.trim(), it, value.trim())))
            })?;
        Ok(match (agent_field(name), name, operator) {
            (Some(field), _, "!=") => Some(rule(field, "UNLIKE", Some(regex_syntax::escape(value)))),
            (Some(field), ..) => Some(rule(field, "IS", Some(value.to_owned()))),
            (None, "node.platform.os", _) if (value == "linux") != (operator == "!=") => None,
            (None, "node.role", _) => {
                self.warn(node, "ignored: agents have no `node.role`; use node.hostname or node.labels.NAME");
                None
            }
            _ => return Err(node.expected("node.hostname, or node.labels.NAME for an agent's attribute")),
        })
    }
}

fn rule(field: &str, operator: &str, value: Option<String>) -> Constraint {
    Constraint { field_name: field.to_owned(), operator: operator.to_owned(), value }
}

/// Maps a property of a Swarm node to the hostname or an attribute of an agent.
fn agent_field(name: &str) -> Option<&str> {
    match name {
        "node.hostname" => Some("hostname"),
        _ if !name.contains('.') => Some(name),
        _ => name.strip_prefix("node.labels.").or(name.strip_prefix("engine.labels.")),
    }
}
