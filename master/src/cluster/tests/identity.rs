//! Agents that return with another hostname, address, size or ID, and copies of agents.

use mesos_api::v1::maintenance::{Schedule, Window};
use mesos_api::v1::resource::{ReservationInfo, reservation_info};
use mesos_api::v1::{AgentId, MachineId};

use super::*;
use crate::cluster::records::agent::Agent;

fn s0() -> AgentId {
    id("S0").into()
}

fn new_address() -> Upid {
    Upid::new("slave(1)", ([10, 0, 0, 2], 1).into())
}

fn machine(hostname: &str, ip: &str) -> MachineId {
    MachineId { hostname: Some(hostname.into()), ip: Some(ip.into()) }
}

fn last_registration() -> Option<LastRegistration> {
    Some(LastRegistration { agent_id: s0(), machine: machine("host", "10.0.0.1"), is_copy: None })
}

fn registration_with_volume(
    hostname: &str,
    last_registration: Option<LastRegistration>,
) -> RegisterSlaveMessage {
    let resources = mesos_api::resources::Resources::parse("disk(db):10", "*").unwrap().to_messages();
    let mut volume = resources[0].clone();
    let disk = volume.disk.get_or_insert_default();
    disk.persistence.get_or_insert_default().id = "data".into();
    let mount = disk.volume.get_or_insert_default();
    (mount.container_path, mount.mode) = ("data".into(), mesos_api::v1::volume::Mode::Rw as i32);
    RegisterSlaveMessage {
        slave: AgentInfo { hostname: hostname.into(), resources, ..AgentInfo::default() },
        checkpointed_resources: vec![volume],
        version: Some("1.11.0".to_owned()),
        last_registration,
        ..Default::default()
    }
}

impl ClusterFixture {
    fn with_s0() -> ClusterFixture {
        let mut world = ClusterFixture::new();
        world.agent(1, "cpus:4;mem:1024");
        world
    }

    fn s0(&self) -> &Agent {
        self.cluster.agents.get(&s0()).unwrap()
    }

    fn schedule_s0(&mut self) {
        let window =
            Window { machine_ids: vec![machine("host", "10.0.0.1")], unavailability: unavailability(7) };
        let schedule = Schedule { windows: vec![window] };
        self.cluster.change_policy(RegistryOperation::UpdateSchedule(schedule)).unwrap();
        self.settle();
    }

    fn reregister_renamed(&mut self, from: &Upid) {
        let mut message = reregistration("S0", vec![]);
        (message.slave.hostname, message.last_registration) = ("renamed".into(), last_registration());
        self.cluster.reregister_agent(from, message);
        self.settle();
    }

    fn register_renamed(&mut self) {
        let slave = AgentInfo { hostname: "renamed".into(), ..AgentInfo::default() };
        let (version, last_registration) = (Some("1.11.0".to_owned()), last_registration());
        let message = RegisterSlaveMessage { slave, version, last_registration, ..Default::default() };
        self.cluster.register_agent(&new_address(), message);
        self.settle();
    }

    fn scheduled_machines(&self) -> &[MachineId] {
        &self.registry.schedule().unwrap().windows[0].machine_ids
    }
}

const OUTAGES: [fn(&mut ClusterFixture); 4] = [
    |world| world.cluster.agent_exited(&pid(1)),
    |world| world.cluster.set_responsive(&pid(1), false),
    |world| assert!(world.cluster.mark_unreachable(&s0(), "health check timed out")),
    |world| *world = world.failover(),
];

#[test]
fn deactivation_and_maintenance_follow_an_agent_to_its_new_name() {
    for outage in OUTAGES {
        let mut world = ClusterFixture::with_s0();
        world.cluster.deactivate_agent(&s0()).unwrap();
        world.schedule_s0();
        outage(&mut world);
        world.settle();
        world.reregister_renamed(&new_address());
        let agent = world.s0();
        assert_eq!((&agent.pid, agent.connected, agent.active), (&new_address(), true, false));
        assert_eq!(agent.unavailability, Some(unavailability(7)));
        assert_eq!(world.scheduled_machines(), [machine("renamed", "10.0.0.2")]);
    }
}

