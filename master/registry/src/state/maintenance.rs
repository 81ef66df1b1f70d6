//! The maintenance schedule, and the machines that are down.

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;
use std::sync::Arc;

use mesos_api::internal::registry::Machine;
use mesos_api::v1::machine_info::Mode;
use mesos_api::v1::maintenance::Schedule;
use mesos_api::v1::{MachineId, MachineInfo, Unavailability};

use super::operation::{MachineRename, Machines};
use super::{Refused, Registry};

/// Identifies a machine. Keys are equal if both fields are equal; hostnames are case-insensitive.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct MachineKey {
    hostname: Option<String>,
    ip: Option<String>,
}

impl MachineKey {
    /// Normalizes a machine ID for use as a map key.
    pub fn of(id: &MachineId) -> MachineKey {
        // Some clients send an empty string for an unset field.
        let set = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
        MachineKey { hostname: set(&id.hostname).map(|it| it.to_ascii_lowercase()), ip: set(&id.ip) }
    }
}

impl fmt::Display for MachineKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.hostname, &self.ip) {
            (Some(hostname), Some(ip)) => write!(f, "{hostname} ({ip})"),
            (Some(one), None) | (None, Some(one)) => f.write_str(one),
            (None, None) => f.write_str("without a name"),
        }
    }
}

/// Validates a machine ID and returns its key.
fn checked(id: &MachineId) -> Result<MachineKey, Refused> {
    let key = MachineKey::of(id);
    if key.hostname.is_none() && key.ip.is_none() {
        return Err(Refused::invalid("a machine needs a hostname, an IP address or both; one has neither"));
    }
    if let Some(ip) = &key.ip
        && ip.parse::<Ipv4Addr>().is_err()
    {
        return Err(Refused::invalid(format!("`{ip}` is not an IPv4 address")));
    }
    Ok(key)
}

impl Registry {
    /// The machines in the maintenance schedule.
    pub fn machines(&self) -> impl Iterator<Item = (&MachineKey, &MachineInfo)> {
        self.machines.iter().map(|(key, machine)| (key, &machine.info))
    }

    /// A machine in the maintenance schedule.
    pub fn machine(&self, key: &MachineKey) -> Option<&MachineInfo> {
        self.machines.get(key).map(|machine| &machine.info)
    }

    /// Whether any machine is scheduled for maintenance or down.
    pub fn has_machines(&self) -> bool {
        !self.machines.is_empty()
    }

    /// The maintenance schedule, if there is one.
    pub fn schedule(&self) -> Option<&Schedule> {
        self.rest.schedules.first()
    }

    pub(super) fn update_schedule(&mut self, schedule: &Schedule) -> Result<(), Refused> {
        let planned = planned(schedule)?;
        let is_down = |machine: &Machine| machine.info.mode() == Mode::Down;
        if let Some((key, _)) =
            self.machines.iter().find(|(key, machine)| is_down(machine) && !planned.contains_key(key))
        {
            return Err(Refused::invalid(format!(
                "machine {key} is down, so it has to stay in the maintenance schedule; bring it up first"
            )));
        }
        let machine = |(key, (id, unavailability)): (MachineKey, (&MachineId, Unavailability))| {
            let mode = self.machines.get(&key).map_or(Mode::Draining, |machine| machine.info.mode());
            let info =
                MachineInfo { id: id.clone(), mode: Some(mode.into()), unavailability: Some(unavailability) };
            (key, Arc::new(Machine { info }))
        };
        self.machines = planned.into_iter().map(machine).collect();
        let schedules = if schedule.windows.is_empty() { vec![] } else { vec![schedule.clone()] };
        Arc::make_mut(&mut self.rest).schedules = schedules;
        Ok(())
    }

    pub(super) fn start_maintenance(&mut self, machines: &Machines) -> Result<(), Refused> {
        for key in self.check_mode(machines, Mode::Draining)? {
            if let Some(machine) = self.machines.get_mut(&key) {
                Arc::make_mut(machine).info.mode = Some(Mode::Down.into());
            }
        }
        Ok(())
    }

    pub(super) fn stop_maintenance(&mut self, machines: &Machines) -> Result<(), Refused> {
        let keys = self.check_mode(machines, Mode::Down)?;
        self.unschedule(&keys);
        Ok(())
    }

