//! Who a client of the queue is, and what it may do with existing jobs.

use std::collections::BTreeSet;

use mesos_auth::admission::NOBODY;
use mesos_auth::directory::teams::Level;
use mesos_auth::{Action, Permissions};
use mesos_batch_api::Job;
use mesos_detector::HostPort;
use mesos_services::access::{self, Denied};
use nix::unistd::{Uid, User, geteuid};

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
    /// The token of a job in this role.
    Job { role: String },
    /// It is on a trusted network.
    None,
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

    pub(super) fn of_job(job: &Job, anonymous: &Permissions) -> Identity {
        Identity {
            permissions: anonymous.of_principal(job.owner.principal.as_deref()),
            proof: Proof::Job { role: job.spec.role.clone() },
            user: job.owner.user.clone(),
            uid: job.owner.uid,
            is_operator: false,
        }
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
        let is_foreign_token = matches!(self.proof, Proof::Job { .. }) && !self.owns(job);
        if is_foreign_token || shipment.namespace != self.shipping_namespace() {
            shipment.id = 0;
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
        job.owner.principal.as_deref() == self.permissions.name()
            && (self.proof == Proof::Account || job.owner.user == self.user)
            && self.covers(job)
            && self.may_run_as(&job.spec.role, &job.owner.user)
    }

    /// A job's token reaches only the job's role, even if an administrator has submitted it.
    fn covers(&self, job: &Job) -> bool {
        !matches!(&self.proof, Proof::Job { role } if *role != job.spec.role)
    }

    fn administers(&self, job: &Job) -> bool {
        let team = job.spec.role.split('/').next().unwrap_or_default();
        self.is_operator || self.proof == Proof::Account && self.permissions.has_level(team, Level::Admin)
    }

    pub(crate) fn may_view(&self, job: &Job) -> bool {
        !self.permissions.has_acls()
            || self.covers(job)
                && access::may_view(&self.permissions, Some(&job.spec.role), Some(&job.owner.user))
            || self.owns(job)
    }

    pub(crate) fn may_change(&self, job: &Job) -> bool {
        self.owns(job) || self.administers(job)
    }

    /// Returns whether the client may start steps in the job, which run as the job's user.
    pub(crate) fn may_enter(&self, job: &Job) -> bool {
        self.may_change(job) && self.may_run_as(&job.spec.role, &job.owner.user)
    }
}
