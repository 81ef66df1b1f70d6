//! Applies the rules of [`mesos_host::access`] to services, groups and their events.

use std::collections::BTreeSet;

use mesos_auth::{Action, Permissions};
pub(crate) use mesos_host::access::{
    Denied, check_api, check_run, is_team, is_tenant, may_read_metrics, may_view,
};

use crate::spec::{PathId, ServiceSpec};

/// Like [`check_run`], for a service. Docker also needs root, because its daemon can mount any host path. In a team, it needs a
/// privilege instead.
pub(crate) fn check_run_service(permissions: &Permissions, service: &ServiceSpec) -> Result<(), Denied> {
    let role = service.role();
    let is_in_team = role.is_some_and(|role| is_team(permissions, role));
    let user = service.template.process.user.as_deref();
    let is_mapped = is_in_team && service.can_map_users();
    let host_user = if is_mapped { None } else { user };
    check_run(permissions, role, host_user)?;
    if service.runs_in_docker() && !is_in_team {
        check_run(permissions, role, Some("root"))?;
    }
    Ok(())
}

pub(crate) fn may_view_service(permissions: &Permissions, service: &ServiceSpec) -> bool {
    may_view(permissions, service.role(), service.template.process.user.as_deref())
}

/// Returns whether the client may see a group's settings.
pub(crate) fn may_view_group(permissions: &Permissions, group: &PathId) -> bool {
    permissions.allow_owned(Action::ViewTask, None, group.parts().next())
        || permissions.allow(Action::DeployService, Some(group.as_str()))
}

/// The subscribers that may receive an event. It is recorded with the event, which may outlive its service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Audience {
    /// Clients that may see all tasks.
    Unrestricted,
    /// Clients that may see tasks with each of these roles and users.
    Tasks(BTreeSet<(Option<String>, Option<String>)>),
    /// Clients that may see the group's settings.
    Group(PathId),
}

impl Audience {
    /// The clients that may see all of `services`. Without a service the owner is unknown, so this fails closed.
    pub(crate) fn of<'a>(services: impl IntoIterator<Item = &'a ServiceSpec>) -> Audience {
        let tasks: BTreeSet<_> = services
            .into_iter()
            .map(|service| (service.template.role.clone(), service.template.process.user.clone()))
            .collect();
        if tasks.is_empty() { Audience::Unrestricted } else { Audience::Tasks(tasks) }
    }

    /// Leaves only the clients that are also in `other`.
    pub(crate) fn restrict(&mut self, other: Audience) {
        match (&mut *self, other) {
            (Audience::Tasks(tasks), Audience::Tasks(more)) => tasks.extend(more),
            _ => *self = Audience::Unrestricted,
        }
    }

    pub(crate) fn includes(&self, permissions: &Permissions) -> bool {
        match self {
            Audience::Unrestricted => permissions.allow(Action::ViewTask, None),
            Audience::Tasks(tasks) => {
                tasks.iter().all(|(role, user)| may_view(permissions, role.as_deref(), user.as_deref()))
            }
            Audience::Group(group) => may_view_group(permissions, group),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mesos_auth::Acls;
    use mesos_auth::directory::teams::Level;
    use mesos_auth::directory::{Directory, SharedDirectory};

    use super::*;

    /// A member of `eng` and a viewer of `ops`.
    fn alice() -> (Permissions, SharedDirectory) {
        let mut directory = Directory::default();
        for (name, level) in [("eng", Level::Member), ("ops", Level::Viewer)] {
            let team = directory.teams.entry(name.to_owned()).or_default();
            team.users.push(format!("{name}-user"));
            team.insert_members("alice".to_owned(), level);
        }
        let shared = SharedDirectory::default();
        shared.set(Arc::new(directory));
        let acls = "{}".parse::<Acls>().unwrap().with_teams(shared.clone());
        (Permissions::named(Some(Arc::new(acls)), Some("alice")), shared)
    }

    fn service(role: &str, user: Option<&str>) -> ServiceSpec {
        let mut spec = ServiceSpec::default();
        (spec.template.role, spec.template.process.user) = (Some(role.to_owned()), user.map(str::to_owned));
        spec
    }

    #[test]
    fn a_member_runs_only_in_the_role_and_as_the_users_of_the_team() {
        let (alice, _) = alice();
        for (role, user, is_allowed) in [
            (Some("eng"), None, true),
            (Some("eng"), Some("eng-user"), true),
            (Some("eng"), Some(""), false),
            (Some("eng"), Some("ops-user"), false),
            (Some("ops"), None, false),
            (None, Some("eng-user"), false),
        ] {
            assert_eq!(check_run(&alice, role, user).is_ok(), is_allowed, "{role:?} {user:?}");
        }
        let denied = Denied::outside_teams(&alice, |team| format!("/{team}/"));
        assert_eq!(denied, Some(Denied::OtherTeam { prefixes: vec!["/eng/".to_owned()] }));
    }

    #[test]
    fn an_event_reaches_only_clients_that_currently_see_all_of_its_services() {
        let (alice, directory) = alice();
        let (eng, ops, bank) =
            (service("eng", Some("root")), service("ops", None), service("bank", Some("eng-user")));
        assert!(Audience::of([&eng, &ops]).includes(&alice));
        assert!(!Audience::of([&eng, &bank]).includes(&alice));
        assert!(!Audience::of(None).includes(&alice));
        assert!(!Audience::Group(PathId::root()).includes(&alice));
        assert!(Audience::of(None).includes(&Permissions::default()));
        directory.set(Arc::default());
        assert!(!Audience::of([&eng]).includes(&alice));
        assert_eq!(check_api(&alice), Err(Denied::NoTeam(Level::Viewer)));
    }

    #[test]
    fn an_acl_file_hides_the_services_of_other_users() {
        let acls = r#"{"view_tasks":[{"principals":{"type":"ANY"},"users":{"values":["web"]}},
                                     {"principals":{"type":"ANY"},"users":{"type":"NONE"}}]}"#;
        let client = Permissions::named(Some(Arc::new(acls.parse().unwrap())), Some("alice"));
        let seen = [Some("web"), Some("db"), None].map(|user| may_view_service(&client, &service("*", user)));
        assert_eq!(seen, [true, false, false]);
    }
}