    pub(super) fn rename_machine(&mut self, rename: &MachineRename) -> Result<(), Refused> {
        let (old, new) = (MachineKey::of(&rename.old), checked(&rename.new)?);
        let Some(info) = self.machine(&old).filter(|_| old != new).cloned() else { return Ok(()) };
        if self.machine(&new).is_none() {
            let info = MachineInfo { id: rename.new.clone(), ..info };
            self.machines.insert(new, Arc::new(Machine { info }));
            let schedules = &mut Arc::make_mut(&mut self.rest).schedules;
            for window in schedules.iter_mut().flat_map(|schedule| &mut schedule.windows) {
                if window.machine_ids.iter().any(|id| MachineKey::of(id) == old) {
                    window.machine_ids.push(rename.new.clone());
                }
            }
        }
        if !rename.keep_old {
            self.unschedule(&[old]);
        }
        Ok(())
    }

    /// Removes machines from the schedule. `keys` must be sorted.
    fn unschedule(&mut self, keys: &[MachineKey]) {
        for key in keys {
            self.machines.remove(key);
        }
        let schedules = &mut Arc::make_mut(&mut self.rest).schedules;
        for schedule in schedules.iter_mut() {
            for window in &mut schedule.windows {
                window.machine_ids.retain(|id| keys.binary_search(&MachineKey::of(id)).is_err());
            }
            schedule.windows.retain(|window| !window.machine_ids.is_empty());
        }
        schedules.retain(|schedule| !schedule.windows.is_empty());
    }

    /// Checks that all machines are scheduled and in `mode`, and returns their sorted keys.
    fn check_mode(&self, machines: &Machines, mode: Mode) -> Result<Vec<MachineKey>, Refused> {
        if machines.ids.is_empty() {
            return Err(Refused::invalid("no machine is named; name at least one"));
        }
        let mut keys = machines.ids.iter().map(checked).collect::<Result<Vec<_>, _>>()?;
        keys.sort();
        if let Some(pair) = keys.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(Refused::invalid(format!("machine {} is named twice", pair[0])));
        }
        for key in &keys {
            let Some(machine) = self.machines.get(key) else {
                return Err(Refused::invalid(format!(
                    "machine {key} is not part of the maintenance schedule"
                )));
            };
            let found = machine.info.mode();
            if found != mode {
                return Err(Refused::invalid(format!(
                    "machine {key} is {}, not {}",
                    found.as_str_name(),
                    mode.as_str_name()
                )));
            }
        }
        Ok(keys)
    }
}

