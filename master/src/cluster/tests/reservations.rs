//! Operations on reservations and volumes, by frameworks and operators.

use mesos_api::v1::{AgentId, OperationState};

use super::*;

fn database() -> FrameworkInfo {
    use framework_info::capability::Type::{MultiRole, ReservationRefinement};
    FrameworkInfo {
        roles: vec!["db".into()],
        principal: Some("dba".into()),
        capabilities: vec![capability(MultiRole), capability(ReservationRefinement)],
        ..framework()
    }
}

fn operation(json: &str) -> Operation {
    let text = json
        .replace("MINE", r#""reservations": [{"type": "DYNAMIC", "role": "db", "principal": "dba"}]"#)
        .replace("DISK", r#""name": "disk", "type": "SCALAR""#);
    mesos_api::json::from_slice(text.as_bytes()).unwrap()
}

fn volume(id: &str) -> String {
    format!(
        r#"{{DISK, "scalar": {{"value": 10}}, MINE, "disk": {{"persistence": {{"id": "{id}", "principal": "dba"}},
            "volume": {{"container_path": "data", "mode": "RW"}}}}}}"#
    )
}

const RESERVE: &str =
    r#"{"type": "RESERVE", "reserve": {"resources": [{DISK, "scalar": {"value": 30}, MINE}]}}"#;

