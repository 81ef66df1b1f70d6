//! Generates the CA, certificates, credentials and ACLs.

use std::fs;
use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context, ensure};
use libprocess::tls::subject_alt_names;
use mesos_auth::directory::nodes::is_host;
use nix::ifaddrs::getifaddrs;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use serde_json::{Value, json};
use time::{Duration, OffsetDateTime};

use crate::error::CommandError;
use crate::output_file::write_durably;

const CA_DAYS: i64 = 10 * 365;
/// Some TLS clients reject certificates with a longer validity period.
const CERTIFICATE_DAYS: i64 = 825;
/// Backdates certificates to allow for clock skew.
const BACKDATE: Duration = Duration::days(1);

/// The principal of operators. `AGENT_PRINCIPAL` is the principal of agents.
const ADMIN_PRINCIPAL: &str = "admin";
const AGENT_PRINCIPAL: &str = "agent";

/// ACLs denied to the agent principal, whose secret is on every host, as (ACL name, object field). Reserving
/// stays allowed: an agent with `--resources='cpus(eng):4'` needs it to register.
const DENIED_TO_AGENTS: [(&str, &str); 29] = [
    ("register_frameworks", "roles"),
    ("run_tasks", "users"),
    ("deploy_services", "groups"),
    ("teardown_frameworks", "framework_principals"),
    ("unreserve_resources", "reserver_principals"),
    ("create_volumes", "roles"),
    ("destroy_volumes", "creator_principals"),
    ("resize_volumes", "roles"),
    ("update_quotas", "roles"),
    ("update_weights", "roles"),
    ("update_maintenance_schedules", "machines"),
    ("start_maintenances", "machines"),
    ("stop_maintenances", "machines"),
    ("drain_agents", "agents"),
    ("deactivate_agents", "agents"),
    ("reactivate_agents", "agents"),
    ("mark_agents_gone", "agents"),
    ("launch_nested_containers_as_user", "users"),
    ("launch_nested_container_sessions_as_user", "users"),
    ("launch_standalone_containers", "users"),
    ("kill_nested_containers", "users"),
    ("kill_standalone_containers", "users"),
    ("attach_containers_input", "users"),
    ("attach_containers_output", "users"),
    ("access_sandboxes", "users"),
    ("modify_resource_provider_configs", "resource_providers"),
    ("mark_resource_providers_gone", "resource_providers"),
    ("prune_images", "images"),
    ("set_log_level", "level"),
];

/// The files of a keys directory, other than the CA's key.
const DISTRIBUTED_FILES: [&str; 9] = [
    "accounts.json",
    "acls.json",
    "authority.crt",
    "client.crt",
    "client.json",
    "client.key",
    "daemon.crt",
    "daemon.json",
    "daemon.key",
];

/// Generates the keys directory of a new cluster. `hosts` are hostnames and IP addresses in addition to this
/// host's. Returns the full list.
pub(crate) fn init(dir: &Path, hosts: &[String]) -> anyhow::Result<Vec<String>> {
    let shown = dir.display();
    ensure!(
        !dir.join("authority.key").exists(),
        "`{shown}` already contains keys; `mesos keys renew {shown}` renews the certificates"
    );
    // The copies on the cluster's machines lack the CA's key.
    if let Some(file) = DISTRIBUTED_FILES.iter().find(|file| dir.join(file).symlink_metadata().is_ok()) {
        anyhow::bail!(
            "`{shown}` already contains `{file}`; choose an empty directory for the keys of a new cluster"
        );
    }
    // Validate the hosts before anything is written.
    check_hosts(hosts)?;
    let all = with_local_names(hosts)?;
    params(AGENT_PRINCIPAL, CERTIFICATE_DAYS, &all)?;
    fs::create_dir_all(dir).with_context(|| format!("could not create `{shown}`"))?;
    let ca = new_authority()?;
    write(dir, "authority.crt", ca.pem())?;
    let accounts =
        [ADMIN_PRINCIPAL, AGENT_PRINCIPAL].map(|name| json!({ "principal": name, "secret": secret() }));
    write(dir, "client.json", accounts[0].to_string())?;
    write(dir, "daemon.json", accounts[1].to_string())?;
    write(dir, "accounts.json", format!("{:#}", json!({ "credentials": accounts })))?;
    write(dir, "acls.json", format!("{:#}", acls()))?;
    sign(dir, &ca, &all)?;
    // Written last, so its presence marks the directory as complete.
    write(dir, "authority.key", ca.key().serialize_pem())?;
    Ok(all)
}

