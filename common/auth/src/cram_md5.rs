//! CRAM-MD5 authentication (RFC 2195) of agents and scheduler drivers, over libprocess messages as in Apache
//! Mesos.
//!
//! ```text
//! client    AuthenticateMessage                       -> master
//! client <- AuthenticationMechanismsMessage              session process on the master
//! client    AuthenticationStartMessage                ->
//! client <- AuthenticationStepMessage (challenge)
//! client    AuthenticationStepMessage (response)      ->
//! client <- AuthenticationCompletedMessage, or AuthenticationFailedMessage
//! ```
//!
//! The response is an HMAC of the challenge keyed with the secret, so the secret is never sent.
//!
//! The masters of a managed cluster store only the hash of an [`AccountToken`], so they cannot compute that HMAC. A client
//! with a token sends it in its start message instead, with the mechanism PLAIN (RFC 4616) and inside TLS.

use std::collections::BTreeMap;
use std::time::Duration;

use hmac::{Hmac, KeyInit, Mac};
use libprocess::daemon::DaemonContext;
use libprocess::{Context, Future, Id, Process, Promise, Upid, quoted};
use md5::Md5;
use mesos_api::internal::{
    AuthenticateMessage, AuthenticationCompletedMessage, AuthenticationErrorMessage,
    AuthenticationFailedMessage, AuthenticationMechanismsMessage, AuthenticationStartMessage,
    AuthenticationStepMessage,
};

use crate::accounts::Secret;
use crate::{Account, AccountToken, Accounts};

const NAME: &str = "CRAM-MD5";
const PLAIN: &str = "PLAIN";

/// The error sent by a master that has no credentials. The text matches Apache Mesos.
pub const NO_AUTHENTICATOR: &str = "No authenticator loaded";

/// Timeout of an authentication session on the master.
const SESSION_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout of one attempt on the client.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// Why authentication failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthenticationError {
    /// The principal is unknown or the secret is wrong.
    #[error("the master does not know this account, or the secret is wrong")]
    Wrong,
    /// The master has no credentials configured.
    #[error("the master has no credentials configured")]
    NoAccounts,
    /// Any other failure. A retry may succeed.
    #[error("{0}")]
    Failed(String),
}

fn mac(secret: &Secret, challenge: &[u8]) -> Hmac<Md5> {
    // HMAC accepts keys of any length.
    let mac = Hmac::<Md5>::new_from_slice(secret.as_bytes());
    mac.unwrap_or_else(|_| unreachable!("a key of any length is valid")).chain_update(challenge)
}

/// Computes the response to a challenge: the principal, a space, and the hex digest.
pub(crate) fn answer(account: &Account, challenge: &[u8]) -> Vec<u8> {
    let digest = mac(&account.secret, challenge).finalize().into_bytes();
    let digest: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{} {digest}", account.principal).into_bytes()
}

/// Verifies a response and returns the credential that it proves.
pub(crate) fn check(accounts: &Accounts, challenge: &[u8], answer: &[u8]) -> Option<Account> {
    let (principal, digest) = std::str::from_utf8(answer).ok()?.rsplit_once(' ')?;
    if !digest.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    let digest: Option<Vec<u8>> =
        (0..digest.len()).step_by(2).map(|at| u8::from_str_radix(digest.get(at..at + 2)?, 16).ok()).collect();
    let digest = digest?;
    let secret =
        accounts.secret_of(principal).filter(|it| mac(it, challenge).verify_slice(&digest).is_ok())?;
    Some(Account { principal: principal.to_owned(), secret })
}

/// Parses the message `\0PRINCIPAL\0SECRET` of PLAIN.
fn parse_plain(message: &[u8]) -> Option<Account> {
    let (principal, secret) = std::str::from_utf8(message).ok()?.strip_prefix('\0')?.split_once('\0')?;
    Some(Account::new(principal, secret))
}

/// The server side of one authentication attempt.
struct Session {
    accounts: Accounts,
    /// The authenticatee process, which responds on the client's behalf.
    client: Upid,
    challenge: Option<Vec<u8>>,
    outcome: Option<Promise<Result<Account, AuthenticationError>>>,
}

/// A master's concurrent authentication sessions: at most one per client, and bounded in total.
#[derive(Debug)]
pub struct Sessions {
    most: usize,
    /// The client and session process of each attempt, oldest first.
    open: BTreeMap<u64, (Upid, Upid)>,
    latest: BTreeMap<Upid, u64>,
    n: u64,
}

