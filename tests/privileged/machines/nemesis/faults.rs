//! The faults. Each one is repaired before the next one starts. Unless a fault is brief, `mesos status` must report it,
//! and must exit with 0 after the repair.

use std::time::{Duration, Instant};

use anyhow::ensure;
use mesos_testkit::{Cluster, Daemon, Machine, Role};
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};
use serde_json::Value;

use super::client::{MASTERS, apply, cli, cli_succeeds, items, wait_for, wait_until_quiet};
use super::machines::{WORKER, check_daemons, erase_master, power_off, power_on, set_clock, wait_for_agents};
use super::workload::{Definition, FIRST_MARKER, Workload, service_processes};
use super::{SeededRng, log};

/// Longer than the agent timeout, and than the queue waits for the lease of a job.
const LONG_FAULT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    KillLeader,
    KillTwoMasters,
    KillAgent,
    KillService,
    PauseLeader,
    PauseAgent,
    DisconnectLeader,
    DisconnectAny,
    PowerOffLeader,
    PowerOffAll,
    /// The worker boots with another address, hostname, memory size, number of CPUs and rack.
    RebootChanged,
    /// The clock of the leader's machine or of the worker is off by an hour or a year.
    WrongClock,
    /// A daemon's disk runs out of bytes or of inodes.
    FullDisk,
    /// A task takes all memory of its machine.
    FullMemory,
    /// A file of a stopped master's registry is truncated, or has a wrong byte.
    DamagedRegistry,
    /// The same happens to the task log of a stopped agent.
    DamagedTaskLog,
    /// The same happens to the cluster key of a running master.
    DamagedKey,
    /// All masters lose their disks, and are restored from a backup that lacks the newest app.
    Restore,
}

impl Fault {
    pub(super) const ALL: [Fault; 18] = [
        Fault::KillLeader,
        Fault::KillTwoMasters,
        Fault::KillAgent,
        Fault::KillService,
        Fault::PauseLeader,
        Fault::PauseAgent,
        Fault::DisconnectLeader,
        Fault::DisconnectAny,
        Fault::PowerOffLeader,
        Fault::PowerOffAll,
        Fault::RebootChanged,
        Fault::WrongClock,
        Fault::FullDisk,
        Fault::FullMemory,
        Fault::DamagedRegistry,
        Fault::DamagedTaskLog,
        Fault::DamagedKey,
        Fault::Restore,
    ];

    pub(super) fn named(name: &str) -> Fault {
        let fault = Fault::ALL.into_iter().find(|fault| format!("{fault:?}") == name);
        fault.unwrap_or_else(|| panic!("`{name}` is not one of {:?}", Fault::ALL))
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Length {
    /// Up to 3 s. The next fault may hit the cluster while it recovers.
    Brief,
    UntilReported,
    /// At least [`LONG_FAULT`].
    Long,
}

impl Length {
    pub(super) const ALL: [Length; 3] = [Length::Brief, Length::UntilReported, Length::Long];
}

/// What `mesos status` has to report.
#[derive(Debug)]
pub(super) enum Report {
    /// A problem whose text has all these words.
    Problem(Vec<String>),
    NoLeader,
}

impl Report {
    pub(super) fn problem(words: &[&str]) -> Report {
        Report::Problem(words.iter().map(|word| word.to_string()).collect())
    }

    /// Panics if one of `healthy_masters` is reported as dead.
    pub(super) fn check(&self, healthy_masters: &[&str]) -> anyhow::Result<()> {
        let output = cli(&["status", "--output=json"]);
        for master in healthy_masters {
            assert!(!output.stdout.contains(&format!("Master {master} is not responding")), "{output:?}");
        }
        let is_reported = match (self, output.code) {
            (Report::NoLeader, Some(5)) => true,
            (Report::Problem(words), Some(8)) => {
                items(&serde_json::from_str::<Value>(&output.stdout)?["problems"]["rows"]).any(|row| {
                    let text = format!("{} {}", row["what"], row["detail"]).to_lowercase();
                    words.iter().all(|word| text.contains(word))
                })
            }
            _ => false,
        };
        ensure!(is_reported, "{self:?} is not in {output:?}");
        Ok(())
    }
}

pub(super) struct Nemesis<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) workload: &'a Workload,
    pub(super) rng: SeededRng,
    pub(super) report_within: Duration,
    /// The masters that no fault has hit since the cluster was last quiet.
    pub(super) healthy_masters: Vec<&'static str>,
}