fn new_authority() -> anyhow::Result<CertifiedIssuer<'static, KeyPair>> {
    // A unique CA name lets an error message tell two clusters apart.
    let mut params = params(&format!("Mesos cluster {}", &secret()[..8]), CA_DAYS, &[])?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.extended_key_usages.clear();
    Ok(CertifiedIssuer::self_signed(params, KeyPair::generate()?)?)
}

/// Reissues the certificates, adding `hosts` to their subject alternative names. Daemons reload them
/// automatically.
pub(crate) fn renew(dir: &Path, hosts: &[String]) -> anyhow::Result<Vec<String>> {
    check_hosts(hosts)?;
    ensure!(
        !super::NodeKeys::at(dir).has_certificate(),
        "the daemon renews the certificate in `{}` itself",
        dir.display()
    );
    let read = |file: &str| {
        let path = dir.join(file);
        fs::read_to_string(&path).with_context(|| format!("could not read `{}`", path.display()))
    };
    let key = KeyPair::from_pem(&read("authority.key")?).context("`authority.key` is not a key")?;
    let ca = Issuer::from_ca_cert_pem(&read("authority.crt")?, key)?;
    let mut all = subject_alt_names(&dir.join("daemon.crt"))?;
    all.extend(hosts.iter().filter(|host| !all.contains(host)).cloned().collect::<Vec<_>>());
    sign(dir, &ca, &all)?;
    Ok(all)
}

/// Fails unless each host is an IP address or a DNS name (RFC 1123), optionally with a leading wildcard. rcgen accepts any
/// ASCII text.
fn check_hosts(hosts: &[String]) -> Result<(), CommandError> {
    for host in hosts {
        let name = host.strip_prefix("*.").unwrap_or(host.as_str());
        if !is_host(name) {
            return Err(CommandError::Usage(format!(
                "invalid --host `{host}`: expected a hostname or an IP address without a port, such as m1.example.org"
            )));
        }
    }
    Ok(())
}

/// Issues a daemon certificate for these hosts, and a client certificate that is not tied to a host.
fn sign(dir: &Path, ca: &Issuer<'_, KeyPair>, hosts: &[String]) -> anyhow::Result<()> {
    for (file, principal, hosts) in [("daemon", AGENT_PRINCIPAL, hosts), ("client", ADMIN_PRINCIPAL, &[])] {
        let key = KeyPair::generate()?;
        let certificate = params(principal, CERTIFICATE_DAYS, hosts)?.signed_by(&key, ca)?;
        write(dir, &format!("{file}.key"), key.serialize_pem())?;
        write(dir, &format!("{file}.crt"), certificate.pem())?;
    }
    Ok(())
}

fn params(name: &str, days: i64, hosts: &[String]) -> anyhow::Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts)
        .with_context(|| format!("`{}` are not all valid hostnames or IP addresses", hosts.join(", ")))?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = OffsetDateTime::now_utc() - BACKDATE;
    params.not_after = OffsetDateTime::now_utc() + Duration::days(days);
    params.use_authority_key_identifier_extension = true;
    // Every node is both client and server, including the drivers that users run.
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

