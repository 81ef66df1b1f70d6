//! Decides the role and the Unix user of a new job, and checks its privileges.

use std::collections::BTreeSet;

use mesos_api::v1::TaskInfo;
use mesos_auth::Action;
use mesos_auth::admission::{self, NOBODY, Needs, Nesting};
use mesos_auth::directory::Directory;
use mesos_auth::directory::secrets::{SecretError, SecretName};
use mesos_batch_api::{Access, JobSpec, Owner, Program, Submission};
use mesos_host::access::{self, Denied};
use nix::unistd::User;

use super::ApiError;
use super::identity::{Identity, Proof};
use crate::scheduler::launch;

/// `LOGIN_NAME_MAX` on Linux.
const USER_LEN_MAX: usize = 256;

impl Identity {
    /// Fills in the submission's role and access. Returns its owner, and a warning if that is not the user that the client expects.
    pub(super) fn admit(&self, submission: &mut Submission) -> Result<(Owner, Option<String>), ApiError> {
        submission.spec.role = self.role_for(&submission.spec)?;
        let (role, user) = (&submission.spec.role.clone(), self.user_for(submission)?);
        if user.is_empty()
            || user.len() > USER_LEN_MAX
            || user.contains(|it: char| it.is_control() || it == ':')
        {
            return Err(ApiError::InvalidUser(user));
        }
        access::check_run(&self.permissions, Some(role), Some(&user))?;
        let (program, mut needs) = (&submission.program, Needs::default());
        let (command, container) = (Some(launch::command(program, &user)), launch::container(program, None));
        needs.add(command.as_ref(), container.as_ref(), Nesting::TopLevel);
        let secrets = secrets(TaskInfo { command, container, ..TaskInfo::default() });
        let privileges = needs.privileges.iter().map(ToString::to_string).collect();
        let is_personal =
            |it: &Directory| it.team_of_role(role).is_some_and(|(_, team)| it.is_personal_user(team, &user));
        let is_login =
            program.image.is_none() && self.permissions.directory().is_some_and(|it| is_personal(&it));
        let mut access = Access { secrets, privileges, is_login, ..Access::default() };
        if let Some(token) = self.job_token() {
            token.check_covers(&access)?;
            access.agents = token.access.agents.iter().chain([&token.agent_id]).cloned().collect();
        }
        if let Some(directory) = self.permissions.directory() {
            self.check_privileges(&directory, role, &needs, program)?;
            check_secrets(&directory, role, &access).map_err(Denied::from)?;
            // The request may have waited since its token was verified.
            if access.agents.iter().any(|it| directory.is_agent_revoked(it)) {
                return Err(ApiError::Token);
            }
            // A job's token ends with the token that has submitted it.
            access.directory_version =
                self.job_token().map_or(directory.version, |it| it.access.directory_version);
        }
        submission.spec.access = access;
        let is_expected = submission.user.is_some()
            || self.permissions.name() == Some(&user)
            || [user.as_str(), ""].contains(&submission.client_user.as_str());
        let warning = (!is_expected).then(|| self.explain_user(&user, role));
        let look_up = || Some(User::from_name(&user).ok()??.uid.as_raw());
        let uid = self.uid.filter(|_| user == self.user).or_else(look_up);
        Ok((Owner { principal: self.permissions.name().map(str::to_owned), user, uid }, warning))
    }

    /// Says why a job does not run as its submitter, and what to do about it.
    fn explain_user(&self, user: &str, role: &str) -> String {
        let reason = match self.proof {
            Proof::None => {
                "the masters cannot verify who you are. Others without an account can cancel it and fetch its files. \
                 To run as yourself, ask an administrator for an account"
            }
            Proof::Socket => "that user owns your connection to the master",
            Proof::Job(_) => "the enclosing job does",
            Proof::Account
                if self.permissions.directory().is_some_and(|it| it.team_of_role(role).is_some()) =>
            {
                "your account has no user on the nodes. An administrator can give you a personal user"
            }
            Proof::Account => "you have not selected a user with `mesos submit --user`",
        };
        format!(
            "the job runs as the Unix user `{user}`, because {reason}; see docs/batch-admin.md#who-a-job-runs-as"
        )
    }

