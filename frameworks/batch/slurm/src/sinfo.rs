//! `sinfo`: nodes and their states.

use mesos_batch_api::{ClusterView, NodeState, hostlist};

use crate::getopt::{Flag, Syntax, set};
use crate::layout::{Field, Format, Layout, NO_LETTER};
use crate::node::{Node, host_order};
use crate::time::short_duration;
use crate::values::list;
use crate::{Clock, Environment, UsageError, ValueError};
use Getter::{Fixed, Group, Partition, Shared};

const STATE_ORDER: [&str; 6] = ["drng", "drain", "mix", "alloc", "idle", "down"];

enum Getter {
    /// The same for all partitions.
    Fixed(&'static str),
    /// Partitions share a line only if they have the same value.
    Partition(fn(&mesos_batch_api::Partition) -> String),
    /// Nodes share a line only if they have the same value.
    Shared(fn(&Node) -> String),
    /// Summarizes the nodes of a line.
    Group(fn(&[Node]) -> String),
}

#[rustfmt::skip]
const FIELDS: &[Field<Getter>] = &[
    Field('a', "Available", "AVAIL", Fixed("up")),
    Field('A', "NodeAI", "NODES(A/I)", Group(|g| slashed(&by_use(g, whole_node)[..2]))),
    Field('b', "features_act", "ACTIVE_FEATURES", Shared(|n| n.features())),
    Field('c', "CPUs", "CPUS", Shared(|n| n.total("cpus").to_string())),
    Field('C', "CPUsState", "CPUS(A/I/O/T)", Group(|g| slashed(&by_use(g, |n| (n.used("cpus"), n.total("cpus")))))),
    Field('d', "Disk", "TMP_DISK", Shared(|n| n.total("disk").to_string())),
    Field('D', "Nodes", "NODES", Group(|g| g.len().to_string())),
    Field('E', "Reason", "REASON", Shared(|n| if n.0.state == NodeState::Up { "none" } else { "see `mesos agents`" }.into())),
    Field('f', "Features", "AVAIL_FEATURES", Shared(|n| n.features())),
    Field('F', "NodeAIOT", "NODES(A/I/O/T)", Group(|g| slashed(&by_use(g, whole_node)))),
    Field('g', "Groups", "GROUPS", Fixed("all")),
    Field('G', "Gres", "GRES", Shared(|n| n.gres())),
    Field('h', "OverSubscribe", "OVERSUBSCRIBE", Fixed("NO")),
    Field('l', "Time", "TIMELIMIT", Partition(|p| p.max_time_secs.map_or("infinite".into(), short_duration))),
    Field('L', "DefaultTime", "DEFAULTTIME", Partition(|p| p.default_time_secs.map_or("n/a".into(), short_duration))),
    Field('m', "Memory", "MEMORY", Shared(|n| n.total("mem").to_string())),
    Field('n', "NodeHost", "HOSTNAMES", Shared(|n| n.host().into())),
    Field('N', "NodeList", "NODELIST", Group(|g| hostlist::fold(g.iter().map(Node::host)))),
    Field('o', "NodeAddr", "NODE_ADDR", Shared(|n| n.host().into())),
    Field('p', "PriorityTier", "PRIO_TIER", Fixed("1")),
    Field('P', "Partition", "PARTITION", Partition(|p| p.name.clone() + if p.is_default { "*" } else { "" })),
    Field('r', "Root", "ROOT", Fixed("no")),
    Field('R', "PartitionName", "PARTITION", Partition(|p| p.name.clone())),
    Field('s', "Size", "JOB_SIZE", Fixed("1-infinite")),
    Field('t', "StateCompact", "STATE", Shared(|n| n.state_names()[1].into())),
    Field('T', "StateLong", "STATE", Shared(|n| n.state_names()[0].into())),
    Field('w', "Weight", "WEIGHT", Fixed("1")),
    // What Slurm shows for a node without a configured topology.
    Field('z', "SocketCoreThread", "S:C:T", Shared(|n| format!("{}:1:1", n.total("cpus")))),
    Field(NO_LETTER, "AllocMem", "ALLOCMEM", Shared(|n| n.used("mem").to_string())),
    Field(NO_LETTER, "GresUsed", "GRES_USED", Shared(|n| format!("gpu:{}", n.used("gpus")))),
];

#[rustfmt::skip]
const SYNTAX: Syntax<Sinfo> = Syntax {
    usage: "sinfo [OPTIONS]\n\nLists nodes. Nodes with equal values share a line.",
    flags: &[&[
        Flag("-p --partition=NAMES", "only these partitions", |o, v| set(&mut o.partitions, list(v)?)),
        Flag("-n --nodes=HOSTS", "only these nodes", |o, v| set(&mut o.hosts, hostlist::expand(v)?)),
        Flag("-t --states=STATES", "only idle, mix, alloc, drain or down nodes", |o, v| set(&mut o.states, states(v)?)),
        Flag("-M --clusters=NAME", "must be `all` or this cluster", |o, v| set(&mut o.clusters, list(v)?)),
        Flag("-N --Node", "a line for each node", |o, _| set(&mut o.is_by_node, true)),
        Flag("-l --long", "show more fields", |o, _| set(&mut o.is_long, true)),
        Flag("-s --summarize", "only count the nodes in each state", |o, _| set(&mut o.is_summary, true)),
        Flag("-h --noheader", "omit the header", |o, _| set(&mut o.omits_header, true)),
        Flag("-o --format=FORMAT", "fields by letter, as in '%N %c %G'", |o, v| set(&mut o.format, Some(Format::Letters(v.into())))),
        Flag("-O --Format=FIELDS", "fields by name, as in nodelist,cpus", |o, v| set(&mut o.format, Some(Format::Names(v.into())))),
    ]],
    ignored: &["-a --all", "-e --exact", "--hide", "--local", "--noconvert", "-v --verbose"],
    unsupported: "-d --dead, -i --iterate, --json, -R --list-reasons, -T --reservation, -r --responding, -S --sort, --yaml",
    permutes: true,
};

/// A parsed `sinfo` command.
#[derive(Default)]
pub struct Sinfo {
    /// `--clusters`.
    pub clusters: Vec<String>,
    partitions: Vec<String>,
    hosts: Vec<String>,
    /// Prefixes of the states' long names.
    states: Vec<String>,
    format: Option<Format>,
    layout: Layout<Getter>,
    is_by_node: bool,
    is_long: bool,
    is_summary: bool,
    omits_header: bool,
    clock: Clock,
}

impl Sinfo {
    /// Parses the arguments after the command's name, and `SINFO_FORMAT`.
    ///
    /// # Errors
    /// If an option is unknown, unsupported or invalid, or asks for help.
    pub fn parse(args: &[String], env: &Environment, clock: Clock) -> Result<Sinfo, UsageError> {
        let mut command = Sinfo { clock, ..Sinfo::default() };
        SYNTAX.read_environment(&mut command, env, "SINFO_", &[("FORMAT", "--format")])?;
        SYNTAX.parse_options(&mut command, args)?;
        let preset = match command {
            Sinfo { is_summary: true, .. } => "%9P %.5a %.10l %.16F %N",
            Sinfo { is_long: true, is_by_node: true, .. } => {
                "%#N  %.6D %.9P %.11T %4c %.8z %.6m %.8d %.6w %.8f %20E"
            }
            Sinfo { is_long: true, .. } => "%9P %.5a %.10l %.10s %.4r %.8h %.10g %.6D %.11T %N",
            Sinfo { is_by_node: true, .. } => "%#N  %.6D %.9P %6t",
            _ => "%9P %.5a %.10l %.6D %.6t %N",
        };
        command.layout = Layout::new(FIELDS, command.format.take(), preset)?;
        Ok(command)
    }

