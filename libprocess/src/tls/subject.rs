//! What a certificate says about its owner.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;
use x509_parser::extensions::GeneralName;

/// How many host names of a certificate are looked up at the same time. All machines of a cluster may share one certificate.
const LOOKUPS: usize = 32;

/// How long a machine keeps the name by which it was found. After a failover all agents link at once, and name servers may fail.
const FOUND_FOR: Duration = Duration::from_secs(24 * 3600);
/// The most machines that are remembered.
const MAX_FOUND: usize = 1 << 17;

/// The names by which machines were found, of all that their certificates have.
#[derive(Default)]
pub(super) struct Found(Mutex<HashMap<IpAddr, (String, Instant)>>);

impl Found {
    fn add(&self, ip: IpAddr, host: String) {
        let (mut all, now) = (self.0.lock(), Instant::now());
        if all.len() >= MAX_FOUND {
            all.retain(|_, (_, until)| *until > now);
        }
        if all.len() < MAX_FOUND || all.contains_key(&ip) {
            all.insert(ip, (host, now + FOUND_FOR));
        }
    }

    fn is_one_of(&self, ip: IpAddr, hosts: &[String]) -> bool {
        let all = self.0.lock();
        all.get(&ip).is_some_and(|(host, until)| *until > Instant::now() && hosts.contains(host))
    }
}

/// The owner of a certificate.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Owner {
    /// The common name; without one, the first host name.
    pub(crate) name: Option<String>,
    hosts: Vec<String>,
    addresses: Vec<IpAddr>,
    /// Seconds since 1970.
    pub(super) expires_at: i64,
}

impl Owner {
    /// Reads a certificate. `None` if it is malformed.
    pub(crate) fn of(certificate: &[u8]) -> Option<Owner> {
        let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let common_name = certificate.subject().iter_common_name().next();
        let common_name = common_name.and_then(|name| name.as_str().ok()).filter(|name| !name.is_empty());
        let mut owner =
            Owner { expires_at: certificate.validity().not_after.timestamp(), ..Owner::default() };
        let names = certificate.subject_alternative_name().ok()?;
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::DNSName(host) => owner.hosts.push((*host).to_owned()),
                GeneralName::IPAddress(bytes) => owner.addresses.extend(address(bytes)),
                _ => {}
            }
        }
        owner.name = common_name.map(str::to_owned).or_else(|| owner.hosts.first().cloned());
        Some(owner)
    }

    /// Whether the certificate is valid for a machine with this address: it names the address, or a host that has it, or no
    /// machine at all.
    pub(super) async fn is_at(&self, ip: IpAddr, found: &Found) -> bool {
        let is_driver = self.addresses.is_empty() && self.hosts.is_empty();
        if is_driver || self.addresses.contains(&ip) || found.is_one_of(ip, &self.hosts) {
            return true;
        }
        for hosts in self.hosts.chunks(LOOKUPS) {
            let mut lookups = JoinSet::new();
            for host in hosts {
                lookups.spawn(has_address(host.clone(), ip));
            }
            while let Some(named) = lookups.join_next().await {
                if let Ok(Some(host)) = named {
                    found.add(ip, host);
                    return true;
                }
            }
        }
        false
    }

    /// The names and addresses of the machines that the certificate is for.
    pub(super) fn machines(&self) -> Vec<String> {
        self.hosts.iter().cloned().chain(self.addresses.iter().map(IpAddr::to_string)).collect()
    }
}

/// The host, if it has this address.
async fn has_address(host: String, ip: IpAddr) -> Option<String> {
    let mut addresses = tokio::net::lookup_host((host.as_str(), 0)).await.ok()?;
    let is_there = addresses.any(|address| address.ip().to_canonical() == ip);
    drop(addresses);
    is_there.then_some(host)
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    #[tokio::test]
    async fn a_certificate_is_valid_where_it_says() {
        let owner = |machines: &[&str]| {
            let machines: Vec<String> = machines.iter().map(|&machine| machine.to_owned()).collect();
            let certificate = CertificateParams::new(machines).unwrap();
            Owner::of(certificate.self_signed(&KeyPair::generate().unwrap()).unwrap().der()).unwrap()
        };
        let (here, elsewhere) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([10, 0, 0, 1]));
        let found = Found::default();
        for (machines, valid) in [
            (&["127.0.0.1"][..], [true, false]),
            (&["10.0.0.1", "::1"], [false, true]),
            // Looked up.
            (&["localhost"], [true, false]),
            // A driver's.
            (&[], [true, true]),
        ] {
            let owner = owner(machines);
            assert_eq!(
                [owner.is_at(here, &found).await, owner.is_at(elsewhere, &found).await],
                valid,
                "{machines:?}"
            );
            assert_eq!(owner.machines().len(), machines.len());
        }
        // Once found, a machine needs no name server.
        let agent = owner(&["agent.invalid"]);
        assert!(!agent.is_at(elsewhere, &found).await);
        found.add(elsewhere, "agent.invalid".to_owned());
        assert!(agent.is_at(elsewhere, &found).await && !agent.is_at(here, &found).await);
    }
}
