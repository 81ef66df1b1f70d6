//! `/nodes/rotation` and `/nodes/keys`: the master's part in a rotation of the keys. [`mesos_auth::keyring`] has the rules.

use std::sync::Arc;

use libprocess::http::{Answer, Method, Request, Response, StatusCode};
use libprocess::{Context, Future};
use mesos_auth::authority::NodeKey;
use mesos_auth::directory::Directory;
use mesos_auth::directory::nodes::{NodeError, NodeRole, RotationStatus};
use mesos_auth::gate::ACCOUNT_HEADER;
use mesos_auth::keyring::{ClusterKeys, Keyring};

use super::Identity;
use super::accounts::json;
use super::nodes::{not_managed, status_of};
use crate::LeaderRequest;

impl Identity {
    /// `GET /nodes/rotation` returns a [`RotationStatus`]. `POST` first rotates the keys.
    pub(super) fn rotation(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let Some(keyring) = self.keyring() else { return not_managed().into() };
        self.for_node_admin(&call, ctx, |this, directory, ctx| match call.request.method {
            Method::POST => this.rotate(keyring, directory, call.cluster.masters().len().max(1), ctx).into(),
            _ => ctx.try_blocking(move || json(&status(&keyring.get(), &directory))).into(),
        })
    }

    fn rotate(
        &mut self,
        keyring: Keyring,
        before: Arc<Directory>,
        members: usize,
        ctx: &mut Context<Self>,
    ) -> Future<Response> {
        let shared = keyring.shared();
        let checked = self.edit_directory(ctx, move |directory| {
            let listed = directory.masters().count();
            if listed > members {
                return Err(NodeError::ExtraMasters { listed, members });
            }
            // A thief could join with one, and get the new keys.
            directory.join_tokens.clear();
            let old = shared.ok_or(NodeError::KeysNotShared)?;
            directory.approved_generation = old.generation().max(directory.key_generation) + 1;
            Ok(old)
        });
        ctx.and_then(checked, move |_, checked, ctx| {
            let old = match checked {
                Ok(old) => old,
                Err(error) => return Future::ready(error.response(status_of)),
            };
            let now = ctx.wall_time().as_secs_f64() as u64;
            ctx.try_blocking(move || {
                match old.rotated(before.key_generation, now).and_then(|new| keyring.advance(new)) {
                    Ok(()) => json(&status(&keyring.get(), &before)),
                    Err(error) => Response::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
                }
            })
        })
    }

    /// `POST /nodes/keys`, whose body is a certificate signing request. A certificate would not do, because the thief of
    /// the old CA can forge any. Standbys serve it too.
    pub(super) fn send_keys(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let (Some(keyring), Some(managed)) = (self.keyring(), self.security.managed.clone()) else {
            return not_managed().into();
        };
        let respond = move || {
            let (keys, directory) = (keyring.get(), managed.directory.get());
            let key = NodeKey::from_csr(&String::from_utf8_lossy(&request.body)).ok();
            let name =
                key.filter(|it| it.is_for(keys.authority.anchor())).map(|it| it.name(NodeRole::Master));
            match name.filter(|name| directory.offers_keys(name, keys.generation())) {
                Some(name) => json(&keys.files()).header(ACCOUNT_HEADER, &name),
                None => Response::text(
                    StatusCode::FORBIDDEN,
                    "only a master that `mesos admin nodes` lists gets the keys, during a rotation",
                ),
            }
        };
        ctx.try_blocking(respond).into()
    }

    /// Moves some secrets to the newest cluster key, once every master has it.
    pub(super) fn reencrypt_secrets(
        &mut self,
        directory: &Directory,
        ctx: &mut Context<Self>,
    ) -> Option<Future<()>> {
        let keys = self.keyring()?.shared().filter(|keys| keys.generation() > directory.key_generation)?;
        Some(self.edit_directory(ctx, move |directory| keys.reencrypt_some(directory)).map(drop))
    }
}

fn status(keys: &ClusterKeys, directory: &Directory) -> RotationStatus {
    let generation = keys.generation();
    let agents = directory.nodes.iter().filter(|(name, _)| NodeRole::of(name) == Some(NodeRole::Agent));
    let left = agents.filter(|(_, node)| !node.revoked && node.key_generation < generation);
    RotationStatus {
        generation,
        fingerprint: keys.authority.anchor().fingerprint().to_owned(),
        masters_are_done: directory.key_generation >= generation,
        agents_left: left.map(|(_, node)| node.hostname.clone()).collect(),
    }
}
