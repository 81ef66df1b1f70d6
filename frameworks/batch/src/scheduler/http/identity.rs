//! Who a client of the queue is, and what it may do with existing jobs.

use std::collections::BTreeSet;

use mesos_auth::admission::{NOBODY, Needs};
use mesos_auth::directory::Directory;
use mesos_auth::directory::teams::Level;
use mesos_auth::{Action, Permissions};
use mesos_batch_api::protocol::AttemptId;
use mesos_batch_api::{Access, Job};
use mesos_detector::HostPort;
use mesos_host::access::{self, Denied};
use nix::unistd::{Uid, User, geteuid};

use super::ApiError;
use crate::queue::LiveAttempt;
use crate::scheduler::shipping;

/// What is proven about a client. Nothing in it comes from the request's body.
pub(crate) struct Identity {
    pub(crate) permissions: Permissions,
    pub(super) proof: Proof,
    /// The name of `uid`. Without one, the user that unidentified clients share.
    pub(super) user: String,
    pub(super) uid: Option<u32>,
    /// Whether the client has no account, and is root or the master's own user on this machine.
    pub(super) is_operator: bool,
}

/// What the kernel reports about a client's connection.
#[derive(Clone, Copy, Default)]
pub(super) struct Socket {
    /// The owner, if the client is on this machine.
    pub(super) uid: Option<u32>,
    /// Otherwise `uid` must not decide who owns a job: the client would lose its jobs at the next failover.
    pub(super) is_same_for_all_masters: bool,
}

/// Returns whether all of these `HOST:PORT` have the same host, or all are loopback addresses.
pub(crate) fn share_machine(masters: &[String]) -> bool {
    let machine = |master: HostPort| match master.address() {
        Some(address) if address.ip().is_loopback() => "localhost".to_owned(),
        _ => master.host().to_owned(),
    };
    masters.iter().flat_map(|it| it.parse()).map(machine).collect::<BTreeSet<_>>().len() <= 1
}

/// The strongest evidence that a client has presented.
#[derive(PartialEq)]
pub(super) enum Proof {
    /// The credentials of an account. Teams or ACLs decide which Unix users it may act as.
    Account,
    /// The kernel has reported the owner of its socket.
    Socket,
    /// The token of a job.
    Job(Box<JobToken>),
    /// It is on a trusted network.
    None,
}

/// What a job token stands for. It permits nothing that the job's own processes lack.
#[derive(PartialEq)]
pub(super) struct JobToken {
    pub(super) attempt: AttemptId,
    job: mesos_batch_api::JobId,
    pub(super) agent_id: String,
    pub(super) role: String,
    pub(super) access: Access,
}

impl JobToken {
    /// Fails if `wanted` has a secret or a privilege that the token's job lacks.
    pub(super) fn check_covers(&self, wanted: &Access) -> Result<(), ApiError> {
        if let Some(secret) = wanted.secrets.difference(&self.access.secrets).next() {
            return Err(ApiError::Escalation("secret", secret.clone()));
        }
        if wanted.is_login && !self.access.is_login {
            return Err(ApiError::Escalation("profile", "login shell".to_owned()));
        }
        let parse = |access: &Access| access.privileges.iter().filter_map(|it| it.parse().ok()).collect();
        match (Needs { privileges: parse(wanted), ..Needs::default() }).missing(&parse(&self.access)) {
            Some(privilege) => Err(ApiError::Escalation("privilege", privilege.to_string())),
            None => Ok(()),
        }
    }
}

fn name_of(uid: Uid) -> String {
    User::from_uid(uid).ok().flatten().map_or_else(|| uid.to_string(), |user| user.name)
}

impl Identity {
    /// `shared_user` is `--services_user`.
    pub(super) fn of_client(permissions: Permissions, socket: Socket, shared_user: Option<&str>) -> Identity {
        let is_operator = permissions.name().is_none()
            && socket.uid.is_some_and(|uid| uid == 0 || uid == geteuid().as_raw());
        let uid = socket.uid.filter(|_| socket.is_same_for_all_masters);
        let proof = match (permissions.name(), uid) {
            (Some(_), _) => Proof::Account,
            (None, Some(_)) => Proof::Socket,
            (None, None) => Proof::None,
        };
        let user = uid.map_or_else(|| shared_user.unwrap_or(NOBODY).to_owned(), |uid| name_of(uid.into()));
        Identity { permissions, proof, user, uid, is_operator }
    }

    pub(crate) fn of_account(permissions: Permissions) -> Identity {
        Identity::of_client(permissions, Socket::default(), None)
    }

    /// Returns the identity of an attempt's token, unless its machine or its job is revoked, or its account has a new password.
    pub(crate) fn of_attempt(
        attempt: &AttemptId,
        live: &LiveAttempt<'_>,
        any: &Permissions,
    ) -> Option<Identity> {
        let LiveAttempt { job, agent_id, .. } = *live;
        let has_ended = |directory: &Directory| {
            let account = job.owner.principal.as_ref().and_then(|it| directory.accounts.get(it));
            directory.is_agent_revoked(agent_id)
                || account.is_some_and(|it| it.password_version > job.spec.access.directory_version)
        };
        if why_revoked(job, any).is_some() || any.directory().is_some_and(|it| has_ended(&it)) {
            return None;
        }
        let (role, access) = (job.spec.role.clone(), job.spec.access.clone());
        Some(Identity {
            permissions: any.of_principal(job.owner.principal.as_deref()),
            proof: Proof::Job(Box::new(JobToken {
                attempt: attempt.clone(),
                job: job.id,
                agent_id: agent_id.to_owned(),
                role,
                access,
            })),
            user: job.owner.user.clone(),
            uid: job.owner.uid,
            is_operator: false,
        })
    }

