//! Renews a daemon's certificate in the background. libprocess reloads the file when it changes.

use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use anyhow::ensure;
use libprocess::tls::subject_alt_names;
use mesos_auth::Managed;
use mesos_auth::directory::nodes::NodeCredential;
use mesos_auth::keyring::AgentKeys;
use mesos_detector::{HostPort, Masters};

use super::NodeKeys;
use super::enroll::{MachineNames, members};
use crate::output::now;
use mesos_cli::trust::current_authority;

/// The certificate is polled, because a timer would miss a suspend or a step of the clock.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// Issues a master's certificate now, whenever it is due, and when the CA has changed. A master signs its own
/// certificate, so that a quorum can form after all certificates have expired.
pub(crate) fn start_for_master(
    keys: NodeKeys,
    ip: Option<IpAddr>,
    lifetime: Option<Duration>,
    flags: &mesos_master::Flags,
) -> anyhow::Result<()> {
    ensure!(
        lifetime.is_none_or(|it| (10..=366 * 24 * 3600).contains(&it.as_secs())),
        "--certificate_lifetime must be between 10secs and 366days"
    );
    let managed = flags.security.http.managed.as_ref();
    let Some((managed, keyring)) = managed.zip(managed.and_then(Managed::keyring).cloned()) else {
        return Ok(());
    };
    let aliases =
        flags.security.http.access.allowed_hosts.iter().filter_map(|it| it.parse::<HostPort>().ok());
    let named = aliases.chain(flags.masters.iter().filter(|it| is_local(it)).cloned());
    let mut hosts: Vec<_> = named.map(|it| it.host().to_owned()).chain(flags.hostname.clone()).collect();
    hosts.extend(ip.map(|ip| ip.to_string()));
    // On a full disk, the master starts with its previous certificate. The thread retries, and logs the error.
    let is_due = keys.sign_own(&keyring.get().authority, &hosts).is_err();
    super::sharing::start(keys.clone(), keyring.clone(), managed.directory.clone(), flags.masters.clone())?;
    let current = keyring.clone();
    let has_new_ca =
        move |keys: &NodeKeys| keys.anchor().is_ok_and(|it| it != *current.get().authority.anchor());
    spawn(keys, is_due, has_new_ca, move |keys| keys.sign_own(&keyring.get().authority, &hosts))
}

/// Returns whether `master` is an address of this machine. Blocks on DNS.
pub(crate) fn is_local(master: &HostPort) -> bool {
    master.resolve().is_ok_and(|all| all.iter().any(|address| UdpSocket::bind((address.ip(), 0)).is_ok()))
}

/// Asks the leader for a new certificate whenever it is due, at once if the agent has a new `address`, and when the
/// masters have a new CA.
pub(crate) fn start_for_agent(
    keys: NodeKeys,
    masters: Masters,
    hostname: Option<String>,
    address: IpAddr,
    (agent, agent_keys): (mesos_agent::Handle, AgentKeys),
) -> anyhow::Result<()> {
    let names = MachineNames::new(hostname, address)?;
    let has_moved = !subject_alt_names(&keys.dir().join("node.crt"))?.contains(&address.to_string());
    let known = masters.clone();
    // Masters with a new CA reject the agent, so a registered agent need not ask.
    let has_new_ca = move |keys: &NodeKeys| {
        if matches!(agent.status_line().wait(POLL_INTERVAL), Ok(Ok(_))) {
            return false;
        }
        let (Ok(http), Ok(own), Ok(masters)) = (keys.anonymous_client(), keys.anchor(), known.hosts()) else {
            return false;
        };
        masters.iter().filter_map(|master| current_authority(&http, master)).any(|it| it != own)
    };
    spawn(keys, has_moved, has_new_ca, move |keys| {
        let http = keys.anonymous_client()?;
        let members = members(&http, mesos_client::Client::new(&masters, http.clone())?.masters())?;
        let credential = NodeCredential::Certificate(keys.read("node.crt")?);
        keys.store(&keys.request_certificate(&members, credential, &names)?)?;
        agent_keys.trust(keys.anchor()?);
        Ok(())
    })
}

#[expect(clippy::disallowed_methods, reason = "a thread of its own, not an actor")]
fn spawn(
    keys: NodeKeys,
    mut is_due: bool,
    has_new_ca: impl Fn(&NodeKeys) -> bool + Send + 'static,
    renew: impl Fn(&NodeKeys) -> anyhow::Result<()> + Send + 'static,
) -> anyhow::Result<()> {
    let mut pause = POLL_INTERVAL;
    std::thread::Builder::new().name("certificate".to_owned()).spawn(move || {
        loop {
            // After a crash between two writes, the certificate is not from the CA that the node trusts.
            let certificate =
                keys.anchor().ok().zip(keys.read("node.crt").ok()).and_then(|(ca, pem)| ca.verify(&pem));
            if is_due || certificate.is_none_or(|it| it.needs_renewal(now() as u64)) || has_new_ca(&keys) {
                let renewed = renew(&keys);
                is_due = renewed.is_err();
                match renewed {
                    Ok(()) => tracing::info!("renewed the certificate of this node"),
                    Err(error) => {
                        tracing::warn!("could not renew the certificate of this node; retrying: {error:#}")
                    }
                }
                std::thread::sleep(pause);
                // Also after a success: by a clock that is far off, every new certificate is already due.
                pause = BACKOFF_MAX.min(pause * 2);
            } else {
                pause = POLL_INTERVAL;
                std::thread::sleep(pause);
            }
        }
    })?;
    Ok(())
}
