//! Applies hooks to the agent's resources and attributes.

use std::error::Error;

use mesos_api::hooks::Hooks;
use mesos_api::resources::{Name, Resources};
use mesos_api::v1::AgentInfo;

use crate::error::StartError;

/// Adds the resources and attributes that hooks return, replacing any with the same name.
///
/// # Errors
///
/// Fails if a hook's output is not in the syntax of `--resources` or `--attributes`.
pub(crate) fn apply_hooks(info: &mut AgentInfo, hooks: &Hooks, default_role: &str) -> Result<(), StartError> {
    for text in hooks.agent_resources(info) {
        let added = Resources::parse(&text, default_role).map_err(invalid("agent_resources"))?;
        let is_replaced = |name: &Name| added.iter().any(|entry| entry.name() == name);
        let kept = Resources::from_checked(&info.resources).filter(|entry| !is_replaced(entry.name()));
        info.resources = (kept + &added).to_messages();
    }
    for text in hooks.agent_attributes(info) {
        let added = mesos_api::attributes::parse(&text).map_err(invalid("agent_attributes"))?;
        info.attributes.retain(|old| added.iter().all(|new| new.name != old.name));
        info.attributes.extend(added);
    }
    Ok(())
}

fn invalid<E: Error + Send + Sync + 'static>(hook: &'static str) -> impl FnOnce(E) -> StartError {
    move |error| StartError::Hook { hook, source: Box::new(error) }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Licenses(&'static str);

    impl mesos_api::hooks::Hook for Licenses {
        fn agent_resources(&self, agent: &AgentInfo) -> String {
            assert_eq!(agent.hostname, "h");
            self.0.to_owned()
        }

        fn agent_attributes(&self, _: &AgentInfo) -> String {
            "rack:b2".to_owned()
        }
    }

    #[test]
    fn hooks_add_and_replace_resources_and_attributes() {
        let resources = Resources::parse("cpus:4;mem:1024", "*").unwrap().to_messages();
        let attributes = mesos_api::attributes::parse("rack:a1;size:2").unwrap();
        let mut info = AgentInfo { hostname: "h".into(), resources, attributes, ..AgentInfo::default() };
        let mut hooks = Hooks::default();
        hooks.add(Licenses("licenses:5;cpus:3"));
        apply_hooks(&mut info, &hooks, "*").unwrap();
        assert_eq!(
            Resources::from_checked(&info.resources),
            Resources::parse("cpus:3;licenses:5;mem:1024", "*").unwrap()
        );
        let names: Vec<_> = info.attributes.iter().map(|it| it.name.as_str()).collect();
        assert_eq!(names, ["size", "rack"]);
        hooks.add(Licenses("licenses"));
        assert!(matches!(
            apply_hooks(&mut info, &hooks, "*"),
            Err(StartError::Hook { hook: "agent_resources", .. })
        ));
    }
}
