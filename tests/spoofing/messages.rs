//! Builds a valid body for every cluster message, using the IDs of existing agents, frameworks and tasks.

use std::net::SocketAddr;

use libprocess::{Message, Upid};
use mesos_api::problems::{Condition, ProblemReport, ProblemRequest, WorkloadProblem};
use mesos_api::schema::{Field, Kind, Label, Schema};
use mesos_api::v1::agent::{Call, call};
use mesos_api::v1::{CommandInfo, ContainerId};
use mesos_batch_shipping::protocol::{Data, Operation, Request};
use mesos_detector::{Leader, LeaderIs, RetryAfter, WatchLeader};
use mesos_discovery::{AgentFeatures, RouterStatus, Service, TableRequest, VersionedTable};
use serde::Serialize;

/// The IDs and addresses that an attacker may know.
#[derive(Clone)]
pub(crate) struct KnownIds {
    pub(crate) master: Upid,
    pub(crate) agent_id: String,
    pub(crate) framework_id: String,
    pub(crate) task_id: String,
    pub(crate) uuid: Vec<u8>,
    /// The command of the tasks that the attacker tries to launch.
    pub(crate) command: String,
    /// The ID of the masters' Raft group. `member` is the ID of its only member.
    pub(crate) group: u64,
    pub(crate) member: u64,
}

impl KnownIds {
    /// All bodies to try for the message `name`: one for each type of call.
    pub(crate) fn bodies(&self, name: &str) -> Vec<Vec<u8>> {
        let Some(schema) = Schema::find(name) else { return vec![self.native(name)] };
        let kinds =
            schema.fields.iter().find(|field| field.name == "type").and_then(|field| field.kind.as_enum());
        match kinds {
            Some(kinds) => {
                kinds.values.iter().map(|(_, kind)| self.message(schema, Some(*kind), 0)).collect()
            }
            None => vec![self.message(schema, None, 0)],
        }
    }

    /// Encodes a message with every field set, up to a depth of 5.
    fn message(&self, schema: &Schema, kind: Option<i32>, depth: usize) -> Vec<u8> {
        let mut out = Vec::new();
        for field in schema.fields {
            let tag = |wire| u64::from(field.number) << 3 | wire;
            match field.kind {
                Kind::Message(_) => {
                    let Some(inner) = field.kind.as_message() else { continue };
                    if field.label == Label::Map || field.label != Label::Required && depth >= 5 {
                        continue;
                    }
                    append_bytes(&mut out, tag(2), &self.message(inner, None, depth + 1));
                }
                Kind::String => append_bytes(&mut out, tag(2), self.text(schema, field).as_bytes()),
                Kind::Bytes => append_bytes(&mut out, tag(2), &self.uuid),
                Kind::Double => {
                    append_varint(&mut out, tag(1));
                    out.extend(1f64.to_le_bytes());
                }
                Kind::Enum(_) => {
                    let first = field.kind.as_enum().and_then(|all| all.values.iter().find(|it| it.1 > 0));
                    let value = kind.filter(|_| field.name == "type").or(first.map(|it| it.1)).unwrap_or(0);
                    append_varint(&mut out, tag(0));
                    append_varint(&mut out, value as u64);
                }
                _ => {
                    append_varint(&mut out, tag(0));
                    append_varint(&mut out, 1);
                }
            }
        }
        out
    }

