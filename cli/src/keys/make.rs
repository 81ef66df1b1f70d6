//! Makes keys, certificates, accounts and access control lists.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::{Context, ensure};
use libprocess::tls::machines;
use nix::ifaddrs::getifaddrs;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use serde_json::{Value, json};
use time::{Duration, OffsetDateTime};

const AUTHORITY_DAYS: i64 = 10 * 365;
/// Some programs refuse certificates that are valid for longer.
const CERTIFICATE_DAYS: i64 = 825;
/// Clocks of other machines may be behind.
const EARLIER: Duration = Duration::days(1);

/// The principals of people and of agents.
const PEOPLE: &str = "admin";
const AGENTS: &str = "agent";

/// What the account of agents may not do, because each machine has it: the lists, and what their objects are called.
/// It may reserve: an agent with `--resources='cpus(eng):4'` needs that to register.
const NOT_FOR_AGENTS: [(&str, &str); 29] = [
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

/// Makes the keys of a new cluster. `hosts` are names and addresses of its machines, besides those of this one. Returns all
/// of them.
pub(crate) fn init(dir: &Path, hosts: &[String]) -> anyhow::Result<Vec<String>> {
    let shown = dir.display();
    ensure!(
        !dir.join("authority.key").exists(),
        "`{shown}` has keys already; `mesos keys renew {shown}` renews the certificates"
    );
    fs::create_dir_all(dir).with_context(|| format!("could not create `{shown}`"))?;
    // Two clusters have authorities of different names, so an error can tell them apart.
    let mut params = params(&format!("Mesos cluster {}", &secret()[..8]), AUTHORITY_DAYS, &[])?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.extended_key_usages.clear();
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
    write(dir, "authority.crt", &authority.pem())?;
    let accounts = [PEOPLE, AGENTS].map(|name| json!({ "principal": name, "secret": secret() }));
    write(dir, "client.json", &accounts[0].to_string())?;
    write(dir, "daemon.json", &accounts[1].to_string())?;
    write(dir, "accounts.json", &format!("{:#}", json!({ "credentials": accounts })))?;
    write(dir, "acls.json", &format!("{:#}", acls()))?;
    let all = with_those_of_this_machine(hosts)?;
    sign(dir, &authority, &all)?;
    // The last one: it shows that all are there.
    write(dir, "authority.key", &authority.key().serialize_pem())?;
    Ok(all)
}

/// Replaces the certificates, and adds these hosts to those that they name. Daemons notice it by themselves.
pub(crate) fn renew(dir: &Path, hosts: &[String]) -> anyhow::Result<Vec<String>> {
    let read = |file: &str| {
        let path = dir.join(file);
        fs::read_to_string(&path).with_context(|| format!("could not read `{}`", path.display()))
    };
    let key = KeyPair::from_pem(&read("authority.key")?).context("`authority.key` is not a key")?;
    let authority = Issuer::from_ca_cert_pem(&read("authority.crt")?, key)?;
    let mut all = machines(&dir.join("daemon.crt"))?;
    all.extend(hosts.iter().filter(|host| !all.contains(host)).cloned().collect::<Vec<_>>());
    sign(dir, &authority, &all)?;
    Ok(all)
}

/// Signs a certificate for daemons on these hosts, and one for people, who may be anywhere.
fn sign(dir: &Path, authority: &Issuer<'_, KeyPair>, hosts: &[String]) -> anyhow::Result<()> {
    for (file, principal, hosts) in [("daemon", AGENTS, hosts), ("client", PEOPLE, &[])] {
        let key = KeyPair::generate()?;
        let certificate = params(principal, CERTIFICATE_DAYS, hosts)?.signed_by(&key, authority)?;
        write(dir, &format!("{file}.key"), &key.serialize_pem())?;
        write(dir, &format!("{file}.crt"), &certificate.pem())?;
    }
    Ok(())
}

fn params(name: &str, days: i64, hosts: &[String]) -> anyhow::Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts)
        .with_context(|| format!("`{}` are not all names or addresses of machines", hosts.join(", ")))?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = OffsetDateTime::now_utc() - EARLIER;
    params.not_after = OffsetDateTime::now_utc() + Duration::days(days);
    params.use_authority_key_identifier_extension = true;
    // Nodes open and accept connections, those of people's drivers, too.
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

/// These hosts after the names and addresses of this machine.
fn with_those_of_this_machine(hosts: &[String]) -> anyhow::Result<Vec<String>> {
    let name = nix::unistd::gethostname()?.to_string_lossy().into_owned();
    let addresses = getifaddrs()?.filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::from(it.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|it| it.ip().into()))
    });
    // An address that is valid on one link only is no use to others.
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
    let of_agents = json!({ "values": [AGENTS] });
    let none = |objects: &str| json!([{ "principals": of_agents, objects: { "type": "NONE" } }]);
    let mut acls: serde_json::Map<_, _> =
        NOT_FOR_AGENTS.iter().map(|(list, objects)| ((*list).to_owned(), none(objects))).collect();
    // The volumes of all tenants' apps are offered to every framework in their role.
    let (services, of_services) = (frameworks::services::ID, json!({ "values": [frameworks::services::ID] }));
    for (list, objects) in
        [("destroy_volumes", "creator_principals"), ("unreserve_resources", "reserver_principals")]
    {
        let Some(Value::Array(entries)) = acls.get_mut(list) else { continue };
        for principals in [json!({ "values": [PEOPLE, services] }), json!({ "type": "NONE" })] {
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

/// Replaces a file as a whole. Only its owner may read what is not a certificate.
fn write(dir: &Path, file: &str, text: &str) -> anyhow::Result<()> {
    let (path, new) = (dir.join(file), dir.join(format!("{file}.new")));
    let mode = if file.ends_with(".crt") { 0o644 } else { 0o600 };
    let written = (|| {
        let mut options = OpenOptions::new();
        let mut out = options.create(true).write(true).truncate(true).mode(mode).open(&new)?;
        out.write_all(text.as_bytes())?;
        out.sync_all()?;
        fs::rename(&new, &path)
    })();
    written.with_context(|| format!("could not write `{}`", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_are_valid_and_agents_may_not_operate_the_cluster() {
        let acls = auth::Acls::read(&acls().to_string()).unwrap();
        let may = |who| acls.allow(auth::Action::Drain, Some(who), None);
        assert!(may(PEOPLE) && !may(AGENTS));
        assert!(acls.allow(auth::Action::RegisterAgent, Some(AGENTS), None));
    }
}
