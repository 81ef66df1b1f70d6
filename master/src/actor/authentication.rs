//! Agents and drivers prove who they are.

use std::borrow::Cow;

use api::internal::{AuthenticateMessage, AuthenticationErrorMessage};
use libprocess::{Context, Upid, quoted};

use super::Master;

impl Master {
    /// An agent or a driver wants to prove who it is. Its messages come from `pid`, this one from a process beside it.
    pub(super) fn authenticate(
        &mut self,
        from: &Upid,
        message: AuthenticateMessage,
        ctx: &mut Context<Self>,
    ) {
        self.count(Cow::Borrowed("master/messages_authenticate"), ctx);
        if self.setup.security.accounts.is_empty() {
            tracing::warn!(client = %quoted(&message.pid), "refusing to authenticate: this master has no --credentials");
            let error = Some(auth::cram_md5::NO_AUTHENTICATOR.to_owned());
            return ctx.reply(AuthenticationErrorMessage { error });
        }
        if from.claimed_from().is_some() && !self.setup.trusts_apache_wire {
            let why = "Apache's wire proves no sender, and this master runs with --trust_apache_wire=false";
            tracing::warn!(client = %quoted(&message.pid), "refusing to authenticate: {why}");
            return ctx.reply(AuthenticationErrorMessage { error: Some(why.to_owned()) });
        }
        let client = Upid::parse_ip(&message.pid).filter(|client| client.address() == from.address());
        // Its messages will come as this one does: over Apache's wire the sender is only claimed.
        let Some(client) = client.map(|client| from.beside(client.id())) else {
            return tracing::warn!(%from, client = %quoted(&message.pid), "ignoring an authentication for another machine");
        };
        if !self.may_act(ctx) {
            return;
        }
        self.cluster.forget_proof(&client);
        let accounts = self.setup.security.accounts.clone();
        let (attempt, proved) = self.authenticating.serve(accounts, &client, from, ctx);
        ctx.then(proved, move |master, proved, ctx| {
            master.authenticating.ended(attempt);
            match proved {
                Ok(Ok(principal)) => {
                    tracing::info!(%client, principal = %quoted(&principal), "authenticated");
                    if let Some(ip) = client.claimed_from() {
                        tracing::warn!(%client, %ip, "by --trust_apache_wire, any program at this IP address can speak for this client");
                    }
                    // The proof ends with the link, also if the client never registers.
                    ctx.link(&client);
                    master.act_when_allowed(ctx, move |cluster| cluster.prove(client, principal));
                }
                Ok(Err(why)) => tracing::warn!(%client, %why, "authentication failed"),
                // A later attempt took its place.
                Err(_) => {}
            }
        });
    }
}