    fn text<'a>(&'a self, schema: &Schema, field: &Field) -> &'a str {
        match (schema.name, field.name) {
            ("mesos.v1.AgentID", _) => &self.agent_id,
            ("mesos.v1.FrameworkID", _) => &self.framework_id,
            ("mesos.v1.TaskID" | "mesos.v1.ExecutorID", _) => &self.task_id,
            ("mesos.v1.CommandInfo", "value") => &self.command,
            ("mesos.v1.Resource", "name") => "cpus",
            (_, "user") => "root",
            (_, "role" | "roles") => "*",
            _ => "x",
        }
    }

    /// Encodes a `Hello` that tries to add the registrar to another group.
    pub(crate) fn hello(&self, out: &mut Vec<u8>) {
        encode(&(1u64, "127.0.0.1:1", 1u8, 9u64, vec!["127.0.0.1:1"]), out);
    }

    /// Reads the group and member IDs from a registrar's reply.
    pub(crate) fn learn_group(&mut self, introduction: &[u8]) {
        type Introduction =
            (u64, u64, SocketAddr, bool, Option<u64>, Vec<String>, u64, u64, Vec<(u64, String)>);
        let introduction: Introduction =
            libprocess::codec::bincode::decode("Introduction", introduction).expect("an introduction");
        (self.member, self.group) = (introduction.1, introduction.6);
    }

    /// Encodes a message that exists only in this implementation.
    fn native(&self, name: &str) -> Vec<u8> {
        let attacker = Leader {
            pid: Upid::new("master", ([127, 0, 0, 1], 1).into()),
            id: "x".into(),
            hostname: "x".into(),
        };
        let mut out = Vec::new();
        match name {
            "mesos.WatchLeader" => WatchLeader {}.encode(&mut out).expect("encoded"),
            "mesos.ComeBack" => RetryAfter { after_ms: 600_000 }.encode(&mut out).expect("encoded"),
            "mesos.LeaderIs" => {
                let contender = Upid::new(mesos_detector::CONTENDER, self.master.address());
                let (term, masters) = (1 << 40, vec!["127.0.0.1:1".to_owned()]);
                LeaderIs { contender, term, leader: Some(attacker), masters, spread_ms: 0, lineage: None }
                    .encode(&mut out)
                    .expect("encoded");
            }
            "mesos.discovery.AgentFeatures" => AgentFeatures::default().encode(&mut out).expect("encoded"),
            "mesos.discovery.RouterStatus" => RouterStatus::default().encode(&mut out).expect("encoded"),
            "mesos.discovery.TableRequest" => TableRequest { since: None }.encode(&mut out).expect("encoded"),
            "mesos.discovery.TableUpdate" => {
                let mut table = VersionedTable::default();
                table.begin_epoch(1);
                let extra_hosts = [("db".to_owned(), [192u8, 0, 2, 1].into())].into();
                table.set_service("/x", Some(&Service { extra_hosts, ..Service::default() }));
                table.update_since(None).encode(&mut out).expect("encoded");
            }
            "mesos.CapacityRequest" => {
                let claim = [(self.agent_id.clone(), [("cpus".to_owned(), 1e6)].into())].into();
                mesos_batch::plan::CapacityRequest { claim, ..Default::default() }
                    .encode(&mut out)
                    .expect("encoded");
            }
            "mesos.ReleaseRequest" => {
                mesos_api::release::ReleaseRequest::default().encode(&mut out).expect("encoded");
            }
            "mesos.ProblemRequest" => {
                ProblemRequest { absent_agents: [self.agent_id.clone()].into(), ..ProblemRequest::default() }
                    .encode(&mut out)
                    .expect("encoded");
            }
            "mesos.ProblemReport" => {
                let problem = WorkloadProblem::new("/x".into(), Condition::Crashing, "x", String::new());
                ProblemReport { problems: vec![problem] }.encode(&mut out).expect("encoded");
            }
            // A container nested in the task's container.
            "mesos.agent.Ask" => {
                let launch = call::LaunchContainer {
                    container_id: ContainerId::from(self.task_id.clone()).child("attacker"),
                    command: Some(CommandInfo { value: Some(self.command.clone()), ..Default::default() }),
                    ..Default::default()
                };
                let kind = Some(call::Type::LaunchContainer as i32);
                let call = Call { r#type: kind, launch_container: Some(launch), ..Default::default() };
                encode(&(1u64, prost::Message::encode_to_vec(&call)), &mut out);
            }
            "mesos.InspectTask" => {
                let inspect = mesos_api::inspection::InspectTask {
                    task_id: self.task_id.clone(),
                    path: "/metrics".to_owned(),
                };
                libprocess::Message::encode(&inspect, &mut out).expect("it is encoded");
            }
            "mesos.raft.Message" => {
                // A heartbeat with a term that no member can reach, which commits entries that do not exist.
                let mut heartbeat = Vec::new();
                for (field, value) in [(1, 8), (2, self.member), (3, 7), (4, 1 << 61), (8, 1_000_000_000)] {
                    append_varint(&mut heartbeat, field << 3);
                    append_varint(&mut heartbeat, value);
                }
                encode(&(self.group, heartbeat), &mut out);
            }
            // A newer lineage of this cluster, with a guessed secret.
            "mesos.raft.Fence" => {
                encode(&(1u64, self.group, u64::MAX, vec![0, self.group, self.member]), &mut out)
            }
            "mesos.raft.Superseded" => encode(&(0u64, false), &mut out),
            "mesos.LineageRefused" => encode(&(self.group, u64::MAX), &mut out),
            "mesos.GetNodeVersion" => {}
            "mesos.ListFaults" => encode(&None::<String>, &mut out),
            "mesos.raft.Hello" => self.hello(&mut out),
            "mesos.raft.Introduction" => {
                let members = vec![(7u64, "127.0.0.1:1")];
                encode(
                    &(1u64, 7u64, "127.0.0.1:1", true, vec!["127.0.0.1:1"], 9u64, 0u64, members),
                    &mut out,
                );
            }
            "mesos.raft.SnapshotPiece" => {
                encode(&(self.group, 7u64, self.member, 1u64, 0u64, 1u64, vec![0u8]), &mut out)
            }
            "mesos.raft.SnapshotPieceReceived" => encode(&(7u64, 1u64, 1u64), &mut out),
            "mesos.shipping.Replicate" => encode(
                &(
                    1u128,
                    Request {
                        shipment: 1,
                        role: String::new(),
                        operation: Operation::PutChunk(Data::from(vec![1])),
                    },
                    None::<()>,
                    None::<()>,
                ),
                &mut out,
            ),
            "mesos.shipping.Summarize" => encode(&Some((1u128, 1u64)), &mut out),
            "mesos.shipping.Sweep" => encode(&vec![("user:root", 1u64)], &mut out),
            _ => panic!("add a body for the new message `{name}` here"),
        }
        out
    }
}

fn encode(value: &impl Serialize, out: &mut Vec<u8>) {
    libprocess::codec::bincode::encode(value, out).expect("encoded");
}

fn append_bytes(out: &mut Vec<u8>, tag: u64, bytes: &[u8]) {
    append_varint(out, tag);
    append_varint(out, bytes.len() as u64);
    out.extend(bytes);
}

fn append_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}