/// Returns this host's names and addresses, followed by `hosts`.
pub(super) fn with_local_names(hosts: &[String]) -> anyhow::Result<Vec<String>> {
    let name = nix::unistd::gethostname()?.to_string_lossy().into_owned();
    let addresses = getifaddrs()?.filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::from(it.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|it| it.ip().into()))
    });
    // Link-local addresses are useless to other hosts.
    let is_link_local = |ip: &IpAddr| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    let addresses = addresses.filter(|ip| !is_link_local(ip)).map(|ip| ip.to_string());
    let mut all: Vec<String> = Vec::new();
    for host in ["localhost".to_owned(), name].into_iter().chain(addresses).chain(hosts.iter().cloned()) {
        if !all.contains(&host) {
            all.push(host);
        }
    }
    Ok(all)
}

fn acls() -> Value {
    let of_agents = json!({ "values": [AGENT_PRINCIPAL] });
    let none = |objects: &str| json!([{ "principals": of_agents, objects: { "type": "NONE" } }]);
    let mut acls: serde_json::Map<_, _> =
        DENIED_TO_AGENTS.iter().map(|(list, objects)| ((*list).to_owned(), none(objects))).collect();
    // The volumes of every tenant's apps are offered to all frameworks in their role, so restrict who may
    // destroy or unreserve them.
    let (services, of_services) = (mesos_services::ID, json!({ "values": [mesos_services::ID] }));
    for (list, objects) in
        [("destroy_volumes", "creator_principals"), ("unreserve_resources", "reserver_principals")]
    {
        let Some(Value::Array(entries)) = acls.get_mut(list) else { continue };
        for principals in [json!({ "values": [ADMIN_PRINCIPAL, services] }), json!({ "type": "NONE" })] {
            entries.push(json!({ "principals": principals, objects: of_services }));
        }
    }
    acls.insert("permissive".to_owned(), true.into());
    acls.into()
}

#[expect(clippy::disallowed_methods, reason = "a secret must not follow from a seed")]
fn secret() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Replaces a file. Everything except certificates gets mode 0600.
pub(super) fn write(dir: &Path, file: &str, contents: impl AsRef<[u8]>) -> anyhow::Result<()> {
    write_durably(&dir.join(file), if file.ends_with(".crt") { 0o644 } else { 0o600 }, contents)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn init_overwrites_none_of_its_files() {
        let complete = tempfile::tempdir().unwrap();
        init(complete.path(), &[]).unwrap();
        for file in fs::read_dir(complete.path()).unwrap() {
            let (directory, name) = (tempfile::tempdir().unwrap(), file.unwrap().file_name());
            fs::write(directory.path().join(&name), "in use").unwrap();
            assert!(init(directory.path(), &[]).is_err(), "{name:?}");
            assert_eq!(fs::read_to_string(directory.path().join(&name)).unwrap(), "in use");
            assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "{name:?}");
        }
    }

    #[test]
    fn acls_are_valid_and_deny_operator_actions_to_agents() {
        let acls = mesos_auth::Acls::read(&acls().to_string()).unwrap();
        let may = |who| acls.allow(mesos_auth::Action::Drain, Some(who), None);
        assert!(may(ADMIN_PRINCIPAL));
        assert!(!may(AGENT_PRINCIPAL));
        assert!(acls.allow(mesos_auth::Action::RegisterAgent, Some(AGENT_PRINCIPAL), None));
        let acls = Some(std::sync::Arc::new(acls));
        let is_administrator =
            |who| mesos_auth::Permissions::named(acls.clone(), Some(who)).is_administrator();
        assert_eq!([ADMIN_PRINCIPAL, AGENT_PRINCIPAL, "alice"].map(is_administrator), [true, false, false]);
    }

    #[test]
    fn invalid_hosts_are_refused_before_anything_is_written() {
        let directory = tempfile::tempdir().unwrap();
        for host in ["a b/..", "", "m1:5050", "a..b"] {
            assert!(init(directory.path(), &[host.to_owned()]).is_err(), "{host}");
        }
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        check_hosts(&["m1", "*.example.org", "10.0.0.7", "::1"].map(String::from)).unwrap();
    }
}