    pub(super) fn role_for(&self, spec: &JobSpec) -> Result<String, ApiError> {
        let role = match (&self.proof, spec.role.as_str()) {
            (Proof::Job(token), wanted) if wanted.is_empty() || wanted == token.role => token.role.clone(),
            (Proof::Job(token), _) => return Err(ApiError::OtherRole(token.role.clone())),
            (_, "") if access::is_team(&self.permissions, &spec.account) => spec.account.clone(),
            (_, "") => self.default_role()?,
            (_, wanted) => wanted.to_owned(),
        };
        mesos_api::roles::validate(&role)?;
        // A job must not get resources that a framework of its owner could not get. The master also rejects the whole
        // framework if it subscribes to a role that is forbidden to it.
        let scheduler = self.permissions.of_principal(Some(crate::ID));
        let is_allowed =
            [&self.permissions, &scheduler].iter().all(|it| it.allow(Action::RegisterFramework, Some(&role)));
        if is_allowed { Ok(role) } else { Err(ApiError::Role(role)) }
    }

    fn default_role(&self) -> Result<String, ApiError> {
        let directory = self.permissions.directory();
        let team =
            directory.as_ref().zip(self.permissions.name()).map(|(it, account)| it.default_team(account));
        Ok(team.transpose()?.flatten().unwrap_or("*").to_owned())
    }

    fn user_for(&self, submission: &Submission) -> Result<String, ApiError> {
        let has_account = self.proof == Proof::Account;
        match submission.user.clone() {
            Some(wanted) if wanted == self.user || has_account || self.is_operator => Ok(wanted),
            Some(wanted) if self.proof == Proof::None => Err(ApiError::Unidentified(wanted)),
            Some(wanted) => Err(ApiError::OtherUser { wanted, own: self.user.clone() }),
            None if has_account => Ok(self.user_of_account(&submission.spec.role, &submission.client_user)),
            None => Ok(self.user.clone()),
        }
    }

    /// Chooses among the users that an account may run as. Being root does not select root, except on the master's own
    /// machine in a cluster that is not managed.
    fn user_of_account(&self, role: &str, claimed: &str) -> String {
        let directory = self.permissions.directory();
        let is_verified = self.uid.is_some();
        let own = match if is_verified { &self.user } else { claimed } {
            "" => NOBODY,
            "root" if directory.is_some() || !is_verified => NOBODY,
            own => own,
        };
        let Some((directory, (_, team))) =
            directory.as_ref().and_then(|it| Some((it, it.team_of_role(role)?)))
        else {
            return own.to_owned();
        };
        match self.name() {
            name if name != "root" && directory.is_personal_user(team, name) => name.to_owned(),
            name => team.job_user(name).map_or(NOBODY, String::as_str).to_owned(),
        }
    }

    /// Runs the master's admission check now, so that the client gets an error instead of a failed job.
    fn check_privileges(
        &self,
        directory: &Directory,
        role: &str,
        needs: &Needs,
        program: &Program,
    ) -> Result<(), Denied> {
        if let Some((name, team)) = directory.team_of_role(role) {
            return Ok(admission::admit_to_team(name, team, needs)?);
        }
        // Outside teams, an image defines the UID of a user, so it needs the same permission as a privilege.
        if program.image.is_some() || !needs.privileges.is_empty() {
            // An unprivileged job must not become root through its token, even if root submitted it.
            if self.proof != Proof::Account && self.user != "root" {
                return Err(Denied::User("root".to_owned()));
            }
            access::check_run(&self.permissions, Some(role), Some("root"))?;
        }
        Ok(())
    }
}

/// Returns the names of the secrets that a worker refers to. The master finds them in the same way.
fn secrets(mut worker: TaskInfo) -> BTreeSet<String> {
    let references = mesos_api::secrets::of_task(&mut worker).filter_map(|(_, it)| it.reference.as_ref());
    let names = references.map(|reference| {
        let key = reference.key.as_ref().map(|key| format!("/{key}")).unwrap_or_default();
        format!("{}{key}", reference.name)
    });
    names.collect()
}

