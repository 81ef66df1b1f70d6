//! Authenticates agents and scheduler drivers.

use std::borrow::Cow;

use libprocess::{Context, Upid, quoted};
use mesos_api::internal::{AuthenticateMessage, AuthenticationErrorMessage};
use mesos_auth::audit::{Entry, Outcome};

use super::Master;

impl Master {
    /// Starts CRAM-MD5 authentication for the agent or driver at `message.pid`. `from` is its authenticatee
    /// process on the same node.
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
        let client = Upid::parse_ip(&message.pid)
            .filter(|client| from.is_alias() || client.address() == from.address());
        // The client's later messages will arrive the same way as this one. Under Apache's protocol their
        // sender is unverified.
        let Some(client) = client.map(|client| from.sibling(client.id())) else {
            return tracing::warn!(%from, client = %quoted(&message.pid), "ignoring an authentication for another machine");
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
        });
    }
}
