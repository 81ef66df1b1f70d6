//! The names of a stack in a container's `/etc/hosts`. See hosts(5).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::net::IpAddr;
use std::os::unix::fs::FileExt;
use std::path::Path;

use mesos_discovery::{Instance, Service, ServiceTable};

const BEGIN: &str = "# Begin of the service names. The agent rewrites this section.\n";
const END: &str = "# End of the service names.\n";
/// The container can write to the file, so a larger file is not read.
const BYTES_MAX: u64 = 4 << 20;

/// Returns the names that one instance knows.
pub(super) fn names<'a>(
    table: &'a ServiceTable,
    service: &'a Service,
    instance: &Instance,
) -> BTreeMap<&'a String, BTreeSet<IpAddr>> {
    let mut names: BTreeMap<&String, BTreeSet<IpAddr>> = BTreeMap::new();
    if let Some(own) = &service.stack {
        // The `db` of the instance's own stack hides that of another stack on a shared network.
        let mut of_stack: BTreeMap<&String, BTreeSet<IpAddr>> = BTreeMap::new();
        for member in table.services.values().filter_map(|it| it.stack.as_ref()) {
            let names = if member.stack == own.stack { &mut of_stack } else { &mut names };
            member
                .names_for(own)
                .for_each(|name| _ = names.entry(name).or_default().insert(member.virtual_ip.into()));
        }
        names.extend(of_stack);
        // A program may bind its own name, or check it before the instance is ready.
        let address = instance.overlay_ip.map(IpAddr::V4).or(instance.agent_ip);
        names.extend(own.names_for(own).map(|name| (name, BTreeSet::from_iter(address))));
    }
    names.extend(service.extra_hosts.iter().map(|(name, ip)| (name, [*ip].into())));
    names
}

/// Returns the address of each published instance of the services that `client` knows as `name`. Swarm calls that `tasks.NAME`.
pub(super) fn instances_named(
    table: &ServiceTable,
    client: &Service,
    name: &str,
) -> Option<BTreeSet<IpAddr>> {
    let own = client.stack.as_ref()?;
    let mut named = Vec::new();
    for service in table.services.values() {
        if let Some(member) = &service.stack
            && member.names_for(own).any(|known| known.eq_ignore_ascii_case(name))
        {
            named.push((member.stack == own.stack, service));
        }
    }
    // As for the name itself, the client's stack hides the others.
    let is_of_own_stack = named.iter().map(|(is_own, _)| *is_own).max()?;
    named.retain(|(is_own, _)| *is_own == is_of_own_stack);
    let instances = named.into_iter().flat_map(|(_, service)| service.published_instances());
    Some(instances.filter_map(|instance| instance.overlay_ip.map(IpAddr::V4).or(instance.agent_ip)).collect())
}

/// Returns the lines for one instance.
pub(super) fn entries(table: &ServiceTable, service: &Service, instance: &Instance) -> String {
    names(table, service, instance)
        .iter()
        .flat_map(|(name, ips)| ips.iter().map(move |ip| format!("{ip} {name}\n")))
        .collect()
}

/// Replaces the agent's section, and keeps what the container has added. The section comes first, because the first
/// match wins.
fn with_entries(file: &str, entries: &str) -> String {
    let around = file.split_once(BEGIN).and_then(|(before, rest)| Some((before, rest.split_once(END)?.1)));
    let (before, after) = around.unwrap_or(("", file));
    format!("{before}{BEGIN}{entries}{END}{after}")
}

/// Updates the file in place, because a bind mount does not follow a rename. The file is never empty in between.
pub(super) fn write(path: &Path, entries: &str) -> io::Result<()> {
    let (file, mut old) = (File::options().read(true).write(true).open(path)?, String::new());
    if (&file).take(BYTES_MAX).read_to_string(&mut old)? as u64 == BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let new = with_entries(&old, entries);
    if new != old {
        let padding = "\n".repeat(old.len().saturating_sub(new.len()));
        file.write_all_at(format!("{new}{padding}").as_bytes(), 0)?;
        file.set_len(new.len() as u64)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::plan::tests::table;
    use super::*;

    #[test]
    fn an_instance_knows_its_own_address_and_the_virtual_ips_of_its_stack() {
        let table = table();
        let mut web = table.services["/shop/web"].clone();
        assert_eq!(entries(&table, &web, &web.instances["a"]), "198.19.0.20 db\n198.19.0.11 web\n");
        web.extra_hosts.insert("db".to_owned(), [10, 1, 1, 1].into());
        assert_eq!(entries(&table, &web, &web.instances["b"]), "10.1.1.1 db\n198.19.0.12 web\n");
    }

    #[test]
    fn a_shared_network_adds_names_but_hides_none_of_the_stack() {
        let mut table = table();
        for (id, alias) in [("/shop/web", "front"), ("/blog/db", "posts")] {
            let member = table.services.get_mut(id).unwrap().stack.as_mut().unwrap();
            member.networks.insert("/edge".to_owned(), [alias.to_owned()].into());
        }
        let of = |id: &str| entries(&table, &table.services[id], &table.services[id].instances["a"]);
        assert_eq!(
            of("/shop/web"),
            "198.19.0.20 db\n198.19.0.11 front\n198.19.0.30 posts\n198.19.0.11 web\n"
        );
        assert_eq!(of("/shop/db"), "198.19.0.21 db\n198.19.0.10 web\n");
    }

    #[test]
    fn lines_that_the_container_added_are_kept() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = || fs::read_to_string(&file).unwrap();
        fs::write(&file, "127.0.0.1 localhost\n").unwrap();
        write(file.path(), "198.19.0.2 a\n198.19.0.3 b\n").unwrap();
        fs::write(&file, read() + "10.0.0.1 own\n").unwrap();
        write(file.path(), "198.19.0.3 b\n").unwrap();
        assert_eq!(read(), format!("{BEGIN}198.19.0.3 b\n{END}127.0.0.1 localhost\n10.0.0.1 own\n"));
    }
}