#[test]
fn a_machine_stays_scheduled_for_its_other_agents() {
    let mut world = ClusterFixture::with_s0();
    world.agent(2, "cpus:1").schedule_s0();
    world.cluster.agent_exited(&pid(1));
    world.reregister_renamed(&new_address());
    assert_eq!(world.scheduled_machines(), [machine("host", "10.0.0.1"), machine("renamed", "10.0.0.2")]);
}

#[test]
fn a_machine_that_is_down_stays_down_under_a_new_name() {
    let mut world = ClusterFixture::with_s0();
    world.schedule_s0();
    let machines = Machines { ids: vec![machine("host", "10.0.0.1")] };
    world.cluster.change_policy(RegistryOperation::StartMaintenance(machines.clone())).unwrap();
    world.settle();
    world.reregister_renamed(&new_address());
    world.register_renamed();
    assert_eq!(world.registry.admitted().len(), 0);
    world.cluster.change_policy(RegistryOperation::StopMaintenance(machines)).unwrap();
    world.settle();
    world.register_renamed();
    assert_eq!(world.registry.admitted().len(), 1);
}

#[test]
fn a_new_agent_replaces_its_predecessor_unless_the_predecessor_responds() {
    for has_exited in [true, false] {
        let mut world = ClusterFixture::with_s0();
        if has_exited {
            world.cluster.agent_exited(&pid(1));
        }
        world.register_renamed();
        assert_eq!(world.cluster.agents.get(&s0()).is_none(), has_exited);
    }
}

#[test]
fn a_copy_with_volumes_is_refused_even_without_the_agent_id() {
    let mut world = ClusterFixture::with_s0();
    world.cluster.register_agent(&new_address(), registration_with_volume("copy", last_registration()));
    world.settle();
    assert_eq!((world.registry.admitted().len(), world.cluster.agents.duplicates().len()), (1, 1));
}

#[test]
fn agents_that_swap_addresses_keep_their_state() {
    let mut world = ClusterFixture::with_s0();
    world.agent(2, "cpus:4;mem:1024");
    let s1 = AgentId::from(id("S1"));
    world.cluster.deactivate_agent(&s1).unwrap();
    world.settle();
    world.cluster.agent_exited(&pid(1));
    world.cluster.agent_exited(&pid(2));
    world.reregister_renamed(&pid(2));
    world.come_back(1, reregistration("S1", vec![]));
    assert_eq!(world.cluster.agents.at(&pid(1)), Some(&s1));
    assert_eq!(world.cluster.agents.at(&pid(2)), Some(&s0()));
    assert!(world.cluster.agents.admin_state(&s1).deactivated);
}

#[test]
fn a_copy_of_an_agent_is_refused_even_while_the_agent_restarts() {
    let mut world = ClusterFixture::with_s0();
    world.reregister_renamed(&new_address());
    world.cluster.now = Time::from_secs_f64(200.0);
    world.reregister_renamed(&new_address());
    world.cluster.agent_exited(&pid(1));
    world.reregister_renamed(&new_address());
    assert_eq!((&world.s0().pid, world.cluster.agents.duplicates().len()), (&pid(1), 1));
    world.cluster.agent_exited(&new_address());
    assert!(world.cluster.agents.duplicates().is_empty());
}

