//! Authenticates agents and scheduler drivers.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use libprocess::{Context, Message, Upid, quoted};
use mesos_api::internal::{AuthenticateMessage, AuthenticationErrorMessage};
use mesos_auth::audit::{Entry, Outcome};
use mesos_auth::cram_md5::AuthenticationError;

use super::Master;

/// Limits on the registrations that wait for an authentication. Others are dropped, and their senders retry.
const MAX_WAITING: usize = 256;
const MAX_WAITING_BYTES: usize = 64 << 10;

type Handler = Box<dyn FnOnce(&mut Master, &mut Context<Master>) + Send>;

/// The latest registration that waits for each authentication attempt.
#[derive(Default)]
pub(super) struct WaitingRegistrations(BTreeMap<u64, Handler>);

/// Adapts the handler of a registration so that it waits for its sender's authentication, if that is in progress. A
/// retry can cross a new authentication, and a driver aborts if it is refused as unauthenticated.
pub(super) fn after_authentication<M: Message>(
    handler: impl Fn(&mut Master, &Upid, M, &mut Context<Master>) + Copy + Send + 'static,
    is_registration: fn(&M) -> bool,
) -> impl Fn(&mut Master, &Upid, M, &mut Context<Master>) + Send + 'static {
    move |master, from, message, ctx| {
        let Some(attempt) = master.authenticating.attempt_of(from).filter(|_| is_registration(&message))
        else {
            return handler(master, from, message, ctx);
        };
        let (from, mut encoded) = (from.clone(), Vec::new());
        // Protobuf messages always encode.
        let _ = message.encode(&mut encoded);
        master.hold(
            attempt,
            encoded.len(),
            Box::new(move |master, ctx| handler(master, &from, message, ctx)),
            ctx,
        );
    }
}

impl Master {
    /// Like [`after_authentication`], for an undecoded `ReregisterSlaveMessage`.
    pub(super) fn reregister_after_authentication(
        &mut self,
        from: &Upid,
        _: &str,
        body: Bytes,
        ctx: &mut Context<Self>,
    ) {
        let Some(attempt) = self.authenticating.attempt_of(from) else {
            return self.reregister_agent(from, body, ctx);
        };
        let (from, n_bytes) = (from.clone(), body.len());
        self.hold(
            attempt,
            n_bytes,
            Box::new(move |master, ctx| master.reregister_agent(&from, body, ctx)),
            ctx,
        );
    }

    fn hold(&mut self, attempt: u64, n_bytes: usize, registration: Handler, ctx: &mut Context<Self>) {
        if self.waiting_registrations.0.len() >= MAX_WAITING || n_bytes > MAX_WAITING_BYTES {
            return self.count(Cow::Borrowed("master/dropped_messages"), ctx);
        }
        self.waiting_registrations.0.insert(attempt, registration);
    }

    /// Starts CRAM-MD5 authentication for the agent or driver at `message.pid`. `from` is its authenticatee
    /// process: on the same node, or under Apache's protocol on any port of the same machine, as in the Go driver.
    pub(super) fn authenticate(
        &mut self,
        from: &Upid,
        message: AuthenticateMessage,
        ctx: &mut Context<Self>,
    ) {
        self.count(Cow::Borrowed("master/messages_authenticate"), ctx);
        if self.setup.security.accounts.is_empty() {
            tracing::warn!(client = %quoted(&message.pid), "refusing to authenticate: this master has no --credentials");
            let error = Some(mesos_auth::cram_md5::NO_AUTHENTICATOR.to_owned());
            return ctx.reply(AuthenticationErrorMessage { error });
        }
        if from.claimed_from().is_some() && !self.setup.trusts_apache_wire {
            let why = "Apache's protocol does not verify senders, and this master runs with --trust_apache_wire=false";
            tracing::warn!(client = %quoted(&message.pid), "refusing to authenticate: {why}");
            return ctx.reply(AuthenticationErrorMessage { error: Some(why.to_owned()) });
        }
        // The client's later messages will arrive the same way as this one. Under Apache's protocol their
        // sender is unverified.
        let client = Upid::parse_ip(&message.pid).and_then(|client| {
            if from.is_alias() { Some(from.sibling(client.id())) } else { from.vouch_for(&client) }
        });
        let Some(client) = client else {
            let why = "the pid to authenticate must have the IP address of the sender, and over a link also its port";
            tracing::warn!(%from, client = %quoted(&message.pid), "refusing to authenticate: {why}");
            return ctx.reply(AuthenticationErrorMessage { error: Some(why.to_owned()) });
        };
        if !self.catch_up(ctx) {
            return;
        }
        self.cluster.clear_authentication(&client);
        let accounts = self.setup.security.accounts.clone();
        let (attempt, proved) = self.authenticating.serve(accounts, &client, from, ctx);
        let address = Some(from.source_ip());
        ctx.then(proved, move |master, proved, ctx| {
            master.authenticating.remove_attempt(attempt);
            let is_decided = matches!(proved, Ok(Ok(_) | Err(AuthenticationError::Wrong)));
            let registration = master.waiting_registrations.0.remove(&attempt).filter(|_| is_decided);
            if let Ok(proved) = &proved {
                let outcome = if proved.is_ok() { Outcome::Ok } else { Outcome::Unauthenticated };
                let entry = Entry::new(proved.as_ref().ok().map(|it| it.principal.as_str()), "LOGIN", quoted(&client), outcome);
                master.setup.security.audit.record_call(Entry { address, ..entry });
            }
            match proved {
                Ok(Ok(account)) => {
                    let principal = account.principal.clone();
                    // Otherwise a driver could keep its framework by switching to another account before a revocation.
                    let previous = master.peer_credentials.insert(client.clone(), account);
                    if previous.is_some_and(|previous| previous.principal != principal) {
                        let client = client.clone();
                        master.act_when_allowed(ctx, move |cluster| cluster.driver_exited(&client));
                    }
                    tracing::info!(%client, principal = %quoted(&principal), "authenticated");
                    if let Some(ip) = client.claimed_from() {
                        tracing::warn!(%client, %ip, "with --trust_apache_wire, any process at this IP address can impersonate this client");
                    }
                    // Link, so that the authentication is dropped on disconnect even if the client never
                    // registers.
                    ctx.link(&client);
                    master.act_when_allowed(ctx, move |cluster| cluster.set_authenticated(client, principal));
                }
                Ok(Err(why)) => tracing::warn!(%client, %why, "authentication failed"),
                // Superseded by a later attempt.
                Err(_) => {}
            }
            if let Some(handle) = registration {
                handle(master, ctx);
            }
        });
    }
}