    /// Returns the command's output.
    pub fn render(&self, cluster: &ClusterView) -> String {
        let table = self.layout.render(
            &self.lines(cluster),
            !self.omits_header,
            |getter, Line { partition, nodes }| match getter {
                Fixed(value) => (*value).to_owned(),
                Partition(get) => get(partition),
                Shared(get) => nodes.first().map_or("n/a".to_owned(), get),
                Group(get) => get(nodes),
            },
        );
        if self.is_long && !self.omits_header { self.clock.heading() + &table } else { table }
    }

    fn lines<'a>(&self, cluster: &'a ClusterView) -> Vec<Line<'a>> {
        let mut nodes = Node::all(cluster);
        nodes.retain(|node| {
            (self.hosts.is_empty() || self.hosts.contains(&node.0.host))
                && (self.states.is_empty()
                    || self.states.iter().any(|it| node.state_names()[0].starts_with(it)))
        });
        let partitions = cluster
            .policy
            .partitions
            .iter()
            .filter(|it| self.partitions.is_empty() || self.partitions.contains(&it.name));
        if self.is_by_node {
            let lines = |node: Node<'a>| {
                partitions
                    .clone()
                    .filter(move |it| it.contains(node.host()))
                    .map(move |partition| Line { partition, nodes: vec![node] })
            };
            return nodes.into_iter().flat_map(lines).collect();
        }
        if self.layout.fields().any(|it| it.2 == "STATE") {
            nodes.sort_by_key(|node| STATE_ORDER.iter().position(|it| *it == node.state_names()[1]));
        }
        let mut lines: Vec<(Vec<String>, Line)> = Vec::new();
        for partition in partitions {
            let members =
                Vec::from_iter(nodes.iter().filter(|it| partition.contains(it.host())).copied().map(Some));
            // A partition is listed even without nodes.
            for node in if members.is_empty() { vec![None] } else { members } {
                let key = Vec::from_iter(self.layout.fields().filter_map(|field| match field.3 {
                    Partition(get) => Some(get(partition)),
                    Shared(get) => node.as_ref().map(get),
                    Fixed(_) | Group(_) => None,
                }));
                match lines.iter_mut().find(|(other, _)| *other == key) {
                    Some((_, line)) => line.nodes.extend(node),
                    None => lines.push((key, Line { partition, nodes: Vec::from_iter(node) })),
                }
            }
        }
        for (_, Line { nodes, .. }) in &mut lines {
            nodes.sort_by_key(|it| (host_order(it.host()), &it.0.agent_id));
            nodes.dedup_by_key(|it| (it.host(), &it.0.agent_id));
        }
        lines.into_iter().map(|(_, line)| line).collect()
    }
}