#[test]
fn a_reservation_gets_what_is_left_until_its_agent_grows_again() {
    let reserved = |text: &str| {
        let mut reserved = resources(text);
        reserved[0].reservations.push(ReservationInfo {
            r#type: Some(reservation_info::Type::Dynamic.into()),
            role: Some("db".into()),
            ..ReservationInfo::default()
        });
        Resources::from_checked(&reserved)
    };
    let mut world = ClusterFixture::with_s0();
    for (size, shortfall) in [("mem:1020", reserved("mem:4")), ("mem:1024", Resources::new())] {
        world = world.failover();
        let mut message = reregistration("S0", vec![]);
        message.slave.resources = resources(size);
        message.checkpointed_resources = reserved("mem:1024").to_messages();
        world.come_back(1, message);
        assert_eq!((&world.s0().total, &world.s0().shortfall), (&reserved(size), &shortfall));
    }
}

#[test]
fn a_known_copy_is_refused_while_the_original_is_down() {
    for outage in OUTAGES {
        let mut world = ClusterFixture::with_s0();
        outage(&mut world);
        world.settle();
        let last_registration =
            last_registration().map(|last| LastRegistration { is_copy: Some(true), ..last });
        let message = ReregisterSlaveMessage { last_registration, ..reregistration("S0", vec![]) };
        world.cluster.reregister_agent(&new_address(), message);
        world.settle();
        assert_eq!(
            (world.cluster.agents.at(&new_address()), world.cluster.agents.duplicates().len()),
            (None, 1)
        );
        world.come_back(1, reregistration("S0", vec![]));
        assert_eq!((&world.s0().pid, world.s0().connected), (&pid(1), true));
    }
}

#[test]
fn a_removed_agent_can_be_marked_gone_until_its_volumes_return() {
    for has_returned in [false, true] {
        let mut world = ClusterFixture::new();
        world.cluster.register_agent(&pid(1), registration_with_volume("host", None));
        world.settle();
        world.cluster.unregister_agent(&pid(1), &s0());
        world.settle();
        if has_returned {
            world
                .cluster
                .register_agent(&new_address(), registration_with_volume("renamed", last_registration()));
            world.settle();
        }
        world = world.failover();
        assert_eq!(world.cluster.mark_gone(&s0()).is_err(), has_returned);
        world.settle();
        assert_eq!(world.registry.gone().count(), usize::from(!has_returned));
        assert_eq!(world.registry.removed().count(), 0);
    }
}

#[test]
fn an_agent_with_volumes_can_be_marked_gone_after_it_was_pruned() {
    let mut world = ClusterFixture::new();
    world.cluster.register_agent(&pid(1), registration_with_volume("host", None));
    world.settle();
    world.cluster.mark_unreachable(&s0(), "test");
    world.settle();
    for secs in [200.0, 1e6] {
        world.cluster.at(libprocess::Time::from_secs_f64(secs)).collect_registry_garbage();
        world.settle();
    }
    assert_eq!(world.registry.unreachable().count(), 0);
    world = world.failover();
    assert!(world.cluster.mark_gone(&s0()).is_ok());
}

#[test]
fn a_superseded_copy_is_refused_after_a_failover_with_or_without_its_id() {
    let original = mesos_api::internal::WorkDirEpoch { origin: s0(), ..Default::default() };
    let mut moved = original.clone();
    (moved.number, moved.holder) = (1, "new".into());
    let claim = |epoch| ReregisterSlaveMessage { epoch: Some(epoch), ..reregistration("S0", vec![]) };
    let mut world = ClusterFixture::with_s0().failover();
    world.cluster.reregister_agent(&new_address(), claim(moved.clone()));
    world.settle();
    world = world.failover();
    world.cluster.reregister_agent(&pid(1), claim(original.clone()));
    let cleaned = RegisterSlaveMessage {
        epoch: Some(original),
        ..registration_with_volume("host", last_registration())
    };
    world.cluster.register_agent(&pid(2), cleaned);
    world.settle();
    assert_eq!((world.cluster.agents.registered().len(), world.cluster.agents.duplicates().len()), (0, 2));
    world.cluster.reregister_agent(&new_address(), claim(moved));
    world.settle();
    assert_eq!(world.s0().pid, new_address());
}