fn check_secrets(directory: &Directory, role: &str, access: &Access) -> Result<(), SecretError> {
    for secret in &access.secrets {
        let name = SecretName::for_role(secret, role)?;
        if !directory.secrets.contains_key(name.as_str()) {
            return Err(SecretError::NotFound(name));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mesos_auth::directory::SharedDirectory;
    use mesos_auth::directory::teams::Level;
    use mesos_auth::{Acls, Permissions};
    use mesos_batch_api::{Job, Shipment};

    use super::*;
    use crate::scheduler::http::identity::{Socket, share_machine};

    /// A client of a cluster whose team `eng` has an allocated UID and the Unix user `alice`.
    fn account(name: &str) -> Identity {
        let mut directory = Directory::default();
        let team = directory.teams.entry("eng".to_owned()).or_default();
        team.users = vec!["1900000001".to_owned(), "alice".to_owned()];
        team.member_uids.insert("1900000002".to_owned(), "bob".to_owned());
        for (name, level) in [("alice", Level::Member), ("bob", Level::Member), ("lead", Level::Admin)] {
            team.insert_members(name.to_owned(), level);
            directory.accounts.entry(name.to_owned()).or_default().default_team = Some("eng".to_owned());
        }
        directory.accounts.entry("admin".to_owned()).or_default().admin = true;
        let shared = SharedDirectory::default();
        shared.set(Arc::new(directory));
        let acls = "{}".parse::<Acls>().unwrap().with_teams(shared);
        Identity::of_client(Permissions::named(Some(Arc::new(acls)), Some(name)), Socket::default(), None)
    }

    fn token_of(job: &Job, any: &Identity) -> Identity {
        let attempt = mesos_batch_api::protocol::AttemptId { task_id: "batch.1.1.0".to_owned(), sequence: 1 };
        let live = crate::queue::LiveAttempt { job, agent_id: "a1", key: None };
        Identity::of_attempt(&attempt, &live, &any.permissions).unwrap()
    }

    fn submit(client: &Identity, claimed: &str, user: Option<&str>) -> Result<Job, ApiError> {
        let mut submission = Submission {
            client_user: claimed.to_owned(),
            user: user.map(str::to_owned),
            ..Default::default()
        };
        let (owner, _) = client.admit(&mut submission)?;
        Ok(Job { owner, spec: submission.spec, ..Job::default() })
    }

    #[test]
    fn without_an_account_a_claim_has_no_effect() {
        let client = |uid| {
            Identity::of_client(
                Permissions::default(),
                Socket { uid, is_same_for_all_masters: true },
                Some("guest"),
            )
        };
        let of_root = submit(&client(Some(0)), "root", None).unwrap();
        for (uid, user) in [(Some(4_123_456), "4123456"), (None, "guest")] {
            let job = submit(&client(uid), "root", None).unwrap();
            assert_eq!(job.owner.user, user);
            assert!(submit(&client(uid), "root", Some("root")).is_err());
            assert!(client(uid).may_change(&job) && client(Some(0)).may_change(&job));
            assert!(client(uid).may_view(&of_root) && !client(uid).may_change(&of_root));
        }
    }

    #[test]
    fn a_client_keeps_its_jobs_when_the_leader_moves_to_another_machine() {
        let shares = |masters: [&str; 2]| share_machine(&masters.map(str::to_owned));
        assert!(shares(["127.0.0.1:1", "127.0.0.2:1"]) && shares(["m1:1", "m1:2"]));
        let is_same_for_all_masters = shares(["m1:1", "m2:1"]);
        let clients = [Some(4_123_456), None].map(|uid| {
            Identity::of_client(Permissions::default(), Socket { uid, is_same_for_all_masters }, None)
        });
        for submitter in &clients {
            let job = submit(submitter, "alice", None).unwrap();
            assert!(
                clients.iter().all(
                    |it| it.may_change(&job) && it.shipping_namespace() == submitter.shipping_namespace()
                )
            );
        }
    }

    #[test]
    fn only_the_submitter_sees_the_id_of_a_shipment() {
        let admin = account("admin");
        let mut of_root = submit(&admin, "", Some("root")).unwrap();
        of_root.spec.shipment =
            Some(Shipment { id: 7, namespace: admin.shipping_namespace(), ..Shipment::default() });
        let token = |job: &Job| token_of(job, &admin);
        let unprivileged = token(&submit(&admin, "", None).unwrap());
        for (client, id) in [(&admin, 7), (&token(&of_root), 7), (&unprivileged, 0), (&account("bob"), 0)] {
            let mut job = of_root.clone();
            client.redact(&mut job);
            assert_eq!(job.spec.shipment.unwrap().id, id);
        }
    }

    #[test]
    fn a_personal_user_belongs_to_its_account() {
        let job = submit(&account("alice"), "laptop", None).unwrap();
        assert_eq!((&*job.spec.role, &*job.owner.user), ("eng", "alice"));
        let of_bob = submit(&account("bob"), "alice", None).unwrap();
        assert_eq!(
            (&*of_bob.owner.user, of_bob.spec.access.is_login, job.spec.access.is_login),
            ("1900000002", false, true)
        );
        assert!(submit(&account("bob"), "alice", Some("alice")).is_err());
        let rights = |name| {
            [Identity::may_view, Identity::may_change, Identity::may_enter].map(|it| it(&account(name), &job))
        };
        assert_eq!(rights("alice"), [true; 3]);
        assert_eq!(rights("lead"), [true, true, false]);
        assert_eq!(rights("bob"), [true, false, false]);
        assert_eq!(rights("outsider"), [false; 3]);
    }

    #[test]
    fn the_job_of_an_administrator_is_not_an_administrator() {
        let admin = account("admin");
        let job = submit(&admin, "root", None).unwrap();
        let nested = token_of(&job, &admin);
        assert_eq!(submit(&nested, "root", None).unwrap().owner.user, NOBODY);
        assert!(submit(&nested, "root", Some("root")).is_err());
        assert!(nested.may_change(&job));
        assert!(!nested.may_change(&submit(&admin, "", Some("root")).unwrap()));
        assert!(!nested.may_view(&submit(&account("alice"), "", None).unwrap()));
    }

    #[test]
    fn a_token_reaches_no_job_that_has_more_than_its_own() {
        let alice = account("alice");
        let with = |secrets: &[&str], privileges: &[&str]| {
            let mut job = submit(&alice, "", None).unwrap();
            job.spec.access.secrets = secrets.iter().map(|it| (*it).to_owned()).collect();
            job.spec.access.privileges = privileges.iter().map(|it| (*it).to_owned()).collect();
            job
        };
        let mut in_image = with(&[], &[]);
        in_image.spec.access.is_login = false;
        assert!(submit(&token_of(&in_image, &alice), "", None).is_err(), "that job would leave the image");
        let token = token_of(&with(&["eng/a"], &["host-path=/data"]), &alice);
        assert!(token.may_change(&with(&["eng/a"], &["host-path=/data/set"])));
        assert!(!token.may_change(&with(&["eng/b"], &[])) && !token.may_change(&with(&[], &["host-path=/"])));
        assert!(!token.may_enter(&with(&[], &[])), "that job would outlive the token's machine");
        assert!(token.may_enter(&submit(&token, "", None).unwrap()));
    }

    #[test]
    fn root_on_one_machine_puts_no_code_on_another() {
        let admin = account("admin");
        let token = |user| token_of(&submit(&admin, "root", user).unwrap(), &admin);
        assert!(token(None).check_may_submit().is_ok());
        assert!(matches!(token(Some("root")).check_may_submit(), Err(ApiError::RootToken)));
        let socket = Socket { uid: Some(0), is_same_for_all_masters: true };
        let on_master = Identity::of_client(admin.permissions.clone(), socket, None);
        assert_eq!(submit(&on_master, "root", None).unwrap().owner.user, NOBODY);
    }
}