/// Nodes with equal values, and the first of their partitions.
struct Line<'a> {
    partition: &'a mesos_batch_api::Partition,
    nodes: Vec<Node<'a>>,
}

fn states(text: &str) -> Result<Vec<String>, ValueError> {
    let known = ["idle", "mix", "mixed", "alloc", "allocated", "drain", "drained", "draining", "down"];
    Some(list(&text.to_ascii_lowercase())?)
        .filter(|states| states.iter().all(|it| known.contains(&it.as_str())))
        .ok_or(ValueError::Expected("idle, mix, alloc, drain or down"))
}

fn whole_node(node: &Node) -> (u64, u64) {
    (node.used("cpus").min(1), 1)
}

fn slashed(counts: &[u64]) -> String {
    counts.iter().map(u64::to_string).collect::<Vec<_>>().join("/")
}

/// Returns the allocated, idle, other and total amounts. `amounts` returns what is used of a node, and its total.
fn by_use(nodes: &[Node], amounts: fn(&Node) -> (u64, u64)) -> [u64; 4] {
    let used: u64 = nodes.iter().map(|it| amounts(it).0).sum();
    let total: u64 = nodes.iter().map(|it| amounts(it).1).sum();
    let idle: u64 =
        nodes.iter().filter(|it| it.0.state == NodeState::Up).map(amounts).map(|it| it.1 - it.0).sum();
    [used, idle, total - used - idle, total]
}
