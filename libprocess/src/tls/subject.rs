//! The subject of an X.509 certificate, and verification of its names against a peer's address.

use std::collections::HashMap;
use std::ffi::CStr;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use nix::libc;
use nix::sys::socket::{SockaddrLike, SockaddrStorage};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;
use x509_parser::extensions::GeneralName;

/// Maximum concurrent DNS lookups per certificate. All machines of a cluster may share one certificate with
/// many names.
const CONCURRENT_LOOKUPS: usize = 32;

/// How long a resolved hostname is cached. After a failover all agents link at once, which can overload DNS
/// servers.
const CACHE_TTL: Duration = Duration::from_hours(24);
/// Maximum number of cached addresses.
const CACHE_CAPACITY: usize = 1 << 17;

/// For each peer address, the certificate hostname that resolved to it.
#[derive(Default)]
pub(super) struct HostnameCache(Mutex<HashMap<IpAddr, (String, Instant)>>);

impl HostnameCache {
    fn add(&self, ip: IpAddr, host: String) {
        let (mut all, now) = (self.0.lock(), Instant::now());
        if all.len() >= CACHE_CAPACITY {
            all.retain(|_, (_, until)| *until > now);
        }
        if all.len() < CACHE_CAPACITY || all.contains_key(&ip) {
            all.insert(ip, (host, now + CACHE_TTL));
        }
    }

    fn is_one_of(&self, ip: IpAddr, hosts: &[String]) -> bool {
        let all = self.0.lock();
        all.get(&ip).is_some_and(|(host, until)| *until > Instant::now() && hosts.contains(host))
    }
}

/// The names and expiry time of a certificate.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct CertificateSubject {
    /// The common name, or else the first DNS name.
    pub(crate) name: Option<String>,
    hosts: Vec<String>,
    addresses: Vec<IpAddr>,
    /// The `notAfter` time, in seconds since the Unix epoch.
    pub(super) expires_at: i64,
    /// The `notBefore` time, in seconds since the Unix epoch.
    pub(super) valid_from: i64,
}