/// Validates a schedule, and returns the unavailability of each machine.
fn planned(schedule: &Schedule) -> Result<BTreeMap<MachineKey, (&MachineId, Unavailability)>, Refused> {
    let mut planned = BTreeMap::new();
    for window in &schedule.windows {
        if window.machine_ids.is_empty() {
            return Err(Refused::invalid("a window of the maintenance schedule has no machines"));
        }
        if let Some(duration) = window.unavailability.duration.filter(|it| it.nanoseconds < 0) {
            return Err(Refused::invalid(format!(
                "a window of the maintenance schedule lasts {} ns; that is negative",
                duration.nanoseconds
            )));
        }
        for id in &window.machine_ids {
            let key = checked(id)?;
            if planned.contains_key(&key) {
                return Err(Refused::invalid(format!("machine {key} is in the maintenance schedule twice")));
            }
            planned.insert(key, (id, window.unavailability));
        }
    }
    Ok(planned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RegistryOperation;

    fn schedule(json: &str) -> RegistryOperation {
        RegistryOperation::UpdateSchedule(mesos_api::json::from_slice(json.as_bytes()).unwrap())
    }

    fn machines(names: &[&str]) -> Machines {
        let id = |name: &&str| match name.split_once('@') {
            Some((hostname, ip)) => MachineId { hostname: Some(hostname.into()), ip: Some(ip.into()) },
            None => MachineId { hostname: Some((*name).into()), ip: None },
        };
        Machines { ids: names.iter().map(id).collect() }
    }

    fn down(names: &[&str]) -> RegistryOperation {
        RegistryOperation::StartMaintenance(machines(names))
    }

    fn up(names: &[&str]) -> RegistryOperation {
        RegistryOperation::StopMaintenance(machines(names))
    }

    fn check(steps: Vec<(RegistryOperation, &str)>) {
        let mut registry = Registry::default();
        for (kind, expected) in steps {
            let before = registry.clone();
            let seen = match registry.apply(&kind.clone().into()) {
                Ok(()) => {
                    let machine = |(key, info): (&MachineKey, &MachineInfo)| {
                        let start = info.unavailability.map(|it| it.start.nanoseconds);
                        format!("{key} {} {}", info.mode().as_str_name(), start.unwrap_or(-1))
                    };
                    let windows = registry.schedule().map_or(0, |schedule| schedule.windows.len());
                    let all: Vec<_> = registry.machines().map(machine).collect();
                    format!("{} in {windows}", all.join(", "))
                }
                Err(refused) => {
                    assert_eq!(registry, before, "a refused operation changes nothing");
                    refused.to_string()
                }
            };
            assert_eq!(seen, expected, "{kind:?}");
            assert_eq!(Registry::from_proto(registry.to_proto()), Ok(registry.clone()), "proto round trip");
        }
    }

    const BOTH: &str = r#"{"windows": [
        {"machine_ids": [{"hostname": "A"}], "unavailability": {"start": {"nanoseconds": 1}}},
        {"machine_ids": [{"hostname": "b", "ip": "10.0.0.2"}], "unavailability": {"start": {"nanoseconds": 2}}}]}"#;

    #[test]
    fn machines_are_scheduled_go_down_and_come_up() {
        let moved = BOTH.replace(r#""nanoseconds": 1"#, r#""nanoseconds": 9"#);
        check(vec![
            (schedule(BOTH), "a DRAINING 1, b (10.0.0.2) DRAINING 2 in 2"),
            (up(&["a"]), "machine a is DRAINING, not DOWN"),
            (down(&["a"]), "a DOWN 1, b (10.0.0.2) DRAINING 2 in 2"),
            (down(&["B@10.0.0.2", "a"]), "machine a is DOWN, not DRAINING"),
            (schedule(&moved), "a DOWN 9, b (10.0.0.2) DRAINING 2 in 2"),
            (down(&["B@10.0.0.2"]), "a DOWN 9, b (10.0.0.2) DOWN 2 in 2"),
            (up(&["a"]), "b (10.0.0.2) DOWN 2 in 1"),
            (up(&["a"]), "machine a is not part of the maintenance schedule"),
            (up(&["b@10.0.0.2"]), " in 0"),
            (schedule(BOTH), "a DRAINING 1, b (10.0.0.2) DRAINING 2 in 2"),
            (schedule("{}"), " in 0"),
        ]);
    }

    #[test]
    fn a_machine_that_is_down_stays_in_the_schedule() {
        let one = r#"{"windows": [{"machine_ids": [{"hostname": "a"}], "unavailability": {"start": {"nanoseconds": 1}}}]}"#;
        check(vec![
            (schedule(BOTH), "a DRAINING 1, b (10.0.0.2) DRAINING 2 in 2"),
            (down(&["b@10.0.0.2"]), "a DRAINING 1, b (10.0.0.2) DOWN 2 in 2"),
            (
                schedule(one),
                "machine b (10.0.0.2) is down, so it has to stay in the maintenance schedule; bring it up first",
            ),
            (
                schedule("{}"),
                "machine b (10.0.0.2) is down, so it has to stay in the maintenance schedule; bring it up first",
            ),
        ]);
    }

    #[test]
    fn an_invalid_schedule_is_refused_with_the_reason() {
        let window = |ids: &str, more: &str| {
            schedule(&format!(
                r#"{{"windows": [{{"machine_ids": [{ids}], "unavailability": {{"start": {{"nanoseconds": 1}}{more}}}}}]}}"#
            ))
        };
        let twice = r#"{"hostname": "h"}, {"hostname": "H"}"#;
        let negative = r#", "duration": {"nanoseconds": -1}"#;
        check(vec![
            (window("", ""), "a window of the maintenance schedule has no machines"),
            (window("{}", ""), "a machine needs a hostname, an IP address or both; one has neither"),
            (
                window(r#"{"hostname": ""}"#, ""),
                "a machine needs a hostname, an IP address or both; one has neither",
            ),
            (window(r#"{"ip": "10.0.0"}"#, ""), "`10.0.0` is not an IPv4 address"),
            (window(twice, ""), "machine h is in the maintenance schedule twice"),
            (
                window(r#"{"hostname": "h"}"#, negative),
                "a window of the maintenance schedule lasts -1 ns; that is negative",
            ),
            (down(&[]), "no machine is named; name at least one"),
            (up(&[]), "no machine is named; name at least one"),
            (down(&["h", "H"]), "machine h is named twice"),
            (down(&["h"]), "machine h is not part of the maintenance schedule"),
        ]);
    }
}