impl Sessions {
    /// Creates a table that holds at most `most` concurrent sessions.
    pub fn new(most: usize) -> Sessions {
        Sessions { most, open: BTreeMap::new(), latest: BTreeMap::new(), n: 0 }
    }

    /// Starts authenticating `client`, whose authenticatee process is `from`. Returns an attempt number and a
    /// future that resolves to the credential. Pass the number to [`remove_attempt`](Self::remove_attempt) as soon as the future
    /// completes.
    pub fn serve<P: Process>(
        &mut self,
        accounts: Accounts,
        client: &Upid,
        from: &Upid,
        ctx: &mut Context<P>,
    ) -> (u64, Future<Result<Account, AuthenticationError>>) {
        // A legitimate attempt takes milliseconds, so the oldest session belongs to a stalled client and can
        // be evicted.
        let oldest = self.open.keys().next().filter(|_| self.open.len() >= self.most);
        if let Some(attempt) = self.latest.get(client).or(oldest).copied()
            && let Some(session) = self.remove_attempt(attempt)
        {
            ctx.terminate(&session);
        }
        let (promise, outcome) = Promise::new();
        let session = Session { accounts, client: from.clone(), challenge: None, outcome: Some(promise) };
        self.n += 1;
        match ctx.spawn(Id::prefix("crammd5-authenticator-session"), session) {
            Ok(pid) => {
                self.open.insert(self.n, (client.clone(), pid.upid().clone()));
                self.latest.insert(client.clone(), self.n);
                (self.n, outcome)
            }
            Err(error) => (self.n, Future::ready(Err(AuthenticationError::Failed(error.to_string())))),
        }
    }

    /// Returns the number of the open attempt that authenticates `client`.
    pub fn attempt_of(&self, client: &Upid) -> Option<u64> {
        self.latest.get(client).copied()
    }

    /// Removes an attempt and returns its session process, if the attempt was still open.
    pub fn remove_attempt(&mut self, attempt: u64) -> Option<Upid> {
        let (client, session) = self.open.remove(&attempt)?;
        self.latest.remove(&client);
        Some(session)
    }
}

impl Process for Session {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.open_to(&[libprocess::Peer::Anonymous], |ctx| {
            ctx.install_from(Self::start);
            ctx.install_from(Self::step);
        });
        ctx.link(&self.client);
        let mechanisms = [NAME].into_iter().chain(self.accounts.has_tokens().then_some(PLAIN));
        let mechanisms = mechanisms.map(str::to_owned).collect();
        ctx.send(&self.client, AuthenticationMechanismsMessage { mechanisms });
        ctx.timeout(SESSION_TIMEOUT, |this, ctx| this.fail("authentication timed out", ctx));
    }

    fn exited(&mut self, _: &Upid, ctx: &mut Context<Self>) {
        self.finish(Err(AuthenticationError::Failed("the client disconnected".to_owned())), ctx);
    }
}

impl Session {
    fn start(&mut self, from: &Upid, message: AuthenticationStartMessage, ctx: &mut Context<Self>) {
        if *from != self.client {
            return;
        }
        if message.mechanism == PLAIN {
            let account = parse_plain(message.data());
            return self.conclude(account.filter(|it| self.accounts.verify_token(it, ctx.wall_time())), ctx);
        }
        if message.mechanism != NAME || self.challenge.is_some() {
            return self.fail("expected one start with CRAM-MD5", ctx);
        }
        let challenge = format!("<{}@{}>", ctx.uuid(), ctx.address().ip()).into_bytes();
        self.challenge = Some(challenge.clone());
        ctx.send(&self.client, AuthenticationStepMessage { data: challenge });
    }

    fn step(&mut self, from: &Upid, message: AuthenticationStepMessage, ctx: &mut Context<Self>) {
        if *from != self.client {
            return;
        }
        let Some(challenge) = self.challenge.take() else {
            return self.fail("expected a start before the first step", ctx);
        };
        let text = String::from_utf8_lossy(&message.data);
        let named = text.rsplit_once(' ').map_or("", |(principal, _)| principal);
        // A client can choose its alias, and under Apache's protocol its address. Throttle by the source IP, so that
        // it can neither get more attempts nor use up another host's.
        let client = (!self.accounts.has_only_tokens(named)).then(|| self.client.source_ip());
        let proof = (named, &*message.data);
        let checked = self
            .accounts
            .admit(client, proof, ctx.now(), || check(&self.accounts, &challenge, &message.data));
        match checked {
            Err(_) => self.fail("too many failed logins; try again later", ctx),
            Ok(account) => self.conclude(account, ctx),
        }
    }

