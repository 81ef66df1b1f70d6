//! `/teams`: lists and changes teams.

use libprocess::http::{Answer, Method, Request, Response, StatusCode};
use libprocess::{Context, Future, quoted};
use mesos_api::actors::STATE_SUFFIX;
use mesos_api::store::Version;
use mesos_api::team_ids::TeamIds;
use mesos_auth::Permissions;
use mesos_auth::directory::teams::{Level, SCHEDULERS, Team, TeamChange, TeamError, TeamRow};

use super::Identity;
use super::directory::EditError;
use crate::redirect::no_leader;
use crate::{LeaderRequest, Snapshot};

/// Why a request to change a team is refused.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("only a cluster admin may add or remove teams, or change their users and privileges")]
    NotClusterAdmin,
    #[error("only an admin of the team or of the cluster may change a team's members")]
    NotTeamAdmin,
    #[error("there is no account `{}`; a cluster admin can create it with `mesos admin accounts add`", quoted(.0))]
    UnknownAccount(String),
    #[error("the role `{}` is not in the master's --roles", quoted(.0))]
    RoleNotAllowed(String),
    #[error(transparent)]
    Invalid(#[from] TeamError),
}

impl Refusal {
    fn status(&self) -> StatusCode {
        use TeamError::*;
        match self {
            Self::NotClusterAdmin | Self::NotTeamAdmin => StatusCode::FORBIDDEN,
            Self::UnknownAccount(_) | Self::Invalid(Unknown(_) | Lacks { .. }) => StatusCode::NOT_FOUND,
            Self::Invalid(InvalidName(_) | ReservedName(_) | InvalidUser(_) | InvalidPrivilege(_)) => {
                StatusCode::BAD_REQUEST
            }
            Self::RoleNotAllowed(_) | Self::Invalid(_) => StatusCode::CONFLICT,
        }
    }

    fn response(&self) -> Response {
        Response::text(self.status(), self.to_string())
    }
}

impl Identity {
    /// `GET /teams` lists the client's teams. `POST /teams/NAME` applies a [`TeamChange`], and with `?dry_run` only
    /// validates it.
    pub(super) fn teams(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let LeaderRequest { request, permissions, cluster } = call;
        let Some(directory) = permissions.directory() else {
            return EditError::NotManaged.response(Refusal::status).into();
        };
        let name = match (&request.method, &request.rest[..]) {
            (&Method::GET, []) => {
                let own =
                    directory.teams.iter().filter(|(name, _)| permissions.has_level(name, Level::Viewer));
                let default = permissions.name().and_then(|account| directory.default_team(account).ok()?);
                let rows: Vec<_> = own.map(|(name, team)| row(name, team, &permissions, default)).collect();
                return request.json(mesos_api::json::to_vec(&rows)).into();
            }
            (&Method::POST, [name]) => name.clone(),
            _ => {
                return Response::text(StatusCode::NOT_FOUND, "expected GET /teams or POST /teams/NAME")
                    .into();
            }
        };
        let change = match serde_json::from_slice(&request.body) {
            Ok(change) => change,
            Err(error) => {
                let why = format!("the body is not a change of a team: {}", quoted(&error));
                return Response::text(StatusCode::BAD_REQUEST, why).into();
            }
        };
        if let Err(refusal) = authorize(&permissions, &name, &change) {
            return refusal.response().into();
        }
        let is_role_allowed = cluster.allowed_roles.as_ref().is_none_or(|roles| roles.contains(&name));
        match change {
            TeamChange::Add { .. } if !is_role_allowed => Refusal::RoleNotAllowed(name).response().into(),
            TeamChange::Remove if directory.teams.contains_key(&name) => {
                self.remove_team(request, name, cluster, ctx).into()
            }
            change => self.change_team(&request, name, change, ctx).into(),
        }
    }

    fn change_team(
        &mut self,
        request: &Request,
        name: String,
        change: TeamChange,
        ctx: &mut Context<Self>,
    ) -> Future<Response> {
        let (permissions, is_dry_run) =
            (self.security.permissions(request.principal.clone()), request.query.contains_key("dry_run"));
        let file_accounts = self.security.accounts.clone();
        let edited = self.edit_directory(ctx, move |directory| {
            // An earlier edit in the queue may have demoted the client.
            authorize(&permissions, &name, &change)?;
            if let TeamChange::SetMember { account, .. } = &change
                && !directory.accounts.contains_key(account)
                && file_accounts.secret_of(account).is_none()
            {
                return Err(Refusal::UnknownAccount(account.clone()));
            }
            let target = if is_dry_run { &mut directory.clone() } else { directory };
            target.change_team(&name, &change).map_err(Refusal::Invalid)
        });
        edited.map(|edited| edited.map_or_else(|error| error.response(Refusal::status), |()| Response::ok()))
    }

    /// Removes a team that owns nothing. A later team of the same name would inherit whatever is left.
    fn remove_team(
        &mut self,
        request: Request,
        name: String,
        cluster: Snapshot,
        ctx: &mut Context<Self>,
    ) -> Future<Response> {
        let prefix = format!("services:/{name}/");
        let owner = crate::team_store::owner(&name);
        let stored = self.master.registrar(move |registrar, _| {
            if registrar.entries_of("services")?.version_below(&prefix) != Version::NONE {
                return Some("services");
            }
            let entries = registrar.entries_of(&owner)?.list("").entries;
            entries.keys().any(|name| name.ends_with(STATE_SUFFIX)).then_some("states of actors")
        });
        ctx.and_then(stored.outcome(), move |this, stored, ctx| {
            let Ok(stored) = stored else { return Future::ready(no_leader()) };
            match stored.or_else(|| objects_of_team(&cluster, &name)) {
                Some(what) => Future::ready(Refusal::from(TeamError::InUse { team: name, what }).response()),
                None => this.change_team(&request, name, TeamChange::Remove, ctx),
            }
        })
    }
}

/// Names a kind of object that the team still has in the cluster.
fn objects_of_team(cluster: &Snapshot, name: &str) -> Option<&'static str> {
    let is_own = |role: &str| role.split('/').next() == Some(name);
    for framework in cluster.frameworks() {
        if framework.roles_in_use().into_iter().any(is_own) {
            return Some("tasks");
        }
        if !SCHEDULERS.contains(&framework.info.principal()) && framework.roles().iter().any(|it| is_own(it))
        {
            return Some("frameworks");
        }
    }
    let mut resources = cluster.agents().flat_map(|agent| agent.total.iter());
    resources
        .any(|it| {
            (it.is_dynamically_reserved() || it.is_persistent_volume())
                && it.reservation_role().is_some_and(is_own)
        })
        .then_some("volumes or reservations")
}

fn authorize(permissions: &Permissions, team: &str, change: &TeamChange) -> Result<(), Refusal> {
    match change {
        _ if permissions.is_administrator() => Ok(()),
        TeamChange::SetMember { .. } | TeamChange::RemoveMember { .. } => {
            permissions.has_level(team, Level::Admin).then_some(()).ok_or(Refusal::NotTeamAdmin)
        }
        _ => Err(Refusal::NotClusterAdmin),
    }
}

fn row(name: &str, team: &Team, client: &Permissions, default: Option<&str>) -> TeamRow {
    TeamRow {
        name: name.to_owned(),
        level: client.name().and_then(|account| team.get_members(account)),
        is_default: default == Some(name),
        members: team.members.keys().filter_map(|it| Some((it.clone(), team.get_members(it)?))).collect(),
        users: team.users.clone(),
        privileges: team.privileges.clone(),
        image_ids: TeamIds::nth(team.number).map(TeamIds::on_host),
    }
}
