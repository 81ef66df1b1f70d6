//! CRAM-MD5, with which agents and drivers prove who they are: in messages, as in Mesos.
//!
//! ```text
//! client    AuthenticateMessage                     -> master
//! client <- AuthenticationMechanismsMessage            a session of the master
//! client    AuthenticationStartMessage              ->
//! client <- AuthenticationStepMessage (a challenge)
//! client    AuthenticationStepMessage (the answer)  ->
//! client <- AuthenticationCompletedMessage, or AuthenticationFailedMessage
//! ```
//!
//! The answer is made of the challenge and the secret, so the secret itself is never sent.

use std::collections::BTreeMap;
use std::time::Duration;

use api::internal::{
    AuthenticateMessage, AuthenticationCompletedMessage, AuthenticationErrorMessage,
    AuthenticationFailedMessage, AuthenticationMechanismsMessage, AuthenticationStartMessage,
    AuthenticationStepMessage,
};
use hmac::{Hmac, KeyInit, Mac};
use libprocess::{Context, Future, Id, Process, Promise, Upid, quoted};
use md5::Md5;

use crate::accounts::Secret;
use crate::{Account, Accounts};

const NAME: &str = "CRAM-MD5";

/// The error of a master without accounts, which is also that of Apache Mesos.
pub const NO_AUTHENTICATOR: &str = "No authenticator loaded";

/// How long a session may take.
const SESSION: Duration = Duration::from_secs(15);

/// How long a client waits before it tries again.
const ATTEMPT: Duration = Duration::from_secs(5);

/// Why a client is not authenticated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The master does not know the account, or its secret is another.
    #[error("the master does not know this account, or its secret is another")]
    Wrong,
    /// The master has no accounts, so it authenticates nobody.
    #[error("the master authenticates nobody")]
    NoAccounts,
    /// Something else went wrong. It may work the next time.
    #[error("{0}")]
    Failed(String),
}

fn mac(secret: &Secret, challenge: &[u8]) -> Hmac<Md5> {
    // An HMAC takes keys of any length.
    let mac = Hmac::<Md5>::new_from_slice(secret.as_bytes());
    mac.unwrap_or_else(|_| unreachable!("a key of any length is valid")).chain_update(challenge)
}

/// The answer to a challenge.
pub(crate) fn answer(account: &Account, challenge: &[u8]) -> Vec<u8> {
    let digest = mac(&account.secret, challenge).finalize().into_bytes();
    let digest: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{} {digest}", account.principal).into_bytes()
}

/// The principal that gave this answer, if it is right.
pub(crate) fn check(accounts: &Accounts, challenge: &[u8], answer: &[u8]) -> Option<String> {
    let (principal, digest) = std::str::from_utf8(answer).ok()?.rsplit_once(' ')?;
    if !digest.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    let digest: Option<Vec<u8>> =
        (0..digest.len()).step_by(2).map(|at| u8::from_str_radix(digest.get(at..at + 2)?, 16).ok()).collect();
    let expected = mac(accounts.secret_of(principal)?, challenge);
    expected.verify_slice(&digest?).ok().map(|()| principal.to_owned())
}

/// The master's side of one attempt.
struct Session {
    accounts: Accounts,
    /// The process that answers for the client.
    client: Upid,
    challenge: Option<Vec<u8>>,
    outcome: Option<Promise<Result<String, Refused>>>,
}

/// The attempts that a master serves at a time: one for each client, and a limited number in all.
#[derive(Debug)]
pub struct Sessions {
    most: usize,
    /// The client of each attempt, and the process that serves it. The oldest is first.
    open: BTreeMap<u64, (Upid, Upid)>,
    latest: BTreeMap<Upid, u64>,
    n: u64,
}

impl Sessions {
    /// Serves at most so many attempts at a time.
    pub fn new(most: usize) -> Sessions {
        Sessions { most, open: BTreeMap::new(), latest: BTreeMap::new(), n: 0 }
    }

    /// Lets `client` prove who it is; `from` answers for it. The future has its principal. [`ended`](Self::ended) wants the number
    /// as soon as the future is settled.
    pub fn serve<P: Process>(
        &mut self,
        accounts: Accounts,
        client: &Upid,
        from: &Upid,
        ctx: &mut Context<P>,
    ) -> (u64, Future<Result<String, Refused>>) {
        // An honest attempt takes milliseconds. So the oldest one belongs to a client that does not go on.
        let oldest = self.open.keys().next().filter(|_| self.open.len() >= self.most);
        if let Some(attempt) = self.latest.get(client).or(oldest).copied()
            && let Some(session) = self.ended(attempt)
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
            Err(error) => (self.n, Future::ready(Err(Refused::Failed(error.to_string())))),
        }
    }

    /// Forgets an attempt. Returns its process, if it was known.
    pub fn ended(&mut self, attempt: u64) -> Option<Upid> {
        let (client, session) = self.open.remove(&attempt)?;
        self.latest.remove(&client);
        Some(session)
    }
}