    fn conclude(&mut self, proven: Option<Account>, ctx: &mut Context<Self>) {
        let is_proven = proven.is_some();
        // Notify the master first: the client registers as soon as it receives the message.
        self.finish(proven.ok_or(AuthenticationError::Wrong), ctx);
        if is_proven {
            ctx.send(&self.client, AuthenticationCompletedMessage {});
        } else {
            ctx.send(&self.client, AuthenticationFailedMessage {});
        }
    }

    fn fail(&mut self, why: &str, ctx: &mut Context<Self>) {
        ctx.send(&self.client, AuthenticationErrorMessage { error: Some(why.to_owned()) });
        self.finish(Err(AuthenticationError::Failed(why.to_owned())), ctx);
    }

    fn finish(&mut self, outcome: Result<Account, AuthenticationError>, ctx: &mut Context<Self>) {
        if let Some(promise) = self.outcome.take() {
            promise.set(outcome);
        }
        ctx.terminate_self();
    }
}

/// The client side of one authentication attempt.
struct Client {
    account: Account,
    master: Upid,
    /// The process being authenticated.
    process: Upid,
    /// The master's session process. A response sent to any other process could be used to impersonate the
    /// client.
    session: Option<Upid>,
    outcome: Option<Promise<Result<(), AuthenticationError>>>,
}

/// Authenticates `process` to `master` with `account`. The future fails with `Failed` if the exchange takes
/// longer than 5 seconds.
pub fn authenticate<P: Process>(
    account: Account,
    master: &Upid,
    process: &Upid,
    ctx: &mut Context<P>,
) -> Future<Result<(), AuthenticationError>> {
    let (promise, outcome) = Promise::new();
    let (master, process) = (master.clone(), process.clone());
    let client = Client { account, master, process, session: None, outcome: Some(promise) };
    match ctx.spawn(Id::prefix("crammd5-authenticatee"), client) {
        Ok(_) => outcome,
        Err(error) => Future::ready(Err(AuthenticationError::Failed(error.to_string()))),
    }
}

impl Process for Client {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_from(Self::mechanisms);
        ctx.install_from(Self::step);
        ctx.install_from(Self::completed);
        ctx.install_from(Self::failed);
        ctx.install_from(Self::error);
        ctx.link(&self.master);
        ctx.send(&self.master, AuthenticateMessage { pid: self.process.to_string() });
        ctx.timeout(ATTEMPT_TIMEOUT, |this, ctx| {
            this.finish(Err(AuthenticationError::Failed("the master does not answer".to_owned())), ctx);
        });
    }

    fn exited(&mut self, _: &Upid, ctx: &mut Context<Self>) {
        self.finish(Err(AuthenticationError::Failed("the master disconnected".to_owned())), ctx);
    }
}

impl Client {
    fn mechanisms(&mut self, from: &Upid, message: AuthenticationMechanismsMessage, ctx: &mut Context<Self>) {
        if self.session.is_some() || !self.is_on_master_node(from, ctx) {
            return;
        }
        self.session = Some(from.clone());
        let Account { principal, secret: Secret(secret) } = &self.account;
        if AccountToken::parse(secret).is_some() && message.mechanisms.iter().any(|name| name == PLAIN) {
            let data = Some(format!("\0{principal}\0{secret}").into_bytes());
            return ctx.send(from, AuthenticationStartMessage { mechanism: PLAIN.to_owned(), data });
        }
        if message.mechanisms.iter().any(|name| name == NAME) {
            let mechanism = NAME.to_owned();
            return ctx.send(from, AuthenticationStartMessage { mechanism, data: Some(Vec::new()) });
        }
        let offered = message.mechanisms.join(", ");
        self.finish(
            Err(AuthenticationError::Failed(format!("the master supports only {}", quoted(&offered)))),
            ctx,
        );
    }

    fn step(&mut self, from: &Upid, message: AuthenticationStepMessage, ctx: &mut Context<Self>) {
        if self.session.as_ref() == Some(from) {
            ctx.send(from, AuthenticationStepMessage { data: answer(&self.account, &message.data) });
        }
    }

    fn completed(&mut self, from: &Upid, _: AuthenticationCompletedMessage, ctx: &mut Context<Self>) {
        self.finish_if_expected(from, Ok(()), ctx);
    }

    fn failed(&mut self, from: &Upid, _: AuthenticationFailedMessage, ctx: &mut Context<Self>) {
        self.finish_if_expected(from, Err(AuthenticationError::Wrong), ctx);
    }

