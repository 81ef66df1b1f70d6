//! Caches the masters that a context from `mesos login` has discovered, so that the context survives the failure of the
//! masters that the user named. It also follows a rotation of the CA.
//!
//! It learns masters only over verified TLS.

use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use mesos_auth::authority::Anchor;
use mesos_client::{Client, HttpClient};
use mesos_detector::Masters;
use mesos_driver::contexts::KnownMasters;
pub(crate) use mesos_driver::contexts::known_masters;
use serde::Deserialize;

use crate::output_file;
use crate::trust::{anonymous_tls, current_authority};

/// The longest time by which a refresh delays a command.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Updates the cache in `dir`, if a master answers. `http` must verify the masters' certificates.
pub(crate) fn refresh(dir: &Path, seeds: &Masters, http: HttpClient) {
    let known @ Masters::Listed(_) = known_masters(dir, seeds) else { return };
    // The command itself reports an unreachable cluster.
    let fetched = fetch(&known, pinned(dir), http);
    let Some((members, authority)) = fetched.filter(|(members, _)| !members.is_empty()) else { return };
    authority.iter().for_each(|it| pin(dir, it));
    let cache = KnownMasters { seeds: seeds.to_string(), members };
    if KnownMasters::read(dir).as_ref() != Some(&cache)
        && let Err(error) = output_file::write_durably(
            &dir.join(KnownMasters::FILE),
            0o644,
            serde_json::json!(cache).to_string(),
        )
    {
        eprintln!("mesos: warning: could not save the list of masters: {error:#}");
    }
}

/// Returns the CA in `dir`, or `None` for a bundle, which is the user's own choice and stays.
fn pinned(dir: &Path) -> Option<Anchor> {
    Anchor::parse(std::fs::read_to_string(dir.join("authority.crt")).ok()?).ok()
}

/// Replaces the CA in `dir` by its successor. From then on, the thief of the old CA cannot pose as a master.
fn pin(dir: &Path, current: &Anchor) {
    let file = dir.join("authority.crt");
    if pinned(dir).is_none_or(|it| it.fingerprint() == current.fingerprint()) {
        return;
    }
    match output_file::write_durably(&file, 0o644, current.pem()) {
        Ok(()) => {
            eprintln!("mesos: the cluster has a new CA, with the fingerprint {}", current.fingerprint())
        }
        Err(error) => eprintln!("mesos: warning: could not save the cluster's new CA: {error:#}"),
    }
}

/// Updates the CA in `dir`, if one of `masters` proves that it has a successor. A node's directory is left to its daemon.
pub(crate) fn follow_rotation(dir: &Path, masters: &Masters) {
    if !dir.join("node.crt").exists()
        && let Some(Ok(Some(current))) = ask_for_authority(dir, masters).map(|it| it.recv_timeout(TIMEOUT))
    {
        pin(dir, &current);
    }
}

/// Returns whether one of `masters` has a certificate from the CA in `dir`. Sends no credentials.
pub(crate) fn is_of_cluster(dir: &Path, masters: &Masters) -> bool {
    ask_for_authority(dir, masters).is_some_and(|responses| responses.recv().is_ok())
}

/// Yields the current CA, if it has one, of each master that the CA in `dir` verifies.
fn ask_for_authority(dir: &Path, masters: &Masters) -> Option<mpsc::Receiver<Option<Anchor>>> {
    if matches!(masters, Masters::ZooKeeper(_)) {
        return None;
    }
    let http = HttpClient::new().with_tls(&anonymous_tls(&dir.join("authority.crt"))).ok()?;
    // In parallel, because each dead machine takes a timeout.
    let (sender, responses) = mpsc::channel();
    for master in masters.hosts().unwrap_or_default() {
        let (http, sender) = (http.clone(), sender.clone());
        std::thread::spawn(move || {
            let response = http.send(&master, "GET", "/master/authority", "").ok()?;
            sender.send(response.into_ok_body().ok().and_then(|pem| Anchor::parse(pem).ok())).ok()
        });
    }
    Some(responses)
}

/// The leader's response to `/leader`.
#[derive(Deserialize)]
struct LeaderView {
    /// The members of the Raft group.
    masters: Vec<String>,
    /// The fingerprint of its CA.
    authority: Option<String>,
}

/// Returns the members of the Raft group, and the leader's CA unless that is `pinned`. Every command begins with this
/// request, so it is only one, and it finds the leader for the command too.
fn fetch(known: &Masters, pinned: Option<Anchor>, http: HttpClient) -> Option<(Vec<String>, Option<Anchor>)> {
    let client = Client::new(known, http.clone()).ok()?.with_election_timeout(Duration::ZERO);
    let (sender, response) = mpsc::channel();
    let fetch = move || {
        let (_, body) = client.get_from_leader("/master/leader?redirect").ok()?;
        let LeaderView { masters, authority } = serde_json::from_str(&body).ok()?;
        if authority.is_some() {
            crate::http::mark_managed();
        }
        let has_changed = pinned.is_some_and(|pinned| authority.as_deref() != Some(pinned.fingerprint()));
        let successor = if has_changed { current_authority(&http, &client.leader().ok()?) } else { None };
        sender.send((masters, successor)).ok()
    };
    std::thread::Builder::new().spawn(fetch).ok()?;
    response.recv_timeout(TIMEOUT).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_extends_only_the_seeds_that_it_came_from() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(KnownMasters::FILE), r#"{"seeds":"m2:1","members":["m1:1","m2:1"]}"#)
            .unwrap();
        let known = |seeds: &str| known_masters(dir.path(), &seeds.parse().unwrap()).to_string();
        assert_eq!(known("m2:1"), "m2:1,m1:1");
        assert_eq!(known("rehearsal:1"), "rehearsal:1");
    }
}