impl Nemesis<'_> {
    /// Injects a fault, and repairs it.
    pub(super) fn inject(&mut self, fault: Fault, length: Length) {
        let (leader, any) = (self.cluster.leader(), self.rng.random_range(0..=WORKER));
        let n = match fault {
            Fault::KillAgent | Fault::PauseAgent | Fault::DisconnectAny | Fault::FullDisk => any,
            Fault::FullMemory | Fault::DamagedTaskLog => any,
            Fault::DamagedRegistry | Fault::DamagedKey => any % WORKER,
            Fault::RebootChanged => WORKER,
            Fault::WrongClock if any == WORKER => WORKER,
            _ => leader,
        };
        let host = self.machine(n).hostname.clone();
        log(format!("{fault:?}, {length:?}, on {host}"));
        let hits_several = matches!(fault, Fault::KillTwoMasters | Fault::PowerOffAll | Fault::Restore);
        self.healthy_masters.retain(|it| !hits_several && MASTERS.get(n) != Some(it));
        let (role, daemon_is_missing) = match fault {
            Fault::KillLeader | Fault::PauseLeader => {
                (Role::Master, Report::problem(&["master", MASTERS[n]]))
            }
            _ => (Role::Agent, Report::problem(&["agent", &host])),
        };
        match fault {
            Fault::KillLeader | Fault::KillAgent => {
                self.daemon(n, role).kill();
                self.hold(length, &daemon_is_missing);
                match role {
                    Role::Master => self.cluster.start_master(n),
                    Role::Agent => self.cluster.start_agent(n),
                }
            }
            Fault::KillTwoMasters => {
                let pair = [any % 3, (any + 1) % 3];
                pair.iter().for_each(|n| self.cluster.masters[*n].kill());
                self.hold(length, &Report::NoLeader);
                pair.iter().for_each(|n| self.cluster.start_master(*n));
            }
            Fault::KillService => {
                if let Some(pid) = service_processes(self.cluster).into_keys().choose(&mut self.rng) {
                    // Fails if the process has just exited.
                    let _ = nix::sys::signal::kill(
                        nix::unistd::Pid::from_raw(pid as i32),
                        nix::sys::signal::SIGKILL,
                    );
                }
            }
            Fault::PauseLeader | Fault::PauseAgent => {
                self.daemon(n, role).signal("-STOP");
                self.hold(length, &daemon_is_missing);
                self.daemon(n, role).signal("-CONT");
            }
            Fault::DisconnectLeader | Fault::DisconnectAny => {
                self.machine(n).set_connected(false);
                self.hold(length, &daemon_is_missing);
                self.machine(n).set_connected(true);
            }
            Fault::PowerOffLeader => {
                power_off(self.cluster, n);
                self.hold(length, &daemon_is_missing);
                self.machine(n).mem_mb -= 4;
                power_on(self.cluster, n);
            }
            Fault::PowerOffAll => self.power_off_all(length),
            Fault::RebootChanged => {
                power_off(self.cluster, n);
                self.hold(length, &daemon_is_missing);
                self.change_hardware(n);
                power_on(self.cluster, n);
            }
            Fault::WrongClock => {
                let hours = *[-365 * 24, -1, 1, 365 * 24].choose(&mut self.rng).expect("an offset");
                log(format!("  by {hours} h"));
                set_clock(self.machine(n), hours * 3600);
                self.hold(length, &Report::problem(&["clock", &host]));
                set_clock(self.machine(n), 0);
            }
            Fault::FullDisk => self.fill_disk(n, length),
            Fault::FullMemory => self.fill_memory(n),
            Fault::DamagedRegistry => self.damage_registry(n),
            Fault::DamagedTaskLog => self.damage_task_log(n),
            Fault::DamagedKey => self.damage_key(n, length),
            Fault::Restore => self.restore(),
        }
        if length != Length::Brief {
            let repaired = Instant::now();
            wait_for_agents(self.cluster);
            wait_until_quiet();
            self.healthy_masters = MASTERS.into();
            log(format!("  quiet after {:.1} s", repaired.elapsed().as_secs_f64()));
        }
        check_daemons(self.cluster);
    }

    fn machine(&mut self, n: usize) -> &mut Machine {
        &mut self.cluster.machines[n]
    }

    fn daemon(&mut self, n: usize, role: Role) -> &mut Daemon {
        match role {
            Role::Master => &mut self.cluster.masters[n],
            Role::Agent => &mut self.cluster.agents[n],
        }
    }

    pub(super) fn hold(&mut self, length: Length, report: &Report) {
        let healthy_masters = self.healthy_masters.clone();
        self.hold_until(length, || report.check(&healthy_masters));
    }

    /// Returns when the fault is to be repaired.
    pub(super) fn hold_until(&mut self, length: Length, is_reported: impl FnMut() -> anyhow::Result<()>) {
        if length == Length::Brief {
            return std::thread::sleep(Duration::from_millis(self.rng.random_range(200..3000)));
        }
        let start = Instant::now();
        wait_for("`mesos status` reports the fault", is_reported);
        let elapsed = start.elapsed();
        log(format!("  reported after {:.1} s", elapsed.as_secs_f64()));
        assert!(elapsed < self.report_within, "`mesos status` reported the fault only after {elapsed:?}");
        if length == Length::Long {
            std::thread::sleep(LONG_FAULT.saturating_sub(elapsed));
        }
    }

    fn power_off_all(&mut self, length: Length) {
        (0..=WORKER).for_each(|n| power_off(self.cluster, n));
        self.hold(length, &Report::NoLeader);
        let mut order = Vec::from_iter(0..=WORKER);
        order.shuffle(&mut self.rng);
        for n in order {
            power_on(self.cluster, n);
            std::thread::sleep(Duration::from_millis(self.rng.random_range(0..1500)));
        }
    }

    fn change_hardware(&mut self, n: usize) {
        let (machine, last_byte) = (&mut self.cluster.machines[n], self.rng.random_range(20..250));
        machine.ip = [10, 0, 0, last_byte].into();
        machine.hostname = format!("worker-{last_byte}");
        machine.mem_mb = self.rng.random_range(3000..5000);
        // The operator's settings override the generated settings.
        machine.env.extend([
            ("MESOS_IP".to_owned(), machine.ip.to_string()),
            ("MESOS_RESOURCES".to_owned(), format!("cpus:{}", self.rng.random_range(2..8))),
            ("MESOS_ATTRIBUTES".to_owned(), format!("master:false;rack:r{last_byte}")),
        ]);
    }

    fn restore(&mut self) {
        // A restore loses the writes since the backup, so make only the one that is meant to be lost.
        let _paused = self.workload.pause_for_restore();
        let name = format!("{}.backup", self.rng.random::<u32>());
        let backup = self.machine(0).dir.join(name).display().to_string();
        cli_succeeds(&["admin", "masters", "backup", &backup]);
        apply(
            "PUT",
            "/services/v2/apps/newest?force=true",
            &Definition { marker: FIRST_MARKER, instances: 1 }.to_json(),
        );
        let pid = wait_for("the newest app runs", || {
            let found =
                service_processes(self.cluster).into_iter().find(|(_, marker)| *marker == FIRST_MARKER);
            found.map(|(pid, _)| pid).ok_or_else(|| anyhow::anyhow!("no process"))
        });

        self.cluster.masters.iter_mut().for_each(Daemon::kill);
        for machine in &self.cluster.machines[..WORKER] {
            erase_master(machine);
        }
        let work_dir = format!("--work_dir={}", self.machine(0).dir.join("master").display());
        cli_succeeds(&["admin", "masters", "restore", MASTERS[0], &format!("--from={backup}"), &work_dir]);
        (0..WORKER).for_each(|n| self.cluster.start_master(n));
        self.hold(Length::UntilReported, &Report::problem(&["restore"]));
        for master in &MASTERS[1..] {
            cli_succeeds(&["admin", "masters", "add", master]);
        }
        wait_for_agents(self.cluster);
        wait_for("the difference names the newest app", || {
            let output = cli(&["admin", "masters", "diff"]);
            ensure!(output.stdout.contains("newest"), "{output:?}");
            Ok(())
        });
        assert!(
            service_processes(self.cluster).contains_key(&pid),
            "an app was killed before the operator agreed"
        );
        cli_succeeds(&["admin", "masters", "accept", "--yes"]);
        wait_for("the newest app is killed", || {
            ensure!(!service_processes(self.cluster).contains_key(&pid), "it runs");
            Ok(())
        });
    }
}