    pub(super) fn job_token(&self) -> Option<&JobToken> {
        if let Proof::Job(token) = &self.proof { Some(token) } else { None }
    }

    /// Rejects a client that may not put code on other machines, before its request is parsed.
    pub(super) fn check_may_submit(&self) -> Result<(), ApiError> {
        let is_root = matches!(self.user.as_str(), "root" | "0") || self.uid == Some(0);
        if is_root && self.job_token().is_some() && self.permissions.directory().is_some() {
            return Err(ApiError::RootToken);
        }
        Ok(self.check_may_run_jobs()?)
    }

    /// See [`Owner::name`](mesos_batch_api::Owner::name).
    pub(crate) fn name(&self) -> &str {
        self.permissions.name().unwrap_or(&self.user)
    }

    pub(super) fn shipping_namespace(&self) -> String {
        shipping::namespace(self.permissions.name(), &self.user)
    }

    /// Hides the IDs of a job's shipments from all but its submitter. An account shares its namespace with the tokens of all its
    /// jobs, so with these IDs one job could replace the code or the results of a job in another role or of another Unix user.
    pub(super) fn redact(&self, job: &mut Job) {
        let Some(mut shipment) = job.spec.shipment.take() else { return };
        let is_foreign_token = match self.job_token() {
            Some(token) if token.job == job.id && self.owns(job) => false,
            Some(_) => !self.may_enter(job),
            None => false,
        };
        if is_foreign_token || shipment.namespace != self.shipping_namespace() {
            shipment.id = 0;
            shipment.after.clear();
        }
        // An account may have chained the job to jobs that have other secrets.
        if self.job_token().is_some() && job.spec.access.agents.is_empty() {
            shipment.after.clear();
        }
        job.spec.shipment = Some(shipment);
    }

    pub(super) fn may_run_jobs(&self) -> bool {
        self.permissions.allow_some(Action::RunTask)
    }

    /// Rejects a client that may change nothing, before its request is parsed.
    pub(crate) fn check_may_run_jobs(&self) -> Result<(), Denied> {
        match self.permissions.directory() {
            _ if self.may_run_jobs() => Ok(()),
            Some(_) => Err(Denied::NoTeam(Level::Member)),
            None => Err(Denied::User(self.user.clone())),
        }
    }

    pub(super) fn may_run_as(&self, role: &str, user: &str) -> bool {
        access::check_run(&self.permissions, Some(role), Some(user)).is_ok()
    }

    /// Ownership lasts only while the client could still submit the job.
    fn owns(&self, job: &Job) -> bool {
        let is_same_principal = job.owner.principal.as_deref() == self.permissions.name();
        let is_same_user = self.proof == Proof::Account || job.owner.user == self.user;
        if !is_same_principal || !is_same_user {
            return false;
        }
        let has_access = self.job_token().is_none_or(|token| token.check_covers(&job.spec.access).is_ok());
        has_access && self.covers(job) && self.may_run_as(&job.spec.role, &job.owner.user)
    }

    /// A job's token reaches only the job's role, even if an administrator has submitted it.
    fn covers(&self, job: &Job) -> bool {
        self.job_token().is_none_or(|token| token.role == job.spec.role)
    }

    fn administers(&self, job: &Job) -> bool {
        let team = job.spec.role.split('/').next().unwrap_or_default();
        self.is_operator || self.proof == Proof::Account && self.permissions.has_level(team, Level::Admin)
    }

    /// The token of an admin's job is not an admin.
    pub(super) fn is_cluster_admin(&self) -> bool {
        self.is_operator || self.proof == Proof::Account && self.permissions.is_administrator()
    }

    pub(super) fn may_view_usage(&self, role: &str, user: &str) -> bool {
        self.job_token().is_none_or(|token| token.role == role)
            && (user == self.name() || access::may_view(&self.permissions, Some(role), Some(user)))
    }

    pub(crate) fn may_view(&self, job: &Job) -> bool {
        !self.permissions.has_acls()
            || self.covers(job)
                && access::may_view(&self.permissions, Some(&job.spec.role), Some(&job.owner.user))
            || self.owns(job)
    }

    pub(crate) fn may_change(&self, job: &Job) -> bool {
        // A requeue would undo the revocation.
        (self.owns(job) || self.administers(job)) && why_revoked(job, &self.permissions).is_none()
    }

    /// Returns whether the client may start steps in the job, which run as the job's user. A job token enters only
    /// the jobs that end with its machine.
    pub(crate) fn may_enter(&self, job: &Job) -> bool {
        self.may_change(job)
            && self.may_run_as(&job.spec.role, &job.owner.user)
            && self.job_token().is_none_or(|token| job.spec.access.agents.contains(&token.agent_id))
    }
}

/// Returns why a job may no longer run in a managed cluster. `any` are the permissions of any client.
pub(crate) fn why_revoked(job: &Job, any: &Permissions) -> Option<&'static str> {
    let directory = any.directory().filter(|it| it.version > 0)?;
    let (owner, access) = (job.owner.principal.as_deref()?, &job.spec.access);
    if directory.is_name_reused(owner, access.directory_version)
        || !any.of_principal(Some(owner)).allow(Action::RegisterFramework, Some(&job.spec.role))
    {
        return Some("its account was removed, or has left the team");
    }
    let is_from_removed_machine = access.agents.iter().any(|it| directory.is_agent_revoked(it));
    is_from_removed_machine.then_some("it was submitted from a machine that has been removed")
}