    fn error(&mut self, from: &Upid, message: AuthenticationErrorMessage, ctx: &mut Context<Self>) {
        let refused = match message.error() {
            NO_AUTHENTICATOR => AuthenticationError::NoAccounts,
            why => AuthenticationError::Failed(format!("the master says: {}", quoted(why))),
        };
        self.finish_if_expected(from, Err(refused), ctx);
    }

    /// Accepts the outcome only from the session process, or from the master if no session has started.
    fn finish_if_expected(
        &mut self,
        from: &Upid,
        outcome: Result<(), AuthenticationError>,
        ctx: &mut Context<Self>,
    ) {
        let is_expected = match &self.session {
            Some(session) => session == from,
            None => from.id() == self.master.id() && self.is_on_master_node(from, ctx),
        };
        if is_expected {
            self.finish(outcome, ctx);
        }
    }

    /// Returns true if `from` is on the master's node. The master may reply from a different address than it
    /// was contacted at, and an Apache Mesos master's address is unverified.
    fn is_on_master_node(&self, from: &Upid, ctx: &Context<Self>) -> bool {
        ctx.is_same_process(&from.sibling(self.master.id()), &self.master)
    }

    fn finish(&mut self, outcome: Result<(), AuthenticationError>, ctx: &mut Context<Self>) {
        if let Some(promise) = self.outcome.take() {
            promise.set(outcome);
        }
        ctx.terminate_self();
    }
}

#[cfg(test)]
mod tests {
    use libprocess::Node;

    use super::*;

    #[test]
    fn response_matches_rfc_2195_example() {
        let account = Account::new("tim", "tanstaaftanstaaf");
        let challenge = b"<1896.697170952@postoffice.reston.mci.net>";
        let expected = b"tim b913a602c7eda7a495b4e6e7334d3890";
        assert_eq!(answer(&account, challenge), expected);
        let accounts: Accounts = [account.clone()].into_iter().collect();
        assert_eq!(check(&accounts, challenge, expected), Some(account));
        for wrong in ["tim b913", "tim", "", "bob b913a602c7eda7a495b4e6e7334d3890", "tim \u{e9}\u{e9}x"] {
            assert_eq!(check(&accounts, challenge, wrong.as_bytes()), None, "{wrong}");
        }
        assert_eq!(check(&accounts, b"<another>", expected), None);
    }

    /// Authenticates clients and records the outcomes.
    struct Master(Vec<Result<Account, AuthenticationError>>, Sessions);

    impl Process for Master {
        fn initialize(&mut self, ctx: &mut Context<Self>) {
            ctx.install_from(|this, from, message: AuthenticateMessage, ctx| {
                let accounts = [Account::new("a", "secret")].into_iter().collect();
                let client = Upid::parse_ip(&message.pid).unwrap();
                let (attempt, outcome) = this.1.serve(accounts, &client, from, ctx);
                ctx.then(outcome, move |this, outcome, _| {
                    this.1.remove_attempt(attempt);
                    this.0.extend(outcome);
                });
            });
        }
    }

    struct Agent;
    impl Process for Agent {}

    #[test]
    fn clients_with_the_right_secret_are_authenticated() {
        let limit = Duration::from_secs(20);
        let node = Node::local().unwrap();
        let master = node.spawn("master", Master(Vec::new(), Sessions::new(3))).unwrap();
        let agent = node.spawn("agent", Agent).unwrap();
        // Stalled clients evict each other, and do not block the next client.
        let to = master.upid().clone();
        agent.call(move |_, ctx| {
            for n in 0..100 {
                let pid = format!("silent({n})@{}", ctx.address());
                ctx.send(&to, AuthenticateMessage { pid });
            }
        });
        for (secret, expected) in [("secret", Ok(())), ("other", Err(AuthenticationError::Wrong))] {
            let to = master.upid().clone();
            let process = agent.upid().clone();
            let account = Account::new("a", secret);
            let tried = agent.dispatch(move |_, ctx| authenticate(account, &to, &process, ctx)).flatten();
            assert_eq!(tried.wait(limit).unwrap(), expected);
        }
        let seen = master.dispatch(|master, _| (master.0.clone(), master.1.open.len())).wait(limit).unwrap();
        assert_eq!(seen.0, [Ok(Account::new("a", "secret")), Err(AuthenticationError::Wrong)]);
        assert!(seen.1 <= 3, "{} attempts are open", seen.1);
    }
}
