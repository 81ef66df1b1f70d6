//! Masters, each a process of its own.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Instant;

use detector::Masters;
use serde_json::Value;

use crate::daemons::{Daemon, eventually, free_port, scratch};
use crate::http::{get_json, request};

/// A group of masters with a registry on disk.
pub struct Group {
    addresses: Vec<SocketAddr>,
    flags: Vec<String>,
    work: PathBuf,
    running: Vec<Daemon>,
    leader: SocketAddr,
}

impl Group {
    /// Starts three masters with these flags, and waits for a leader.
    pub fn start(flags: &[&str]) -> io::Result<Group> {
        Group::of(3, flags)
    }

    /// The same with another number of masters.
    pub fn of(n_masters: usize, flags: &[&str]) -> io::Result<Group> {
        let address = |_| Ok(SocketAddr::from(([127, 0, 0, 1], free_port()?)));
        let addresses: Vec<_> = (0..n_masters).map(address).collect::<io::Result<_>>()?;
        let mut flags: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let list: Vec<_> = addresses.iter().map(SocketAddr::to_string).collect();
        flags.push(format!("--masters={}", list.join(",")));
        let mut group =
            Group { leader: addresses[0], addresses, flags, work: scratch()?, running: Vec::new() };
        group.heal()?;
        Ok(group)
    }

    /// Starts the masters that do not run. Waits until one leads, and the others have nearly its whole log.
    pub fn heal(&mut self) -> io::Result<()> {
        for address in &self.addresses {
            if self.running.iter().all(|master| master.address != *address) {
                let work_dir = format!("--work_dir={}/{}", self.work.display(), address.port());
                let flags: Vec<&str> = self.flags.iter().chain([&work_dir]).map(String::as_str).collect();
                self.running.push(Daemon::one_of_several(&flags, address.port())?);
            }
        }
        self.find_leader()?;
        let members = || {
            let mut groups = self.answers("/masters").filter_map(|it| it["masters"].as_array().cloned());
            // Only the leader knows how far all are.
            groups.find(|members| members.iter().all(|it| it["matched"].is_u64())).unwrap_or_default()
        };
        let last = members().iter().filter_map(|it| it["matched"].as_u64()).max();
        let has_caught_up = |it: &&Value| {
            let runs = it["leader"] == true || it["heard_ms_ago"].as_u64().is_some_and(|ms| ms < 500);
            runs && it["matched"].as_u64() >= last
        };
        let n_caught_up = || members().iter().filter(has_caught_up).count();
        eventually("the standbys have caught up", || n_caught_up() == self.addresses.len())?;
        self.find_leader()
    }

    /// What the masters answer, the last known leader first. On a busy machine the lead may change at any time.
    fn answers<'a>(&'a self, path: &'a str) -> impl Iterator<Item = Value> + 'a {
        let others = self.running.iter().map(|it| it.address).filter(|it| *it != self.leader);
        std::iter::once(self.leader).chain(others).filter_map(move |master| get_json(master, path).ok())
    }

    /// Waits until a master serves. It is [`Group::leader`] from then on.
    pub fn find_leader(&mut self) -> io::Result<()> {
        eventually("a master leads", || {
            let leader = self.running.iter().find(|it| get_json(it.address, "/weights").is_ok());
            leader.map(|leader| self.leader = leader.address).is_some()
        })
    }

    /// The master that was last found to lead.
    pub fn leader(&self) -> &Daemon {
        self.running.iter().find(|it| it.address == self.leader).unwrap_or(&self.running[0])
    }

    /// The masters that run.
    pub fn running(&self) -> &[Daemon] {
        &self.running
    }

    /// For agents and drivers.
    pub fn list(&self) -> Masters {
        Masters::Listed(self.addresses.iter().map(|address| (*address).into()).collect())
    }

    /// A metric of the leader.
    pub fn metric(&self, name: &str) -> Option<f64> {
        self.answers("/metrics/snapshot").find(|it| it["master/elected"] == 1.0)?[name].as_f64()
    }

    /// The number of entries in a list of the leader, such as `agents`, that match a filter.
    pub fn count(&self, list: &str, filter: &str) -> Option<usize> {
        let window = self.answers(&format!("/views/{list}?rows=1&filter={filter}")).next()?;
        window["matching"].as_u64().map(|n| n as usize)
    }

    /// Kills the leader, and returns when that began.
    pub fn kill_leader(&mut self) -> Instant {
        let start = Instant::now();
        self.running.extract_if(.., |it| it.address == self.leader).for_each(Daemon::kill);
        start
    }

    /// Makes the leader hand over to the next master, and returns when that began.
    pub fn transfer(&mut self) -> io::Result<Instant> {
        let position = self.addresses.iter().position(|it| *it == self.leader).unwrap_or_default();
        let (to, start) = (self.addresses[(position + 1) % self.addresses.len()], Instant::now());
        request(self.leader, "POST", &format!("/masters/transfer?master={to}"), &Value::Null)?;
        self.leader = to;
        eventually("the next master leads", || get_json(to, "/weights").is_ok())?;
        Ok(start)
    }

    /// Kills all masters.
    pub fn end(self) {
        self.running.into_iter().for_each(Daemon::kill);
    }
}