impl Process for Session {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::start);
        ctx.install(Self::step);
        ctx.link(&self.client);
        ctx.send(&self.client, AuthenticationMechanismsMessage { mechanisms: vec![NAME.to_owned()] });
        ctx.timeout(SESSION, |this, ctx| this.fail("it took too long", ctx));
    }

    fn exited(&mut self, _: &Upid, ctx: &mut Context<Self>) {
        self.end(Err(Refused::Failed("the client has gone".to_owned())), ctx);
    }
}

impl Session {
    fn start(&mut self, from: &Upid, message: AuthenticationStartMessage, ctx: &mut Context<Self>) {
        if *from != self.client {
            return;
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
        // Over Apache's wire the address is only claimed. Nobody may use up the guesses of another machine.
        let client = self.client.claimed_from().unwrap_or_else(|| self.client.address().ip());
        let proof = (named, &*message.data);
        let checked = self
            .accounts
            .admit(Some(client), proof, ctx.now(), || check(&self.accounts, &challenge, &message.data));
        match checked {
            Err(_) => self.fail("too many wrong secrets; try again later", ctx),
            Ok(Some(principal)) => {
                // The master first: the client registers as soon as it hears this.
                self.end(Ok(principal), ctx);
                ctx.send(&self.client, AuthenticationCompletedMessage {});
            }
            Ok(None) => {
                ctx.send(&self.client, AuthenticationFailedMessage {});
                self.end(Err(Refused::Wrong), ctx);
            }
        }
    }

    fn fail(&mut self, why: &str, ctx: &mut Context<Self>) {
        ctx.send(&self.client, AuthenticationErrorMessage { error: Some(why.to_owned()) });
        self.end(Err(Refused::Failed(why.to_owned())), ctx);
    }

    fn end(&mut self, outcome: Result<String, Refused>, ctx: &mut Context<Self>) {
        if let Some(promise) = self.outcome.take() {
            promise.set(outcome);
        }
        ctx.terminate_self();
    }
}

/// The client's side of one attempt.
struct Client {
    account: Account,
    master: Upid,
    /// The process that has the account.
    process: Upid,
    /// The master's process for this attempt. An answer to anybody else could be used to pose as the client.
    session: Option<Upid>,
    outcome: Option<Promise<Result<(), Refused>>>,
}

/// Proves to a master that `process` has this account.
pub fn authenticate<P: Process>(
    account: Account,
    master: &Upid,
    process: &Upid,
    ctx: &mut Context<P>,
) -> Future<Result<(), Refused>> {
    let (promise, outcome) = Promise::new();
    let (master, process) = (master.clone(), process.clone());
    let client = Client { account, master, process, session: None, outcome: Some(promise) };
    match ctx.spawn(Id::prefix("crammd5-authenticatee"), client) {
        Ok(_) => outcome,
        Err(error) => Future::ready(Err(Refused::Failed(error.to_string()))),
    }
}

impl Process for Client {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::mechanisms);
        ctx.install(Self::step);
        ctx.install(Self::completed);
        ctx.install(Self::failed);
        ctx.install(Self::error);
        ctx.link(&self.master);
        ctx.send(&self.master, AuthenticateMessage { pid: self.process.to_string() });
        ctx.timeout(ATTEMPT, |this, ctx| {
            this.end(Err(Refused::Failed("the master does not answer".to_owned())), ctx);
        });
    }

    fn exited(&mut self, _: &Upid, ctx: &mut Context<Self>) {
        self.end(Err(Refused::Failed("the master has gone".to_owned())), ctx);
    }
}

impl Client {
    fn mechanisms(&mut self, from: &Upid, message: AuthenticationMechanismsMessage, ctx: &mut Context<Self>) {
        if self.session.is_some() || !self.is_beside_master(from, ctx) {
            return;
        }
        self.session = Some(from.clone());
        if message.mechanisms.iter().any(|name| name == NAME) {
            let mechanism = NAME.to_owned();
            return ctx.send(from, AuthenticationStartMessage { mechanism, data: Some(Vec::new()) });
        }
        let offered = message.mechanisms.join(", ");
        self.end(Err(Refused::Failed(format!("the master takes only {}", quoted(&offered)))), ctx);
    }

    fn step(&mut self, from: &Upid, message: AuthenticationStepMessage, ctx: &mut Context<Self>) {
        if self.session.as_ref() == Some(from) {
            ctx.send(from, AuthenticationStepMessage { data: answer(&self.account, &message.data) });
        }
    }

