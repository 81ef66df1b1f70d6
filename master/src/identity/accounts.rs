//! `/accounts`, `/tokens` and `/team`. Cluster admins manage all accounts; everyone else sees only their own.

use libprocess::http::{Answer, Method, Request, Response, StatusCode};
use libprocess::{Context, Future};
use mesos_auth::directory::Directory;
use mesos_auth::directory::accounts::{
    AccountError, AccountRecord, AccountRow, NewAccount, NewPassword, NewToken, TokenKind, TokenRecord,
    TokenRow, check_password,
};
use mesos_auth::{AccountToken, Managed, Permissions, password};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Identity;
use super::directory::EditError;
use crate::LeaderRequest;

/// A request that has reached the leader of a managed cluster.
struct AccountRequest {
    request: Request,
    permissions: Permissions,
    managed: Managed,
}

impl AccountRequest {
    fn may_manage(&self, account: &str) -> bool {
        self.permissions.name() == Some(account) || self.permissions.is_administrator()
    }

    fn body<T: DeserializeOwned>(&self, expected: &str) -> Result<T, Response> {
        // Not serde's message, which may quote a password.
        serde_json::from_slice(&self.request.body).map_err(|_| {
            Response::text(StatusCode::BAD_REQUEST, format!("expected a body such as {expected}"))
        })
    }

    fn list_accounts(&self) -> Response {
        let directory = self.managed.directory.get();
        let visible = directory.accounts.iter().filter(|(name, _)| self.may_manage(name));
        let rows = visible.map(|(name, account)| AccountRow {
            name: name.clone(),
            admin: account.admin,
            monitor: account.monitor,
            teams: directory
                .teams
                .iter()
                .filter_map(|(team, it)| it.get_members(name).map(|level| (team.clone(), level)))
                .collect(),
            has_password: account.password_hash.is_some(),
        });
        json(&rows.collect::<Vec<_>>())
    }

    fn list_tokens(&self, now: libprocess::Time) -> Response {
        let directory = self.managed.directory.get();
        let valid = directory.tokens.iter().filter(|(_, it)| !it.has_expired(now));
        let mut visible: Vec<_> = valid.filter(|(_, it)| self.may_manage(&it.account)).collect();
        visible.sort_by_key(|(_, token)| token.version);
        let rows = visible.into_iter().map(|(id, token)| TokenRow {
            id: id.clone(),
            account: token.account.clone(),
            kind: token.kind(),
            created_at: token.created_at,
            expires_at: token.expires_at,
        });
        json(&rows.collect::<Vec<_>>())
    }
}

impl Identity {
    /// `/accounts`.
    pub(super) fn accounts(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let answer = self.account_request(call).and_then(|call| {
            let path: Vec<_> = call.request.rest.iter().map(String::as_str).collect();
            match (&call.request.method, &path[..]) {
                (&Method::GET, []) => Ok(call.list_accounts().into()),
                (&Method::POST, &[name, "password"]) if call.may_manage(name) => self.set_password(&call, name.to_owned(), ctx),
                (&Method::POST, &[name, "tokens"]) if call.may_manage(name) => self.add_token(&call, name, ctx),
                _ if !call.permissions.is_administrator() => Err(forbidden("only a cluster admin can add, remove or change other accounts")),
                (&Method::POST, &[name]) => self.add_account(&call, name.to_owned(), ctx),
                (&Method::DELETE, &[name]) => {
                    let name = name.to_owned();
                    let remove = move |directory: &mut Directory| directory.remove_account(&name).map(|()| Response::ok());
                    Ok(self.edit_accounts(token_id(&call.request), ctx, remove).into())
                }
                _ => Err(unknown("GET /accounts, POST or DELETE /accounts/NAME, or POST /accounts/NAME/password or /tokens")),
            }
        });
        answer.unwrap_or_else(Answer::from)
    }

    /// `/tokens`.
    pub(super) fn tokens(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let call = match self.account_request(call) {
            Ok(call) => call,
            Err(response) => return response.into(),
        };
        let id = match (&call.request.method, &call.request.rest[..]) {
            (&Method::GET, []) => return call.list_tokens(ctx.wall_time()).into(),
            (&Method::DELETE, [id]) => id.clone(),
            _ => return unknown("GET /tokens or DELETE /tokens/ID").into(),
        };
        if !call.managed.directory.get().tokens.get(&id).is_some_and(|token| call.may_manage(&token.account))
        {
            return refusal(AccountError::NoToken).into();
        }
        let caller = token_id(&call.request);
        let revoked = self.edit_accounts(caller.clone(), ctx, move |directory| {
            Ok(json(&directory.revoke_stolen_token(&id, caller.as_deref())))
        });
        revoked.into()
    }

