//! How many instances a service has, and on which agents.

use serde_json::{Value, json};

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
        self.app["instances"] = replicas.unwrap_or(1).into();
        self.extensions.lifecycle.global = is_global;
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
            constraints.push(json!([field, "GROUP_BY"]));
        }
        if let Some(most @ 1..) = placement.optional("max_replicas_per_node", Node::count)? {
            constraints.push(json!(["hostname", "MAX_PER", most.to_string()]));
        }
        self.app["constraints"] = constraints.into();
        Ok(())
    }

    fn constraint(&self, node: &Node) -> Result<Option<Value>> {
        let (name, operator, value) =
            node.parse("a constraint such as `node.labels.disk == ssd`", |text| {
                ["!=", "==", "="]
                    .into_iter()
                    .find_map(|it| text.split_once(it).map(|(name, value)| (name.trim(), it, value.trim())))
            })?;
        Ok(match (agent_field(name), name, operator) {
            (Some(field), _, "!=") => Some(json!([field, "UNLIKE", regex_syntax::escape(value)])),
            (Some(field), ..) => Some(json!([field, "IS", value])),
            (None, "node.platform.os", _) if (value == "linux") != (operator == "!=") => None,
            (None, "node.role", _) => {
                self.warn(node, "ignored: agents have no `node.role`; use node.hostname or node.labels.NAME");
                None
            }
            _ => return Err(node.expected("node.hostname, or node.labels.NAME for an agent's attribute")),
        })
    }
}

/// Maps a property of a Swarm node to the hostname or an attribute of an agent.
fn agent_field(name: &str) -> Option<&str> {
    match name {
        "node.hostname" => Some("hostname"),
        _ if !name.contains('.') => Some(name),
        _ => name.strip_prefix("node.labels.").or(name.strip_prefix("engine.labels.")),
    }
}