fn create(id: &str) -> Operation {
    operation(&format!(r#"{{"type": "CREATE", "create": {{"volumes": [{}]}}}}"#, volume(id)))
}

impl ClusterFixture {
    pub(super) fn offer_to_db(&mut self, text: &str) -> &mut Self {
        let resources = Resources::parse(text, "*").unwrap().allocated("db");
        let allocation = AgentAllocation { agent_id: id("S0").into(), role: "db".into(), resources };
        self.cluster.offer(&id("0000").into(), vec![allocation]);
        self.settle();
        self
    }

    /// Adds an agent that supports operation feedback.
    fn reporting_agent(&mut self, text: &str) -> &mut Self {
        use agent_info::capability::Type;
        let mut slave = AgentInfo { hostname: "host".into(), port: Some(1), ..AgentInfo::default() };
        slave.resources = resources(text);
        let mut agent_capabilities = agent_capabilities();
        for kind in [Type::ResourceProvider, Type::AgentOperationFeedback] {
            agent_capabilities.push(agent_info::Capability { r#type: Some(kind.into()) });
        }
        let version = Some("1.11.0".to_owned());
        let register = RegisterSlaveMessage { slave, version, agent_capabilities, ..Default::default() };
        self.cluster.register_agent(&pid(1), register);
        self.settle();
        self
    }

    /// Returns the outstanding operations of S0.
    fn operations(&self) -> Vec<mesos_api::v1::Operation> {
        let agent = self.cluster.agents.get(&id("S0").into()).unwrap();
        agent.operations.values().map(|operation| (**operation).clone()).collect()
    }
}

/// Builds an operation status update. An update with a UUID requires an acknowledgement.
fn update(
    state: OperationState,
    uuid: Option<u8>,
    operation: &mesos_api::v1::Operation,
) -> UpdateOperationStatusMessage {
    let status = mesos_api::v1::OperationStatus {
        operation_id: operation.info.id.clone(),
        state: state.into(),
        uuid: uuid.map(|uuid| mesos_api::v1::Uuid { value: vec![uuid] }),
        ..Default::default()
    };
    UpdateOperationStatusMessage {
        slave_id: operation.agent_id.clone(),
        status,
        operation_uuid: Some(operation.uuid.clone()),
        ..Default::default()
    }
}

#[test]
fn later_operations_of_an_accept_use_what_earlier_ones_made() {
    let mut world = ClusterFixture::new();
    world.stream(database()).agent(1, "cpus:4;mem:1024;disk:100").offer_to_db("cpus:4;mem:1024;disk:100");
    world.log.clear();
    let grow = operation(&format!(
        r#"{{"type": "GROW_VOLUME", "grow_volume": {{"volume": {},
            "addition": {{DISK, "scalar": {{"value": 5}}, MINE}}}}}}"#,
        volume("v")
    ));
    let mut task = command("t1", "cpus:1");
    task.resources.extend(create("w").create.unwrap().volumes);
    world.accept(&["O0"], vec![operation(RESERVE), create("v"), create("w"), grow, launch(vec![task])]);
    world.expect(expect![[r#"
        ACCEPT
          disk:30 -> disk(reservations: [(DYNAMIC,db,dba)]):30
        -> agent checkpoint disk(reservations: [(DYNAMIC,db,dba)]):30
          disk(reservations: [(DYNAMIC,db,dba)]):10 -> disk(reservations: [(DYNAMIC,db,dba)])[v:data]:10
        -> agent checkpoint disk(reservations: [(DYNAMIC,db,dba)]):20; disk(reservations: [(DYNAMIC,db,dba)])[v:data]:10
          disk(reservations: [(DYNAMIC,db,dba)]):10 -> disk(reservations: [(DYNAMIC,db,dba)])[w:data]:10
        -> agent checkpoint disk(reservations: [(DYNAMIC,db,dba)]):10; disk(reservations: [(DYNAMIC,db,dba)])[v:data]:10; disk(reservations: [(DYNAMIC,db,dba)])[w:data]:10
          disk(reservations: [(DYNAMIC,db,dba)])[v:data]:10; disk(reservations: [(DYNAMIC,db,dba)]):5 -> disk(reservations: [(DYNAMIC,db,dba)])[v:data]:15
        -> agent checkpoint disk(reservations: [(DYNAMIC,db,dba)]):5; disk(reservations: [(DYNAMIC,db,dba)])[w:data]:10; disk(reservations: [(DYNAMIC,db,dba)])[v:data]:15
        -> agent run t1 launch_executor=true
          recovered offered cpus:3; mem:1024; disk:70 filter=5
          recovered offered disk(reservations: [(DYNAMIC,db,dba)]):5; disk(reservations: [(DYNAMIC,db,dba)])[v:data]:15
    "#]]);
}

#[test]
fn a_repeated_reregistration_undoes_only_a_failed_operation() {
    let mut world = ClusterFixture::new();
    let agent = |world: &ClusterFixture| world.cluster.agents.get(&id("S0").into()).unwrap().clone();
    world.stream(database()).reporting_agent("cpus:4;mem:1024;disk:100");
    let mut message = reregistration("S0", vec![]);
    message.slave.resources = resources("cpus:4;mem:1024;disk:100");
    message.agent_capabilities.clone_from(&agent(&world).capability_list);
    message.resource_version_uuid = Some(mesos_api::v1::Uuid { value: vec![1; 16] });
    world.come_back(1, message.clone()).offer_to_db("cpus:4;mem:1024;disk:100");
    world.accept(&["O0"], vec![operation(RESERVE)]).come_back(1, message.clone());
    assert!(!agent(&world).total.checkpointed().is_empty());

    let dropped = update(OperationState::OperationDropped, None, &world.operations()[0]);
    world.cluster.operation_status(&pid(1), dropped);
    world.come_back(1, message);
    assert!(agent(&world).total.checkpointed().is_empty());
}

#[test]
fn an_old_agent_gets_a_reservation_that_it_has_missed() {
    let mut world = ClusterFixture::new();
    world.stream(database()).agent(1, "cpus:4;mem:1024;disk:100").offer_to_db("cpus:4;mem:1024;disk:100");
    world.accept(&["O0"], vec![operation(RESERVE)]);
    let reserved = world.cluster.agents.get(&id("S0").into()).unwrap().total.clone();
    let mut message = reregistration("S0", vec![]);
    message.slave.resources = resources("cpus:4;mem:1024;disk:100");
    world.log.clear();
    world.come_back(1, message.clone());
    assert!(
        world.log.contains("-> agent checkpoint disk(reservations: [(DYNAMIC,db,dba)]):30"),
        "{}",
        world.log
    );
    assert_eq!(world.cluster.agents.get(&id("S0").into()).unwrap().total, reserved);
    message.checkpointed_resources = reserved.checkpointed().to_messages();
    world.log.clear();
    world.come_back(1, message);
    assert!(!world.log.contains("checkpoint"), "{}", world.log);
}

#[test]
fn an_operation_that_is_refused_changes_nothing() {
    let mut world = ClusterFixture::new();
    world.stream(database()).agent(1, "cpus:4;disk:100").offer_to_db("cpus:4;disk:100");
    world.log.clear();
    let with_id = |operation: Operation| Operation { id: Some("o".into()), ..operation };
    let wrong = [
        // Its disk is not reserved yet.
        create("v"),
        operation(&RESERVE.replace("30", "300")),
        operation(&RESERVE.replace("MINE", r#""reservations": [{"type": "DYNAMIC", "role": "other"}]"#)),
        operation(
            &RESERVE
                .replace("MINE", r#""reservations": [{"type": "DYNAMIC", "role": "db", "principal": "x"}]"#),
        ),
        operation(r#"{"type": "RESERVE"}"#),
        operation(r#"{"type": "RESERVE", "reserve": {}}"#),
        with_id(operation(RESERVE)),
    ];
    let n_wrong = wrong.len();
    world.accept(&["O0"], wrong.to_vec());
    world.expect(expect![[r#"
        ACCEPT
        -> framework operation Some("o") OPERATION_ERROR
          recovered offered cpus:4; disk:100 filter=5
    "#]]);
    assert_eq!(world.count("operations/error"), n_wrong);
}

#[test]
fn operator_operations_rescind_conflicting_offers() {
    let mut world = ClusterFixture::new();
    world.stream(database()).agent(1, "cpus:4;disk:100").offer_to_db("cpus:4").offer_to_db("disk:100");
    world.log.clear();
    let requests = [RESERVE.to_owned(), RESERVE.replace("30", "80")];
    for (n, request) in requests.iter().enumerate() {
        let convert = OperatorRequest::Convert(id("S0").into(), Box::new(operation(request)));
        world.cluster.operate(n as u64, convert);
        world.settle();
    }
    world.expect(expect![[r#"
        -> framework rescind O1
          recovered offered disk:100 filter=5
          free disk:30 -> disk(reservations: [(DYNAMIC,db,dba)]):30
        -> agent checkpoint disk(reservations: [(DYNAMIC,db,dba)]):30
        request 0: done
        request 1: the operation needs disk:80 of agent 00000000-0000-0000-0000-000000000000-S0, where tasks leave only cpus:4; disk:70; disk(reservations: [(DYNAMIC,db,dba)]):30
    "#]]);
}

#[test]
fn an_operator_is_answered_when_the_agent_has_written_or_refused() {
    let mut world = ClusterFixture::new();
    world.reporting_agent("disk:100");
    world.log.clear();
    for (n, state) in [OperationState::OperationFinished, OperationState::OperationFailed].iter().enumerate()
    {
        let convert = OperatorRequest::Convert(id("S0").into(), Box::new(operation(RESERVE)));
        world.cluster.operate(n as u64, convert);
        world.settle();
        let sent = world.operations();
        world.cluster.operation_status(&pid(1), update(*state, None, &sent[0]));
        world.settle();
    }
    let convert = OperatorRequest::Convert(id("S0").into(), Box::new(operation(RESERVE)));
    world.cluster.operate(2, convert);
    world.settle();
    let timers = std::mem::take(&mut world.timers);
    let silent = timers.iter().filter_map(|it| match it {
        Timeout::Confirmation(operation) => Some(operation),
        _ => None,
    });
    silent.for_each(|operation| world.cluster.confirmation_timed_out(operation));
    world.settle();
    world.expect(expect![[r#"
          free disk:30 -> disk(reservations: [(DYNAMIC,db,dba)]):30
        -> agent apply RESERVE None
        request 0: done
          free disk:30 -> disk(reservations: [(DYNAMIC,db,dba)]):30
        -> agent apply RESERVE None
        request 1: agent 00000000-0000-0000-0000-000000000000-S0 failed to apply the operation: 
        -> agent disconnected
          free disk:30 -> disk(reservations: [(DYNAMIC,db,dba)]):30
        -> agent apply RESERVE None
        request 2: agent 00000000-0000-0000-0000-000000000000-S0 has not confirmed it yet
    "#]]);
}

#[test]
fn offers_that_race_with_an_operation_are_rescinded() {
    let mut world = ClusterFixture::new();
    world.stream(database()).agent(1, "disk:30");
    world.log.clear();
    for (n, n_offers) in [3, 1].into_iter().enumerate() {
        world.meanwhile = vec!["disk:30"; n_offers];
        let convert = OperatorRequest::Convert(id("S0").into(), Box::new(operation(RESERVE)));
        world.cluster.operate(n as u64, convert);
        world.settle();
    }
    world.expect(expect![[r#"
        -> framework offers O0 disk:30
          free disk:30 -> disk(reservations: [(DYNAMIC,db,dba)]):30
        -> framework rescind O0
          recovered offered disk:30 filter=5
        -> framework offers O1 disk:30
          free disk:30 -> disk(reservations: [(DYNAMIC,db,dba)]):30
        -> framework rescind O1
          recovered offered disk:30 filter=5
        -> framework offers O2 disk:30
          free disk:30 -> disk(reservations: [(DYNAMIC,db,dba)]):30
        request 0: the resources were offered in the meantime; try again: agent S0 has only `cpus:1` available, not `disk:30`
        -> framework rescind O2
          recovered offered disk:30 filter=5
        -> framework offers O3 disk:30
          free disk:30 -> disk(reservations: [(DYNAMIC,db,dba)]):30
        -> framework rescind O3
          recovered offered disk:30 filter=5
          free disk:30 -> disk(reservations: [(DYNAMIC,db,dba)]):30
        -> agent checkpoint disk(reservations: [(DYNAMIC,db,dba)]):30
        request 1: done
    "#]]);
}

#[test]
fn a_framework_receives_operation_feedback() {
    let mut world = ClusterFixture::new();
    world.stream(database()).reporting_agent("disk:100").offer_to_db("disk:100");
    world.log.clear();
    let with_id = |id: &str| Operation { id: Some(id.into()), ..operation(RESERVE) };
    // The second operation reuses the ID of a pending operation.
    world.accept(&["O0"], vec![with_id("a"), with_id("a"), with_id("lost"), operation(RESERVE)]);

    let agent: AgentId = id("S0").into();
    for (n, operation) in world.operations().iter().enumerate() {
        let (state, uuid) = match operation.info.id.as_ref().map(|id| &*id.value) {
            Some("a") => (OperationState::OperationFinished, Some(n as u8)),
            Some(_) => (OperationState::OperationDropped, None),
            None => (OperationState::OperationFinished, None),
        };
        world.cluster.operation_status(&pid(1), update(state, uuid, operation));
        world.settle();
    }
    assert_eq!(world.operations().len(), 1, "only the one that has to be acknowledged");
    world.log.push_str("the agent does not know it\n");
    let operations = Some(Default::default());
    let report = UpdateSlaveMessage { slave_id: agent.clone(), operations, ..Default::default() };
    world.cluster.update_agent(&pid(1), report);
    let call = call::ReconcileOperations::default();
    world.cluster.reconcile_operations(&id("0000").into(), call);
    let acknowledge = call::AcknowledgeOperationStatus {
        agent_id: Some(agent.clone()),
        uuid: vec![0],
        operation_id: "a".into(),
        ..Default::default()
    };
    world.cluster.acknowledge_operation(&id("0000").into(), acknowledge);
    world.settle();
    assert!(world.operations().is_empty());
    world.expect(expect![[r#"
        ACCEPT
          disk:30 -> disk(reservations: [(DYNAMIC,db,dba)]):30
        -> agent apply RESERVE Some(OperationId { value: "a" })
        -> framework operation Some("a") OPERATION_ERROR
          disk:30 -> disk(reservations: [(DYNAMIC,db,dba)]):30
        -> agent apply RESERVE Some(OperationId { value: "lost" })
          disk:30 -> disk(reservations: [(DYNAMIC,db,dba)]):30
        -> agent apply RESERVE None
          recovered offered disk:10 filter=5
          recovered offered disk(reservations: [(DYNAMIC,db,dba)]):90
        -> framework operation Some("a") OPERATION_FINISHED
        -> agent disconnected
        -> framework operation Some("lost") OPERATION_DROPPED
        the agent does not know it
        -> agent reconcile 1 operations
        -> framework operation Some("a") OPERATION_FINISHED
        -> agent acknowledge the operation
    "#]]);
}

#[test]
fn the_master_acknowledges_for_a_removed_framework() {
    let mut world = ClusterFixture::new();
    world.stream(database()).reporting_agent("disk:100").offer_to_db("disk:100");
    let with_id = |id: &str| Operation { id: Some(id.into()), ..operation(RESERVE) };
    world.accept(&["O0"], vec![with_id("a"), with_id("b")]);
    let sent = world.operations();
    let framework_id: mesos_api::v1::FrameworkId = id("0000").into();
    world.cluster.operation_status(&pid(1), update(OperationState::OperationFinished, Some(0), &sent[0]));
    // Reconciliation finds the operation without an agent ID.
    let asked = call::reconcile_operations::Operation {
        operation_id: sent[0].info.id.clone().unwrap(),
        ..Default::default()
    };
    let reconcile = call::ReconcileOperations { operations: vec![asked] };
    world.cluster.reconcile_operations(&framework_id, reconcile);
    world.settle();
    assert_eq!(world.log.matches("OPERATION_FINISHED").count(), 2, "{}", world.log);

    world.cluster.remove_framework(&framework_id);
    world.settle();
    assert_eq!(world.operations(), [sent[1].clone()]);
    world.cluster.operation_status(&pid(1), update(OperationState::OperationFinished, Some(1), &sent[1]));
    world.settle();
    assert!(world.operations().is_empty());
    assert_eq!(world.log.matches("acknowledge the operation").count(), 2, "{}", world.log);
}

#[test]
fn a_volume_is_authorized_by_its_recorded_creator() {
    let acls = r#"{"destroy_volumes": [{"principals": {"type": "NONE"}, "creator_principals": {"values": ["services"]}}]}"#;
    let mut world = ClusterFixture::with(ClusterConfig {
        acls: Some(std::sync::Arc::new(acls.parse().unwrap())),
        ..cluster_config()
    });
    world.stream(database()).agent(1, "cpus:4;disk:100");
    let volume = |creator: &str| {
        let mut volume = create("v").create.unwrap().volumes.remove(0);
        volume.disk.as_mut().unwrap().persistence.as_mut().unwrap().principal = Some(creator.into());
        volume
    };
    let agent_id = id("S0").into();
    for (recorded, allowed) in [("services", false), ("dba", true)] {
        world.cluster.agents.set_resources(&agent_id, Resources::from_checked(&[volume(recorded)]), None);
        let framework = world.cluster.frameworks.get(&id("0000").into()).unwrap();
        // Each request claims that the framework created the volume.
        let task = TaskInfo { resources: vec![volume("dba")], ..command("t", "cpus:1") };
        assert_eq!(world.cluster.authorize_task(framework, "*", &task, None).is_ok(), allowed, "{recorded}");
        let destroy = format!(r#"{{"type": "DESTROY", "destroy": {{"volumes": [{}]}}}}"#, self::volume("v"));
        let shrink = format!(
            r#"{{"type": "SHRINK_VOLUME", "shrink_volume": {{"volume": {}, "subtract": {{"value": 1}}}}}}"#,
            self::volume("v")
        );
        let truthful = shrink.replacen(
            "\"v\", \"principal\": \"dba\"",
            &format!("\"v\", \"principal\": \"{recorded}\""),
            1,
        );
        for json in [destroy, shrink, truthful] {
            let authorized = world.cluster.authorize_operation(&framework.info, &agent_id, &operation(&json));
            assert_eq!(authorized.is_ok(), allowed, "{recorded}: {json}");
        }
    }
}

#[test]
fn several_tasks_use_a_shared_volume_that_was_offered_once() {
    use framework_info::capability::Type;
    let mut world = ClusterFixture::new();
    let mut framework = database();
    framework.capabilities.push(capability(Type::SharedResources));
    world.stream(framework).agent(1, "cpus:4;disk:100").offer_to_db("cpus:4;disk:100");
    world.log.clear();
    let shared = |json: String| json.replace("\"disk\":", "\"shared\": {}, \"disk\":");
    let create =
        operation(&shared(format!(r#"{{"type": "CREATE", "create": {{"volumes": [{}]}}}}"#, volume("v"))));
    let task = |name: &str| {
        let mut task = command(name, "cpus:1");
        task.resources.extend(create.create.clone().unwrap().volumes);
        task
    };
    let tasks = launch(vec![task("one"), task("two"), task("three")]);
    world.accept(&["O0"], vec![operation(RESERVE), create.clone(), tasks]);
    world.status(1, "one", TaskState::TaskFinished);
    world.expect(expect![[r#"
        ACCEPT
          disk:30 -> disk(reservations: [(DYNAMIC,db,dba)]):30
        -> agent checkpoint disk(reservations: [(DYNAMIC,db,dba)]):30
          disk(reservations: [(DYNAMIC,db,dba)]):10 -> disk(reservations: [(DYNAMIC,db,dba)])[v:data]<SHARED>:10
        -> agent checkpoint disk(reservations: [(DYNAMIC,db,dba)]):20; disk(reservations: [(DYNAMIC,db,dba)])[v:data]<SHARED>:10
        -> agent run one launch_executor=true
        -> agent run two launch_executor=true
        -> agent run three launch_executor=true
          recovered offered cpus:1; disk:70 filter=5
          recovered offered disk(reservations: [(DYNAMIC,db,dba)]):20
        agent reports one TASK_FINISHED
          recovered used cpus:1; disk(reservations: [(DYNAMIC,db,dba)])[v:data]<SHARED>:10
        -> framework one TASK_FINISHED (ack)
    "#]]);
}
