//! `/login`. In a managed cluster a session is a token in the directory, so that it is valid and revocable on every
//! master.

use std::net::IpAddr;

use libprocess::http::{Answer, Method, Request, Response};
use libprocess::{Context, Future};
use mesos_auth::directory::accounts::{AccountError, SignIn, TokenKind, TokenRecord};
use mesos_auth::gate::too_many;
use mesos_auth::session::{SESSION_LIFETIME, sign_in_body, signed_in};
use mesos_auth::{AccountToken, Managed};

use super::Identity;
use super::accounts::{json, refusal, token_id};

/// The lifetime of a token from `mesos login`.
const LOGIN_SECS: u64 = 30 * 86_400;

impl Identity {
    /// `/login`: `GET` returns the client's identity, `POST` signs in, and `DELETE` signs out. `GET ?leader`
    /// redirects to the leader, so that a client can find it before it has a credential.
    pub(super) fn login(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let needs_leader = request.method != Method::GET || request.query.contains_key("leader");
        match self.security.managed.clone().filter(|_| needs_leader) {
            None => self.security.login(&request, ctx.now(), ctx.wall_time()).into(),
            Some(managed) => self
                .master
                .serve(request, ctx, |this, call, ctx| this.login_on_leader(managed, call.request, ctx))
                .into(),
        }
    }

    fn login_on_leader(&mut self, managed: Managed, request: Request, ctx: &mut Context<Self>) -> Answer {
        let (now, wall_time) = (ctx.now(), ctx.wall_time());
        let by_policy = |this: &Identity| this.security.login(&request, now, wall_time);
        if request.method == Method::GET {
            return by_policy(self).into();
        }
        if request.method == Method::DELETE {
            let signed_out = by_policy(self);
            let Some(id) = token_id(&request) else { return signed_out.into() };
            let revoked = self.edit_accounts(None, ctx, move |directory| {
                directory.revoke_token(&id);
                Ok(signed_out)
            });
            return revoked.into();
        }
        let given = match sign_in_body(&request) {
            Ok(given) => given,
            Err(response) => return response.into(),
        };
        if let Some(token) = AccountToken::parse(&given.token) {
            self.sign_in_with_token(managed, &token, ctx).into()
        } else if given.token.is_empty() && self.security.accounts.secret_of(&given.principal).is_none() {
            self.sign_in_with_password(managed, given, request.peer.map(|peer| peer.ip()), ctx)
        } else {
            by_policy(self).into()
        }
    }

    fn sign_in_with_token(
        &mut self,
        managed: Managed,
        token: &AccountToken<'_>,
        ctx: &mut Context<Self>,
    ) -> Future<Response> {
        if managed.directory.get().check_token(token, ctx.wall_time()).is_err() {
            return Future::ready(refusal(AccountError::WrongCredentials));
        }
        let now = ctx.wall_time().as_secs_f64() as u64;
        let session = TokenRecord::new(token.account, TokenKind::Web, now, SESSION_LIFETIME.as_secs());
        let session = TokenRecord { parent: Some(token.id.to_owned()), ..session };
        self.edit_accounts(None, ctx, move |directory| {
            let issued = directory.issue_token(session)?;
            Ok(signed_in(&issued.principal, &issued.token, true))
        })
    }

    fn sign_in_with_password(
        &mut self,
        managed: Managed,
        given: SignIn,
        client: Option<IpAddr>,
        ctx: &mut Context<Self>,
    ) -> Answer {
        let SignIn { principal, secret, bearer, .. } = given;
        let (kind, lifetime) = if bearer {
            (TokenKind::Login, LOGIN_SECS)
        } else {
            (TokenKind::Web, SESSION_LIFETIME.as_secs())
        };
        let session = TokenRecord::new(&principal, kind, ctx.wall_time().as_secs_f64() as u64, lifetime);
        let verify = self.password_check(&managed, client, principal, secret, ctx);
        self.with_password_work(client, ctx, verify, move |this, verified, ctx| {
            this.edit_accounts(None, ctx, move |directory| {
                // The password may have changed while it was verified.
                if directory.password_hash(&session.account) != Some(verified.as_str()) {
                    return Err(AccountError::WrongCredentials);
                }
                let issued = directory.issue_token(session)?;
                Ok(if bearer { json(&issued) } else { signed_in(&issued.principal, &issued.token, true) })
            })
        })
    }

    /// Returns a blocking function that verifies a password, and returns the hash that it matches.
    pub(super) fn password_check(
        &self,
        managed: &Managed,
        client: Option<IpAddr>,
        name: String,
        password: String,
        ctx: &Context<Self>,
    ) -> impl FnOnce() -> Result<String, Response> + Send + use<> {
        let stored = managed.directory.get().password_hash(&name).map(str::to_owned);
        let (accounts, now) = (self.security.accounts.clone(), ctx.now());
        move || {
            let is_right = accounts.verify_password(client, (&name, &password), stored.as_deref(), now);
            let is_right = is_right.map_err(|wait| too_many("wrong passwords", wait))?;
            stored.filter(|_| is_right).ok_or_else(|| refusal(AccountError::WrongCredentials))
        }
    }
}
