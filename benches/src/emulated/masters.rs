//! A group of masters, each in its own OS process.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Instant;

use mesos_detector::Masters;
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

    /// Starts `n_masters` masters with `flags` and waits for a leader.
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

    /// Starts any master that is not running. Waits until there is a leader and the standbys have caught up
    /// with its log.
    pub fn heal(&mut self) -> io::Result<()> {
        for address in &self.addresses {
            if self.running.iter().all(|master| master.address != *address) {
                let work_dir = format!("--work_dir={}/{}", self.work.display(), address.port());
                let flags: Vec<&str> = self.flags.iter().chain([&work_dir]).map(String::as_str).collect();
                self.running.push(Daemon::group_master(&flags, address.port())?);
            }
        }
        self.find_leader()?;
        let members = || {
            let mut groups = self.responses("/masters").filter_map(|it| it["masters"].as_array().cloned());
            // Only the leader knows every member's match index.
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

    /// Returns each master's response to `GET path`, starting with the last known leader. On a busy machine
    /// leadership can change at any time.
    fn responses<'a>(&'a self, path: &'a str) -> impl Iterator<Item = Value> + 'a {
        let others = self.running.iter().map(|it| it.address).filter(|it| *it != self.leader);
        std::iter::once(self.leader).chain(others).filter_map(move |master| get_json(master, path).ok())
    }

    /// Waits until a master serves requests, and records it as [`Group::leader`].
    pub fn find_leader(&mut self) -> io::Result<()> {
        eventually("a master leads", || {
            let leader = self.running.iter().find(|it| get_json(it.address, "/weights").is_ok());
            leader.map(|leader| self.leader = leader.address).is_some()
        })
    }

    /// Returns the last known leader.
    pub fn leader(&self) -> &Daemon {
        self.running.iter().find(|it| it.address == self.leader).unwrap_or(&self.running[0])
    }

    /// Returns the running masters.
    pub fn running(&self) -> &[Daemon] {
        &self.running
    }

    /// Returns the master list for agents and drivers.
    pub fn list(&self) -> Masters {
        Masters::Listed(self.addresses.iter().map(|address| (*address).into()).collect())
    }

    /// Returns the value of one of the leader's metrics.
    pub fn metric(&self, name: &str) -> Option<f64> {
        self.responses("/metrics/snapshot").find(|it| it["master/elected"] == 1.0)?[name].as_f64()
    }

    /// Returns how many rows of one of the leader's views, such as `agents`, match `filter`.
    pub fn count(&self, list: &str, filter: &str) -> Option<usize> {
        let window = self.responses(&format!("/views/{list}?rows=1&filter={filter}")).next()?;
        window["matching"].as_u64().map(|n| n as usize)
    }

    /// Kills the leader and returns the time just before the kill.
    pub fn kill_leader(&mut self) -> Instant {
        let start = Instant::now();
        self.running.extract_if(.., |it| it.address == self.leader).for_each(Daemon::kill);
        start
    }

    /// Transfers leadership to the next master and returns the time at which the transfer started.
    pub fn transfer(&mut self) -> io::Result<Instant> {
        let position = self.addresses.iter().position(|it| *it == self.leader).unwrap_or_default();
        let (to, start) = (self.addresses[(position + 1) % self.addresses.len()], Instant::now());
        request(self.leader, "POST", &format!("/masters/transfer?master={to}"), &Value::Null)?;
        self.leader = to;
        eventually("the next master leads", || get_json(to, "/weights").is_ok())?;
        Ok(start)
    }

    /// Kills all masters.
    pub fn stop(self) {
        self.running.into_iter().for_each(Daemon::kill);
    }
}
