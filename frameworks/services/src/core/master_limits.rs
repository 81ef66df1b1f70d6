//! Checks a spec against what the master lets this scheduler do.
//!
//! The master refuses the whole framework if one of its roles is not allowed, and drops an unauthorized reservation without a reply.

use mesos_auth::{Action, Permissions};

use crate::spec::{Invalid, PathId, ServiceSpec};

/// What deleting a volume takes: each action with its object and the name of its ACL.
const DELETION: [(Action, &str, &str); 2] = [
    (Action::DestroyVolume, crate::ID, "destroy_volumes"),
    (Action::Unreserve, crate::ID, "unreserve_resources"),
];

/// The master's flags that limit the scheduler.
#[derive(Debug, Clone)]
pub(crate) struct MasterLimits {
    /// `--roles`. Empty if all roles are allowed.
    pub(crate) roles: Vec<String>,
    /// What `--acls` allow the scheduler's principal.
    pub(crate) permissions: Option<Permissions>,
}

impl MasterLimits {
    /// Rejects a service whose role the scheduler cannot use, or whose volumes it could not create or delete.
    pub(super) fn check(&self, id: &PathId, service: &ServiceSpec) -> Result<(), Invalid> {
        let role = service.role().unwrap_or("*");
        if role != "*" && !self.roles.is_empty() && !self.roles.iter().any(|it| it == role) {
            let why = format!(
                "{role}, the role of {id}, is not among the masters' --roles; add it there, or set --services_role"
            );
            return Err(Invalid::value("/template/role", why));
        }
        let mut needed = vec![(Action::RegisterFramework, role, "register_frameworks")];
        if service.template.has_named_volumes() || service.template.has_persistent_volumes() {
            needed.extend([
                (Action::Reserve, role, "reserve_resources"),
                (Action::CreateVolume, role, "create_volumes"),
            ]);
            needed.extend(DELETION);
        }
        self.require(&needed, "/template/role", &format!("use {role} for {id}"))
    }

    /// Rejects the deletion of volumes that would in fact stay. `what` names them.
    pub(crate) fn check_deletion(&self, what: &str) -> Result<(), Invalid> {
        self.require(&DELETION, "/", &format!("delete {what}"))
    }

    fn require(&self, needed: &[(Action, &str, &str)], path: &str, purpose: &str) -> Result<(), Invalid> {
        let Some(permissions) = &self.permissions else { return Ok(()) };
        let denied = needed.iter().filter(|(action, object, _)| !permissions.allow(*action, Some(object)));
        let acls = Vec::from_iter(denied.map(|(.., acl)| *acl)).join(", ");
        if acls.is_empty() {
            return Ok(());
        }
        let why = format!(
            "the masters' --acls do not let the scheduler {purpose}; allow the principal `{}` in {acls}",
            crate::ID
        );
        Err(Invalid::value(path, why))
    }
}