impl CertificateSubject {
    /// Parses a DER-encoded certificate. Returns `None` if it is malformed.
    pub(crate) fn of(certificate: &[u8]) -> Option<CertificateSubject> {
        let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let common_name = certificate.subject().iter_common_name().next();
        let common_name = common_name.and_then(|name| name.as_str().ok()).filter(|name| !name.is_empty());
        let mut owner = CertificateSubject {
            expires_at: certificate.validity().not_after.timestamp(),
            valid_from: certificate.validity().not_before.timestamp(),
            ..CertificateSubject::default()
        };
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

    /// Returns whether the certificate is valid for `ip`: it lists the address, lists a hostname that
    /// resolves to it, has a wildcard for the name that reverse DNS gives it, or lists no DNS or IP names at all.
    pub(super) async fn matches_address(&self, ip: IpAddr, found: &HostnameCache) -> bool {
        let is_driver = self.addresses.is_empty() && self.hosts.is_empty();
        if is_driver || self.addresses.contains(&ip) || found.is_one_of(ip, &self.hosts) {
            return true;
        }
        let (wildcards, hosts): (Vec<_>, Vec<_>) = self.hosts.iter().partition(|it| it.starts_with("*."));
        for hosts in hosts.chunks(CONCURRENT_LOOKUPS) {
            let mut lookups = JoinSet::new();
            for host in hosts {
                lookups.spawn(has_address(String::clone(host), ip));
            }
            while let Some(named) = lookups.join_next().await {
                if let Ok(Some(host)) = named {
                    found.add(ip, host);
                    return true;
                }
            }
        }
        if !wildcards.is_empty()
            && let Ok(Some(name)) = tokio::task::spawn_blocking(move || reverse_lookup(ip)).await
            && let Some(wildcard) = wildcards.into_iter().find(|it| covers(it, &name))
            // The owner of an address chooses its PTR record, so the name must lead back to the address.
            && has_address(name, ip).await.is_some()
        {
            found.add(ip, wildcard.clone());
            return true;
        }
        false
    }

    /// Returns the DNS names and IP addresses among the subject alternative names.
    pub(super) fn alt_names(&self) -> Vec<String> {
        self.hosts.iter().cloned().chain(self.addresses.iter().map(IpAddr::to_string)).collect()
    }
}

/// Returns `host` if it resolves to `ip`.
async fn has_address(host: String, ip: IpAddr) -> Option<String> {
    let mut addresses = tokio::net::lookup_host((host.as_str(), 0)).await.ok()?;
    let is_there = addresses.any(|address| address.ip().to_canonical() == ip);
    drop(addresses);
    is_there.then_some(host)
}

/// Returns whether a name such as `*.example.org` stands for `host`. The `*` is exactly one label (RFC 9525, section 6.3).
fn covers(wildcard: &str, host: &str) -> bool {
    let domains = wildcard.strip_prefix("*.").zip(host.split_once('.'));
    domains.is_some_and(|(wanted, (label, domain))| !label.is_empty() && domain.eq_ignore_ascii_case(wanted))
}

/// Returns the hostname of an address. Blocks. See getnameinfo(3).
fn reverse_lookup(ip: IpAddr) -> Option<String> {
    let address = SockaddrStorage::from(SocketAddr::new(ip, 0));
    let mut name = [0_u8; libc::NI_MAXHOST as usize];
    // SAFETY: each pointer is valid for the length that follows it, and no service name is requested.
    let status = unsafe {
        libc::getnameinfo(
            address.as_ptr(),
            address.len(),
            name.as_mut_ptr().cast(),
            libc::NI_MAXHOST,
            std::ptr::null_mut(),
            0,
            libc::NI_NAMEREQD,
        )
    };
    let name = CStr::from_bytes_until_nul(&name).ok().filter(|_| status == 0)?;
    name.to_str().ok().map(str::to_owned)
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    #[test]
    fn a_wildcard_stands_for_one_label() {
        let hosts =
            ["m1.example.org", "m1.Example.ORG", "example.org", "a.m1.example.org", "m1.example.org.evil"];
        assert_eq!(hosts.map(|host| covers("*.example.org", host)), [true, true, false, false, false]);
        assert!(
            reverse_lookup(IpAddr::from([127, 0, 0, 1])).is_some_and(|name| name.starts_with("localhost"))
        );
    }

    #[tokio::test]
    async fn certificate_matches_only_its_listed_addresses() {
        let owner = |machines: &[&str]| {
            let machines: Vec<String> = machines.iter().map(|&machine| machine.to_owned()).collect();
            let certificate = CertificateParams::new(machines).unwrap();
            CertificateSubject::of(certificate.self_signed(&KeyPair::generate().unwrap()).unwrap().der())
                .unwrap()
        };
        let (here, elsewhere) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([10, 0, 0, 1]));
        let found = HostnameCache::default();
        for (machines, valid) in [
            (&["127.0.0.1"][..], [true, false]),
            (&["10.0.0.1", "::1"], [false, true]),
            // Resolved through DNS.
            (&["localhost"], [true, false]),
            // A driver's certificate lists no names.
            (&[], [true, true]),
        ] {
            let owner = owner(machines);
            assert_eq!(
                [owner.matches_address(here, &found).await, owner.matches_address(elsewhere, &found).await],
                valid,
                "{machines:?}"
            );
            assert_eq!(owner.alt_names().len(), machines.len());
        }
        // A cached name needs no DNS lookup.
        let agent = owner(&["agent.invalid"]);
        assert!(!agent.matches_address(elsewhere, &found).await);
        found.add(elsewhere, "agent.invalid".to_owned());
        assert!(agent.matches_address(elsewhere, &found).await && !agent.matches_address(here, &found).await);
    }
}