    /// `/team`: the client's default team, as a JSON string or `null`. `POST` sets it.
    pub(super) fn default_team(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let answer = self.account_request(call).and_then(|call| {
            let account = call.permissions.name().unwrap_or_default().to_owned();
            if call.request.method == Method::GET {
                return Ok(
                    json(&call.managed.directory.get().default_team(&account).map_err(refusal)?).into()
                );
            }
            let team = call.body(r#""eng""#)?;
            let set = move |directory: &mut Directory| {
                directory.set_default_team(&account, team).map(|()| Response::ok())
            };
            Ok(self.edit_accounts(token_id(&call.request), ctx, set).into())
        });
        answer.unwrap_or_else(Answer::from)
    }

    fn account_request(
        &self,
        LeaderRequest { request, permissions, .. }: LeaderRequest,
    ) -> Result<AccountRequest, Response> {
        let managed =
            self.security.managed.clone().ok_or_else(|| EditError::NotManaged.response(status_of))?;
        Ok(AccountRequest { request, permissions, managed })
    }

    fn add_account(
        &mut self,
        call: &AccountRequest,
        name: String,
        ctx: &mut Context<Self>,
    ) -> Result<Answer, Response> {
        let NewAccount { admin, monitor, teams, password, reuse_name } =
            call.body(r#"{"admin":false,"teams":{"eng":"member"},"password":"…"}"#)?;
        if self.security.accounts.secret_of(&name).is_some() {
            return Err(refusal(AccountError::Exists(name)));
        }
        let (client, caller) = (call.request.peer.map(|peer| peer.ip()), token_id(&call.request));
        let work = move || password.as_deref().map(hash).transpose();
        Ok(self.with_password_work(client, ctx, work, move |this, password_hash, ctx| {
            this.edit_accounts(caller, ctx, move |directory| {
                if reuse_name {
                    directory.release_name(&name);
                }
                directory.add_account(
                    &name,
                    AccountRecord { admin, monitor, password_hash, ..Default::default() },
                    &teams,
                )?;
                Ok(Response::ok())
            })
        }))
    }

    fn set_password(
        &mut self,
        call: &AccountRequest,
        name: String,
        ctx: &mut Context<Self>,
    ) -> Result<Answer, Response> {
        let NewPassword { password, current } = call.body(r#"{"password":"…","current":"…"}"#)?;
        if current.is_none() && !call.permissions.is_administrator() {
            return Err(forbidden("give your current password, or ask a cluster admin to set a new one"));
        }
        let (client, caller) = (call.request.peer.map(|peer| peer.ip()), token_id(&call.request));
        let verify =
            current.map(|current| self.password_check(&call.managed, client, name.clone(), current, ctx));
        let work = move || Ok((verify.map(|verify| verify()).transpose()?, hash(&password)?));
        Ok(self.with_password_work(client, ctx, work, move |this, (verified, new), ctx| {
            this.edit_accounts(caller, ctx, move |directory| {
                if verified.is_some() && verified.as_deref() != directory.password_hash(&name) {
                    return Err(AccountError::WrongCredentials);
                }
                Ok(json(&directory.set_password(&name, new)?))
            })
        }))
    }

    fn add_token(
        &mut self,
        call: &AccountRequest,
        name: &str,
        ctx: &mut Context<Self>,
    ) -> Result<Answer, Response> {
        let (managed, caller) = (call.managed.clone(), token_id(&call.request));
        // Otherwise the holder of a leaked token could escape its expiry and its revocation.
        let kind =
            caller.as_ref().and_then(|id| managed.directory.get().tokens.get(id).map(TokenRecord::kind));
        if kind != Some(TokenKind::Login) && !call.permissions.is_administrator() {
            return Err(forbidden(
                "a token cannot issue tokens: run `mesos login` with your password, or ask a cluster admin",
            ));
        }
        let NewToken { lifetime_secs } = call.body(r#"{"lifetime_secs":3600}"#)?;
        let mut record =
            TokenRecord::new(name, TokenKind::Api, ctx.wall_time().as_secs_f64() as u64, lifetime_secs);
        record.issuer = caller.clone().filter(|_| call.permissions.name() == Some(name));
        Ok(self.edit_accounts(caller, ctx, move |directory| Ok(json(&directory.issue_token(record)?))).into())
    }

    /// Sends the response of `edit` once the edit is committed. Refuses the edit if the token with the ID `caller`
    /// was revoked while the request was queued.
    pub(super) fn edit_accounts(
        &mut self,
        caller: Option<String>,
        ctx: &mut Context<Self>,
        edit: impl FnOnce(&mut Directory) -> Result<Response, AccountError> + Send + 'static,
    ) -> Future<Response> {
        let edited = self.edit_directory(ctx, move |directory| match caller {
            Some(id) if !directory.tokens.contains_key(&id) => Err(AccountError::WrongCredentials),
            _ => edit(directory),
        });
        edited.map(|edited| edited.unwrap_or_else(|error| error.response(status_of)))
    }
}

/// Returns the ID of the token that authenticated the request.
pub(super) fn token_id(request: &Request) -> Option<String> {
    AccountToken::id_of(request.principal.as_ref()?).map(str::to_owned)
}

fn hash(new_password: &str) -> Result<String, Response> {
    check_password(new_password).map_err(refusal)?;
    password::hash(new_password).map_err(|error| {
        Response::text(StatusCode::INTERNAL_SERVER_ERROR, format!("could not hash the password: {error}"))
    })
}

pub(super) fn json(body: &impl Serialize) -> Response {
    Response::json(mesos_api::json::to_value(body).to_string()).header("Cache-Control", "no-store")
}

fn forbidden(why: &str) -> Response {
    Response::text(StatusCode::FORBIDDEN, why)
}

fn unknown(expected: &str) -> Response {
    Response::text(StatusCode::BAD_REQUEST, format!("expected {expected}"))
}

pub(super) fn refusal(error: AccountError) -> Response {
    Response::text(status_of(&error), error.to_string())
}

fn status_of(error: &AccountError) -> StatusCode {
    use AccountError::*;
    match error {
        InvalidName(_) | Reserved(_) | InvalidLifetime | InvalidPassword => StatusCode::BAD_REQUEST,
        NoAccount(_) | NoTeam(_) | NoToken => StatusCode::NOT_FOUND,
        Exists(_) | Removed(_) | LastAdmin(_) | TooManyAccounts | TooManyTokens => StatusCode::CONFLICT,
        // Not 401, which would open a browser's own login prompt.
        WrongCredentials | NotMember(_) | NoDefaultTeam(_) => StatusCode::FORBIDDEN,
    }
}