    fn completed(&mut self, from: &Upid, _: AuthenticationCompletedMessage, ctx: &mut Context<Self>) {
        self.told(from, Ok(()), ctx);
    }

    fn failed(&mut self, from: &Upid, _: AuthenticationFailedMessage, ctx: &mut Context<Self>) {
        self.told(from, Err(Refused::Wrong), ctx);
    }

    fn error(&mut self, from: &Upid, message: AuthenticationErrorMessage, ctx: &mut Context<Self>) {
        let refused = match message.error() {
            NO_AUTHENTICATOR => Refused::NoAccounts,
            why => Refused::Failed(format!("the master says: {}", quoted(why))),
        };
        self.told(from, Err(refused), ctx);
    }

    /// The master itself, or its session, tells how it ended.
    fn told(&mut self, from: &Upid, outcome: Result<(), Refused>, ctx: &mut Context<Self>) {
        let is_expected = match &self.session {
            Some(session) => session == from,
            None => from.id() == self.master.id() && self.is_beside_master(from, ctx),
        };
        if is_expected {
            self.end(outcome, ctx);
        }
    }

    /// Whether a process is on the master's node. The master may answer from another address than it was asked at, and one of
    /// Apache Mesos only claims its address.
    fn is_beside_master(&self, from: &Upid, ctx: &Context<Self>) -> bool {
        ctx.is_same_process(&from.beside(self.master.id()), &self.master)
    }

    fn end(&mut self, outcome: Result<(), Refused>, ctx: &mut Context<Self>) {
        if let Some(promise) = self.outcome.take() {
            promise.set(outcome);
        }
        ctx.terminate_self();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use libprocess::Node;

    #[test]
    fn the_answer_is_that_of_rfc_2195() {
        let account = Account::new("tim", "tanstaaftanstaaf");
        let challenge = b"<1896.697170952@postoffice.reston.mci.net>";
        let expected = b"tim b913a602c7eda7a495b4e6e7334d3890";
        assert_eq!(answer(&account, challenge), expected);
        let accounts: Accounts = [account].into_iter().collect();
        assert_eq!(check(&accounts, challenge, expected), Some("tim".to_owned()));
        for wrong in ["tim b913", "tim", "", "bob b913a602c7eda7a495b4e6e7334d3890", "tim \u{e9}\u{e9}x"] {
            assert_eq!(check(&accounts, challenge, wrong.as_bytes()), None, "{wrong}");
        }
        assert_eq!(check(&accounts, b"<another>", expected), None);
    }

    /// Lets clients prove who they are.
    struct Master(Vec<Result<String, Refused>>, Sessions);

    impl Process for Master {
        fn initialize(&mut self, ctx: &mut Context<Self>) {
            ctx.install(
                |this: &mut Self, from: &Upid, message: AuthenticateMessage, ctx: &mut Context<Self>| {
                    let accounts = [Account::new("a", "secret")].into_iter().collect();
                    let client = Upid::parse_ip(&message.pid).unwrap();
                    let (attempt, outcome) = this.1.serve(accounts, &client, from, ctx);
                    ctx.then(outcome, move |this, outcome, _| {
                        this.1.ended(attempt);
                        this.0.extend(outcome);
                    });
                },
            );
        }
    }

    struct Agent;
    impl Process for Agent {}

    #[test]
    fn clients_with_the_right_secret_are_let_in() {
        let limit = Duration::from_secs(20);
        let node = Node::local().unwrap();
        let master = node.spawn("master", Master(Vec::new(), Sessions::new(3))).unwrap();
        let agent = node.spawn("agent", Agent).unwrap();
        // Clients that begin and do not go on take the place of each other, not that of the next one.
        let to = master.upid().clone();
        agent.call(move |_, ctx| {
            for n in 0..100 {
                let pid = format!("silent({n})@{}", ctx.address());
                ctx.send(&to, AuthenticateMessage { pid });
            }
        });
        for (secret, expected) in [("secret", Ok(())), ("other", Err(Refused::Wrong))] {
            let to = master.upid().clone();
            let process = agent.upid().clone();
            let account = Account::new("a", secret);
            let tried = agent.dispatch(move |_, ctx| authenticate(account, &to, &process, ctx)).flatten();
            assert_eq!(tried.wait(limit).unwrap(), expected);
        }
        let seen = master.dispatch(|master, _| (master.0.clone(), master.1.open.len())).wait(limit).unwrap();
        assert_eq!(seen.0, [Ok("a".to_owned()), Err(Refused::Wrong)]);
        assert!(seen.1 <= 3, "{} attempts are open", seen.1);
    }
}
