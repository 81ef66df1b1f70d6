//! Explains the common mistakes in adding a machine: a wrong clock, missing keys, and flags that differ between masters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use libprocess::Tls;
use mesos_api::error::ErrorCode;
use mesos_auth::directory::nodes::REMOVED_HEADER;
use mesos_client::HttpClient;
use mesos_detector::{HostPort, Masters};
use serde::Deserialize;

use super::flags::RESERVED;
use crate::error::CommandError;
use crate::keys::enroll::send_to_any;

/// A smaller difference between clocks is not blamed for a rejected certificate.
const SKEW_MAX_SECS: u64 = 300;
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// The flags that are expected to differ between masters, besides [`RESERVED`].
const PER_MACHINE: [&str; 7] =
    ["work_dir", "log_dir", "backup_dir", "external_log_file", "services_port", "allowed_hosts", "domain"];

/// Explains why no verified connection succeeded to `masters`, which have just served their CA certificate.
pub(crate) fn explain_handshake(error: anyhow::Error, masters: &[HostPort]) -> anyhow::Error {
    let Some(CommandError::NoAnswer(failures)) = error.downcast_ref() else { return error };
    // The time is not authenticated, so it is only shown.
    let skew = masters.iter().find_map(|master| {
        let http = HttpClient::new().with_tls(&Tls::anonymous(None)).ok()?;
        let response = http.send(master, "GET", "/master/authority", "").ok()?;
        describe_skew(Timestamp::from_second(crate::output::now() as i64).ok()?, response.header("Date")?)
    });
    let why = skew.unwrap_or_else(|| failures.join("; "));
    CommandError::NotAllowed(format!("could not verify the certificate of any master: {why}")).into()
}

/// Compares the local time with a master's `Date` header. Returns `None` if they agree.
fn describe_skew(now: Timestamp, date: &str) -> Option<String> {
    let theirs = jiff::fmt::rfc2822::parse(date).ok()?.timestamp();
    (now.as_second().abs_diff(theirs.as_second()) > SKEW_MAX_SECS).then(|| {
        format!(
            "this machine's clock shows {now}, but the master's clock shows {theirs}. Correct the wrong clock, for \
             example with `timedatectl set-ntp true`, and run this command again"
        )
    })
}

/// For an agent without TLS: starts a thread that logs the remedy if the masters require TLS. The thread ends when the
/// agent registers.
#[expect(clippy::disallowed_methods, reason = "a thread of its own, not an actor")]
pub(crate) fn watch_for_missing_keys(agent: mesos_agent::Handle, masters: Masters) -> std::io::Result<()> {
    let requires_tls = |master: &HostPort| {
        HttpClient::new()
            .send(master, "GET", "/health", "")
            .is_ok_and(|it| it.code() == ErrorCode::TlsRequired)
    };
    let run = move || {
        loop {
            std::thread::sleep(PROBE_INTERVAL);
            if matches!(agent.status_line().wait(PROBE_INTERVAL), Ok(Ok(_))) {
                return;
            }
            if masters.hosts().unwrap_or_default().iter().any(requires_tls) {
                tracing::error!(
                    "the masters require TLS, and this agent has no keys. Stop it, and run `mesos join TOKEN` with a \
                     token from `mesos admin nodes token`. If this machine already has keys, pass them with --keys"
                );
            }
        }
    };
    std::thread::Builder::new().name("missing-keys".to_owned()).spawn(run).map(drop)
}

/// Returns whether one of `masters` reports that the node whose certificate `http` presents was removed.
pub(super) fn is_removed(http: &HttpClient, masters: &Masters) -> bool {
    masters.hosts().unwrap_or_default().iter().any(|master| {
        http.send(master, "GET", "/master/flags", "").is_ok_and(|it| it.header(REMOVED_HEADER).is_some())
    })
}

/// Returns the names of the flags in which the master `own` differs from the first of the other `masters` that answers.
pub(crate) fn differing_flags(
    http: &HttpClient,
    own: &HostPort,
    masters: &[HostPort],
) -> anyhow::Result<BTreeSet<String>> {
    #[derive(Deserialize)]
    struct Flags {
        flags: BTreeMap<String, serde_json::Value>,
    }
    let fetch = |from: &[HostPort]| {
        anyhow::Ok(
            serde_json::from_str::<Flags>(&send_to_any(http, from, "GET", "/master/flags", "")?)?.flags,
        )
    };
    let others: Vec<_> = masters.iter().filter(|it| *it != own).cloned().collect();
    let (ours, theirs) = (fetch(std::slice::from_ref(own))?, fetch(&others)?);
    let differs = |name: &str| {
        !RESERVED.contains(&name) && !PER_MACHINE.contains(&name) && ours.get(name) != theirs.get(name)
    };
    Ok(ours.keys().chain(theirs.keys()).filter(|name| differs(name)).cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_blamed_only_if_it_differs_from_the_masters() {
        let skew = |now: &str| describe_skew(now.parse().unwrap(), "Sun, 06 Nov 1994 08:49:37 GMT");
        assert_eq!(skew("1994-11-06T08:50:00Z"), None);
        for now in ["1970-01-01T00:00:00Z", "1994-12-06T08:49:37Z"] {
            let text = skew(now).unwrap();
            assert!(text.contains(now) && text.contains("1994-11-06T08:49:37Z"), "{text}");
        }
    }
}
