//! Keeps the keys of the masters equal: a master asks its peers for their CA, and fetches the keys of a newer one. It also
//! stores a copy of the directory with them, and sends the leader the copies that a restore has missed.

use std::io::Write;
use std::time::Duration;

use mesos_auth::authority::Anchor;
use mesos_auth::directory::SharedDirectory;
use mesos_auth::keyring::{ClusterKeys, Keyring};
use mesos_client::HttpClient;
use mesos_detector::HostPort;

use super::NodeKeys;
use mesos_cli::trust::{Membership, client_of_masters, current_authority};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the thread that polls the Raft group, whose members were last known to be `peers`.
#[expect(clippy::disallowed_methods, reason = "a thread of its own, not an actor")]
pub(super) fn start(
    dir: NodeKeys,
    keyring: Keyring,
    directory: SharedDirectory,
    mut peers: Vec<HostPort>,
) -> anyhow::Result<()> {
    let mut trusted = keyring.get();
    let mut http = client_of(trusted.authority.anchor())?;
    let mut stored_version = 0;
    let mut poll = move || -> anyhow::Result<()> {
        let version = directory.committed().version;
        if version != stored_version {
            match keyring.store_copy(&directory) {
                Ok(()) => stored_version = version,
                Err(error) => tracing::warn!(%error, "could not store the copy of the directory; retrying"),
            }
        }
        if let Err(error) = send_copies(&dir, &directory, &peers) {
            tracing::warn!(
                "could not tell the leader what was revoked before the restore; retrying: {error:#}"
            );
        }
        let keys = keyring.get();
        if keys.generation() != trusted.generation() {
            (http, trusted) = (client_of(keys.authority.anchor())?, keys.clone());
        }
        if directory.get().masters().count() == 1 {
            keyring.set_shared(&keys, true);
            return Ok(());
        }
        let members = peers.iter().find_map(|peer| members(&http, peer));
        let mut is_shared = members.is_some();
        peers = members.unwrap_or(std::mem::take(&mut peers));
        for peer in &peers {
            // A peer with an older CA fails the handshake.
            let theirs = current_authority(&http, peer);
            is_shared &= theirs.as_ref() == Some(keys.authority.anchor());
            if let Some(newer) = theirs.filter(|it| it != keys.authority.anchor()) {
                keyring.set_shared(&keys, false);
                match fetch(&dir, peer, &newer, keys.authority.lifetime()) {
                    Ok(fetched) => return Ok(keyring.advance(fetched)?),
                    // The peer serves its new CA a moment before its new certificate.
                    Err(error) => tracing::info!(%peer, "waiting for the new keys: {error:#}"),
                }
            }
        }
        keyring.set_shared(&keys, is_shared);
        Ok(())
    };
    std::thread::Builder::new().name("keys".to_owned()).spawn(move || {
        loop {
            if let Err(error) = poll() {
                tracing::warn!("could not take over the new keys of the cluster; retrying: {error:#}");
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    })?;
    Ok(())
}

/// Does nothing while no peer leads.
fn send_copies(dir: &NodeKeys, directory: &SharedDirectory, peers: &[HostPort]) -> anyhow::Result<()> {
    for copy in directory.unmerged_copies() {
        let (http, body) = (dir.client()?, copy.encode_copy());
        let mut answers =
            peers.iter().filter_map(|it| http.send(it, "POST", "/master/nodes/directory", &body).ok());
        answers.find(|it| ![307, 503].contains(&it.status)).map(|it| it.into_ok_body()).transpose()?;
    }
    Ok(())
}

fn members(http: &HttpClient, peer: &HostPort) -> Option<Vec<HostPort>> {
    let body = http.send(peer, "GET", "/master/leader", "").ok()?.into_ok_body().ok()?;
    serde_json::from_str::<Membership>(&body).ok()?.masters.iter().map(|it| it.parse().ok()).collect()
}

/// The request entitles its bearer to the keys of `authority`, so only a server that has them may see it.
fn fetch(
    dir: &NodeKeys,
    peer: &HostPort,
    authority: &Anchor,
    lifetime: Duration,
) -> anyhow::Result<ClusterKeys> {
    let response = client_of(authority)?.send(peer, "POST", "/master/nodes/keys", &dir.csr(authority)?)?;
    Ok(ClusterKeys::parse(&serde_json::from_str(&response.into_ok_body()?)?, lifetime)?)
}

/// Returns a client that presents no certificate, and trusts only `authority`.
fn client_of(authority: &Anchor) -> anyhow::Result<HttpClient> {
    // In memory, because a master must start on a full disk.
    let mut file = std::fs::File::from(nix::sys::memfd::memfd_create(
        c"authority",
        nix::sys::memfd::MFdFlags::MFD_CLOEXEC,
    )?);
    file.write_all(authority.pem().as_bytes())?;
    let path = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&file));
    client_of_masters(libprocess::Tls::anonymous(Some(path.into())))
}
