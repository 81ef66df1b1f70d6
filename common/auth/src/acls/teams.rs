//! Compiles the teams of a managed cluster to ACL entries. This file defines what each level may do.
//!
//! The entries follow the current directory. An object belongs to the team of its role.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;

use super::Action::{self, *};
use super::{Acls, Entity, ObjectKind};
use crate::directory::nodes::NodeRole;
use crate::directory::teams::{Level, SCHEDULERS, Team, is_allocated_uid};
use crate::directory::{Directory, SharedDirectory};

/// The maximum number of principals whose compiled ACLs are cached.
const CACHED_MAX: usize = 4096;

/// What a viewer may do with the team's objects. Maintenance has no owner, but interrupts the team's tasks.
const VIEWER: &[Action] = &[
    ViewRole,
    GetQuota,
    ViewFramework,
    ViewTask,
    ViewExecutor,
    ViewContainer,
    AccessSandbox,
    GetSchedule,
    GetMaintenance,
];

/// What a scheduler needs. Members have it in their teams, and the built-in schedulers in all roles.
const SCHEDULING: &[Action] =
    &[RegisterFramework, RunTask, Reserve, Unreserve, CreateVolume, DestroyVolume, ResizeVolume];

/// What else a member may do with the team's objects.
const MEMBER: &[Action] =
    &[DeployService, Teardown, LaunchSession, LaunchSessionUnder, AttachInput, AttachOutput];

/// The ACLs of each principal under the current directory, compiled on demand.
#[derive(Debug)]
pub(super) struct TeamAcls {
    pub(super) directory: SharedDirectory,
    cache: RwLock<Cache>,
}

#[derive(Default)]
struct Cache {
    source: Arc<Directory>,
    by_principal: BTreeMap<String, Arc<Acls>>,
}

impl std::fmt::Debug for Cache {
    // The directory has password hashes, which must not reach a log.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cache").finish_non_exhaustive()
    }
}

impl PartialEq for TeamAcls {
    fn eq(&self, other: &TeamAcls) -> bool {
        self.directory.get() == other.directory.get()
    }
}

impl TeamAcls {
    pub(super) fn new(directory: SharedDirectory) -> TeamAcls {
        TeamAcls { directory, cache: RwLock::default() }
    }

    /// Returns the entries of `file`, followed by the entries that the directory grants to `principal`.
    pub(super) fn of(&self, principal: &str, file: &Acls) -> Arc<Acls> {
        let directory = self.directory.get();
        let cache = self.cache.read();
        if Arc::ptr_eq(&cache.source, &directory)
            && let Some(acls) = cache.by_principal.get(principal)
        {
            return acls.clone();
        }
        drop(cache);
        let acls = Arc::new(compile(&directory, principal, file));
        let mut cache = self.cache.write();
        if !Arc::ptr_eq(&cache.source, &directory) || cache.by_principal.len() >= CACHED_MAX {
            *cache = Cache { source: directory, by_principal: BTreeMap::new() };
        }
        cache.by_principal.insert(principal.to_owned(), acls.clone());
        acls
    }
}

fn compile(directory: &Directory, principal: &str, file: &Acls) -> Acls {
    let node = NodeRole::of(principal);
    // An entry for `ANY` principal must neither lock out a master nor turn an agent into a user.
    let base = if node.is_some() { Acls::OPEN } else { file.clone() };
    let mut acls = Acls { permissive: directory.is_cluster_admin(principal), teams: None, ..base };
    let mut grant = |action, objects| acls.lists.entry(action).or_default().push((Entity::Any, objects));
    if node.is_some() {
        grant(RegisterAgent, Entity::Any);
    } else if SCHEDULERS.contains(&principal) {
        VIEWER.iter().chain(SCHEDULING).for_each(|action| grant(*action, Entity::Any));
    } else if !directory.is_cluster_admin(principal) {
        if directory.accounts.get(principal).is_some_and(|it| it.monitor) {
            grant(GetEndpoint, Entity::Some(vec!["/metrics/snapshot".to_owned()]));
        }
        for (name, team) in &directory.teams {
            let actions = match team.get_members(principal) {
                None => continue,
                Some(Level::Viewer) => VIEWER.to_vec(),
                Some(Level::Member | Level::Admin) => [VIEWER, SCHEDULING, MEMBER].concat(),
            };
            let users = users_of(principal, team, directory);
            let uids =
                team.all_users().filter(|it| is_allocated_uid(it)).filter_map(|it| it.parse().ok()).collect();
            actions.into_iter().for_each(|action| grant(action, objects(action, name, &uids, &users)));
        }
    }
    acls
}

/// Returns the team's Unix users that `principal` may run tasks as.
fn users_of(principal: &str, team: &Team, directory: &Directory) -> Vec<String> {
    let is_allowed = |user: &&String| directory.owner_of_user(team, user).is_none_or(|it| it == principal);
    team.all_users().filter(is_allowed).cloned().collect()
}

/// The objects of `action` that belong to a team.
fn objects(action: Action, name: &str, allocated_uids: &Arc<[u32]>, users: &[String]) -> Entity {
    match action.kind() {
        _ if action == RunTask => Entity::UsersOf { team: name.to_owned(), users: users.to_vec() },
        ObjectKind::Names => {
            Entity::OwnedBy { team: name.to_owned(), allocated_uids: allocated_uids.clone() }
        }
        ObjectKind::Roles => Entity::Some(vec![name.to_owned(), format!("{name}/%")]),
        ObjectKind::Groups => Entity::Some(vec![format!("/{name}")]),
        ObjectKind::Whole => Entity::Any,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Permissions;

    /// Alice is a member of `eng` and a viewer of `ops`. Bob is in no team.
    fn cluster(file: &str) -> (SharedDirectory, impl Fn(&str) -> Permissions) {
        let mut directory = Directory::default();
        directory.accounts.entry("admin".to_owned()).or_default().admin = true;
        for (name, level) in [("eng", Level::Member), ("ops", Level::Viewer)] {
            let team = directory.teams.entry(name.to_owned()).or_default();
            team.users.push(format!("{name}-user"));
            team.insert_members("alice".to_owned(), level);
        }
        let shared = SharedDirectory::default();
        shared.set(Arc::new(directory));
        let acls = Arc::new(file.parse::<Acls>().unwrap().with_teams(shared.clone()));
        (shared, move |name: &str| Permissions::named(Some(acls.clone()), Some(name)))
    }

    #[test]
    fn a_level_applies_only_to_the_objects_of_its_team() {
        let alice = cluster("{}").1("alice");
        for (action, object, role, allowed) in [
            (ViewTask, "root", Some("eng/ml"), true),
            (ViewTask, "root", Some("ops"), true),
            (ViewTask, "eng-user", Some("engine"), false),
            (ViewTask, "eng-user", Some("*"), false),
            (ViewTask, "eng", None, false),
            (LaunchSession, "ops-user", Some("ops"), false),
            (RunTask, "eng-user", Some("eng"), true),
            (RunTask, "eng-user", Some("ops"), false),
            (RunTask, "ops-user", None, false),
            (RunTask, "", Some("eng"), false),
            (RegisterFramework, "eng/ml", None, true),
            (RegisterFramework, "*", None, false),
            (DeployService, "/eng/web", None, true),
            (DeployService, "/", None, false),
            (UpdateQuota, "eng", Some("eng"), false),
        ] {
            assert_eq!(
                alice.allow_owned(action, Some(object), role),
                allowed,
                "{action:?} {object} {role:?}"
            );
        }
        assert!(alice.has_level("eng", Level::Member));
        assert!(!alice.has_level("ops", Level::Member));
        assert!(!alice.allow_all(ViewFramework));
    }

    #[test]
    fn only_its_account_and_cluster_admins_enter_a_task_of_a_personal_user() {
        let (shared, of) = cluster("{}");
        let mut directory = Directory::clone(&shared.get());
        directory.accounts.entry("alice".to_owned()).or_default();
        directory.teams.get_mut("eng").unwrap().users.push("alice".to_owned());
        shared.set(Arc::new(directory));
        assert_eq!(
            ["alice", "admin", "bob"].map(|it| of(it).is_barred_from_user("alice")),
            [false, false, true]
        );
        assert!(!of("bob").is_barred_from_user("eng-user"));

        let mut directory = Directory::clone(&shared.get());
        directory.remove_account("alice").unwrap();
        shared.set(Arc::new(directory));
        assert!(of("bob").is_barred_from_user("alice"));
    }

    #[test]
    fn each_member_has_a_uid_that_teammates_see_but_cannot_use() {
        let (shared, of) = cluster("{}");
        let mut directory = Directory::clone(&shared.get());
        for account in ["bob", "eve"] {
            let change = crate::directory::teams::TeamChange::SetMember {
                account: account.to_owned(),
                level: Level::Member,
            };
            directory.change_team("eng", &change).unwrap();
        }
        let uid = directory.teams["eng"].uid_of("bob").unwrap().clone();
        shared.set(Arc::new(directory));
        let rights = |name| {
            let may = |action| of(name).allow_owned(action, Some(&uid), Some("eng"));
            (may(ViewTask), may(RunTask), of(name).is_barred_from_user(&uid))
        };
        assert_eq!(["bob", "eve"].map(rights), [(true, true, false), (true, false, true)]);
    }

    #[test]
    fn a_team_does_not_see_the_tasks_of_a_removed_team_of_the_same_name() {
        let (shared, of) = cluster("{}");
        let mut directory = Directory::clone(&shared.get());
        directory.teams.get_mut("eng").unwrap().users = vec!["1900000029".to_owned()];
        shared.set(Arc::new(directory));
        for action in [ViewTask, AccessSandbox] {
            let sees = |user| of("alice").allow_owned(action, Some(user), Some("eng"));
            assert_eq!(["1900000012", "1900000029", "1000"].map(sees), [false, true, true]);
        }
    }

    #[test]
    fn the_default_is_deny_even_with_a_permissive_file() {
        let (_, of) = cluster(r#"{"permissive":true}"#);
        assert_eq!(of("bob").actions(), [""; 0]);
        assert_ne!(of("bob").scope(), of("admin").scope());
        for (name, is_admin) in [("admin", true), ("master:1", true), ("agent:1", false), ("services", false)]
        {
            assert_eq!(
                (of(name).is_administrator(), of(name).are_limited()),
                (is_admin, !is_admin),
                "{name}"
            );
        }
    }

    #[test]
    fn file_entries_come_first_but_do_not_apply_to_nodes() {
        let (_, of) = cluster(
            r#"{"view_flags":[{"principals":{"type":"ANY"},"flags":{"type":"ANY"}}],
                "reserve_resources":[{"principals":{"type":"ANY"},"roles":{"type":"NONE"}}]}"#,
        );
        assert_eq!(of("bob").actions(), ["view_flags"]);
        assert_eq!(of("agent:1").actions(), ["register_agents"]);
        assert!(!of("alice").allow(Reserve, Some("eng")));
        assert!(of("master:1").allow(Reserve, Some("eng")));
    }

    #[test]
    fn permissions_follow_the_directory_unless_pinned() {
        let (directory, of) = cluster("{}");
        let (admin, alice, pinned) = (of("admin"), of("alice"), of("alice").pinned());
        assert!(!admin.are_limited());
        directory.set(Arc::default());
        assert!(admin.are_limited());
        assert!(!alice.allow(ViewRole, Some("eng")));
        assert!(pinned.allow(ViewRole, Some("eng")));
    }
}
