//! `squeue`: pending and running jobs.

use std::cmp::{Ordering, Reverse};
use std::time::Duration;

use mesos_batch_api::{Listing, Query, State, hostlist};

use crate::getopt::{Flag, Syntax, set};
use crate::layout::{Field, Format, Layout, NO_LETTER, by_letter, or_null};
use crate::record::{Record, Selection, state_names};
use crate::step::{Step, StepFilter};
use crate::time::short_duration;
use crate::values::{jobs, list, positive};
use crate::{Clock, Environment, UsageError, ValueError};

type Getter = fn(&Record) -> String;
type StepGetter = fn(&Step) -> String;

const DEFAULT_FORMAT: &str = "%.18i %.9P %.8j %.8u %.2t %.10M %.6D %R";
const LONG_FORMAT: &str = "%.18i %.9P %.8j %.8u %.8T %.10M %.9l %.6D %R";
const START_FORMAT: &str = "%.18i %.9P %.8j %.8u %.2t %.19S %.6D %20Y %R";
const STEP_FORMAT: &str = "%.15i %.8j %.9P %.8u %.9M %N";

#[rustfmt::skip]
const FIELDS: &[Field<Getter>] = &[
    Field('a', "Account", "ACCOUNT", |r| or_null(&r.job.spec.account)),
    Field('A', "JobID", "JOBID", |r| r.row.raw_id.to_string()),
    Field('b', "tres-per-node", "TRES_PER_NODE", |r| r.tres_per_node()),
    Field('B', "BatchHost", "EXEC_HOST", |r| r.hosts().next().unwrap_or("n/a").into()),
    Field('c', "MinCPUs", "MIN_CPUS", |r| r.cpus_per_node().to_string()),
    Field('C', "NumCPUs", "CPUS", |r| r.n_cpus().to_string()),
    Field('D', "NumNodes", "NODES", |r| r.n_nodes().to_string()),
    Field('e', "EndTime", "END_TIME", |r| r.clock.format(r.actual_or_expected_end(), "N/A")),
    Field('E', "Dependency", "DEPENDENCY", |r| r.dependency()),
    Field('f', "Feature", "FEATURES", |r| r.features()),
    Field('F', "ArrayJobID", "ARRAY_JOB_ID", |r| r.job.id.to_string()),
    Field('i', "JobArrayID", "JOBID", |r| r.id()),
    Field('j', "Name", "NAME", |r| r.job.spec.name.clone()),
    Field('k', "Comment", "COMMENT", |r| or_null(&r.job.spec.comment)),
    Field('K', "ArrayTaskID", "ARRAY_TASK_ID", |r| r.indices().unwrap_or("N/A".into())),
    Field('l', "TimeLimit", "TIME_LIMIT", |r| r.time_limit(short_duration)),
    Field('L', "TimeLeft", "TIME_LEFT", |r| r.time_limit(|it| short_duration(it.saturating_sub(r.elapsed_secs())))),
    Field('m', "MinMemory", "MIN_MEMORY", |r| r.min_memory()),
    Field('M', "TimeUsed", "TIME", |r| short_duration(r.elapsed_secs())),
    Field('n', "ReqNodes", "REQ_NODES", |r| hostlist::fold(&r.job.spec.request.required_nodes)),
    Field('N', "NodeList", "NODELIST", |r| r.node_list()),
    Field('o', "Command", "COMMAND", |r| or_null(&r.job.command)),
    Field('p', "Priority", "PRIORITY", |r| format!("{:.14}", r.priority() as f64 / f64::from(u32::MAX))),
    Field('P', "Partition", "PARTITION", |r| r.partition()),
    Field('q', "QOS", "QOS", |_| "normal".into()),
    Field('Q', "PriorityLong", "PRIORITY", |r| r.priority().to_string()),
    Field('r', "Reason", "REASON", |r| r.reason()),
    Field('R', "ReasonList", "NODELIST(REASON)", nodes_or_reason),
    Field('S', "StartTime", "START_TIME", |r| r.clock.format(r.actual_or_expected_start(), "N/A")),
    Field('t', "StateCompact", "ST", |r| state_names(r.row.state)[1].into()),
    Field('T', "State", "STATE", |r| state_names(r.row.state)[0].into()),
    Field('u', "UserName", "USER", |r| r.job.owner.name().to_owned()),
    Field('U', "UserID", "UID", |r| r.uid()),
    Field('V', "SubmitTime", "SUBMIT_TIME", |r| r.clock.format(Some(r.job.submitted_at), "N/A")),
    Field('x', "ExcNodes", "EXC_NODES", |r| hostlist::fold(&r.job.spec.request.excluded_nodes)),
    Field('y', "Nice", "NICE", |r| r.job.spec.nice.to_string()),
    Field('Y', "SchedNodes", "SCHEDNODES", |_| or_null("")),
    Field('Z', "WorkDir", "WORK_DIR", |r| r.job.directory.clone()),
    Field(NO_LETTER, "cpus-per-task", "CPUS_PER_TASK", |r| r.cpus_per_task().to_string()),
    Field(NO_LETTER, "NumTasks", "TASKS", |r| r.n_tasks().to_string()),
    Field(NO_LETTER, "RestartCnt", "RESTART_COUNT", |r| r.row.restarts.to_string()),
    Field(NO_LETTER, "tres-alloc", "TRES_ALLOC", |r| r.tres(None)),
];

#[rustfmt::skip]
const STEP_FIELDS: &[Field<StepGetter>] = &[
    Field('A', "NumTasks", "TASKS", |s| s.row.tasks.to_string()),
    Field('i', "StepID", "STEPID", |s| s.record.id() + &s.suffix),
    Field('j', "StepName", "NAME", |s| s.row.name.clone()),
    Field('M', "TimeUsed", "TIME", |s| short_duration(s.record.clock.now.secs_since(s.row.started_at))),
    Field('N', "Nodes", "NODELIST", |s| hostlist::fold(&s.row.hosts)),
    Field('P', "Partition", "PARTITION", |s| s.record.partition()),
    Field('S', "StartTime", "START_TIME", |s| s.record.clock.format(Some(s.row.started_at), "N/A")),
    Field('u', "UserName", "USER", |s| s.record.job.owner.name().to_owned()),
    Field('U', "UserID", "UID", |s| s.record.uid()),
];

#[rustfmt::skip]
const SYNTAX: Syntax<Squeue> = Syntax {
    usage: "squeue [OPTIONS]\n\nLists pending and running jobs.",
    flags: &[&[
        Flag("-j --jobs --job=IDS", "only these jobs", |o, v| set(&mut o.selection.filter.jobs, jobs(v)?)),
        Flag("-u --users --user=USERS", "only jobs of these users", |o, v| set(&mut o.selection.filter.users, list(v)?)),
        Flag("--me", "only your own jobs", |o, _| set(&mut o.selection.filter.is_mine, true)),
        Flag("-n --name=NAMES", "only jobs with these names", |o, v| set(&mut o.selection.filter.names, list(v)?)),
        Flag("-t --states=STATES", "these states; `all` includes recently ended jobs", |o, v| o.selection.set_states(v)),
        Flag("-p --partitions=NAMES", "only these partitions", |o, v| set(&mut o.selection.filter.partitions, list(v)?)),
        Flag("-A --accounts=NAMES", "only these accounts", |o, v| set(&mut o.selection.accounts, list(v)?)),
        Flag("-w --nodelist=HOSTS", "only jobs on these nodes", |o, v| set(&mut o.selection.hosts, hostlist::expand(v)?)),
        Flag("-M --clusters=NAME", "must be `all` or this cluster", |o, v| set(&mut o.clusters, list(v)?)),
        Flag("-s --steps[=IDS]", "list running steps instead of jobs", Squeue::select_steps),
        Flag("-i --iterate=SECS", "repeat at this interval", |o, v| set(&mut o.interval, Some(Duration::from_secs(positive(v)?.into())))),
        Flag("-r --array", "a line for each array task", |o, _| set(&mut o.ungroups, true)),
        Flag("-h --noheader", "omit the header", |o, _| set(&mut o.omits_header, true)),
        Flag("-o --format=FORMAT", "fields by letter, as in '%.8i %T'", |o, v| set(&mut o.format, Some(Format::Letters(v.into())))),
        Flag("-O --Format=FIELDS", "fields by name, as in jobid:8,state", |o, v| set(&mut o.format, Some(Format::Names(v.into())))),
        Flag("-S --sort=LETTERS", "sort by these fields; - reverses", Squeue::set_order),
        Flag("-l --long", "show time limits too", |o, _| set(&mut o.preset, LONG_FORMAT)),
        Flag("--start", "show the expected start of pending jobs", |o, _| o.selection.set_states("PD").and(set(&mut o.preset, START_FORMAT))),
    ]],
    ignored: &["-a --all", "--hide", "--local", "-v --verbose"],
    unsupported: "--federation, --json, -L --licenses, --noconvert, -q --qos, -R --reservation, --yaml",
    permutes: true,
};

const VARIABLES: &[(&str, &str)] = &[
    ("ARRAY", "--array"),
    ("FORMAT", "--format"),
    ("FORMAT2", "--Format"),
    ("SORT", "--sort"),
    ("STATES", "--states"),
    ("USERS", "--users"),
];

/// A parsed `squeue` command.
#[derive(Default)]
pub struct Squeue {
    /// `--clusters`.
    pub clusters: Vec<String>,
    /// `--iterate`.
    pub interval: Option<Duration>,
    selection: Selection,
    /// Set by `--steps`.
    steps: Option<StepFilter>,
    step_layout: Layout<StepGetter>,
    format: Option<Format>,
    layout: Layout<Getter>,
    /// The format, unless the user gives one.
    preset: &'static str,
    /// The fields to sort by, and whether each is descending.
    order: Vec<(Getter, bool)>,
    ungroups: bool,
    omits_header: bool,
    clock: Clock,
}

impl Squeue {
    /// Parses the arguments after the command's name, and the `SQUEUE_*` variables.
    ///
    /// # Errors
    /// If an option is unknown, unsupported or invalid, or asks for help.
    pub fn parse(args: &[String], env: &Environment, clock: Clock) -> Result<Squeue, UsageError> {
        let mut command = Squeue { clock, preset: DEFAULT_FORMAT, ..Squeue::default() };
        SYNTAX.read_environment(&mut command, env, "SQUEUE_", VARIABLES)?;
        for word in SYNTAX.parse(&mut command, args)? {
            if command.steps.is_none() {
                return Err(UsageError::UnexpectedArgument(word));
            }
            command.select_steps(&word).map_err(|it| UsageError::invalid("--steps", &word, it))?;
        }
        match command.steps {
            Some(_) => command.step_layout = Layout::new(STEP_FIELDS, command.format.take(), STEP_FORMAT)?,
            None => command.layout = Layout::new(FIELDS, command.format.take(), command.preset)?,
        }
        Ok(command)
    }

    /// Returns the query whose result [`Squeue::render`] takes.
    pub fn query(&self) -> Query {
        let filter = self.selection.filter.clone();
        let ended_since = filter.states.iter().any(|it| it.is_terminal()).then(|| self.clock.recently());
        Query { filter, ended_since, ..Query::default() }
    }

    /// Returns the command's output.
    pub fn render(&self, listing: &Listing) -> String {
        let mut records = Record::all(listing, self.clock);
        records.retain(|it| self.selection.matches(it));
        records.sort_by_key(|it| (state_names(it.row.state)[1], Reverse(it.priority())));
        if self.ungroups {
            records = records.into_iter().flat_map(Record::ungrouped).collect();
        }
        for (get, is_descending) in self.order.iter().rev() {
            records.sort_by(|a, b| {
                if *is_descending { compare(&get(b), &get(a)) } else { compare(&get(a), &get(b)) }
            });
        }
        let table = match &self.steps {
            Some(filter) => self.render_steps(&records, filter),
            None => self.layout.render(&records, !self.omits_header, |get, record| get(record)),
        };
        let is_dated = !self.omits_header && (self.preset == LONG_FORMAT || self.interval.is_some());
        if is_dated { self.clock.heading() + &table } else { table }
    }

    fn render_steps(&self, records: &[Record], filter: &StepFilter) -> String {
        let mut steps: Vec<_> = records.iter().copied().flat_map(Step::all).collect();
        steps.retain(|step| !step.row.state.is_terminal() && filter.matches(&step.record, &step.suffix));
        for of_job in steps.chunk_by_mut(|a, b| a.record.id() == b.record.id()) {
            of_job.sort_by_key(|step| step.suffix == ".batch");
        }
        self.step_layout.render(&steps, !self.omits_header, |get, step| get(step))
    }

    fn select_steps(&mut self, ids: &str) -> Result<(), ValueError> {
        let filter = self.steps.get_or_insert_default();
        if !ids.is_empty() {
            self.selection.filter.jobs.extend(filter.add(ids)?);
        }
        Ok(())
    }

    fn set_order(&mut self, text: &str) -> Result<(), ValueError> {
        let key =
            |it: &String| Ok((by_letter(FIELDS, it.trim_start_matches(['+', '-']))?.3, it.starts_with('-')));
        set(&mut self.order, list(text)?.iter().map(key).collect::<Result<_, ValueError>>()?)
    }
}

fn nodes_or_reason(record: &Record) -> String {
    match record.row.state {
        State::Pending | State::Failed | State::Timeout | State::OutOfMemory => {
            format!("({})", record.reason())
        }
        _ => record.node_list(),
    }
}

/// Orders IDs, counts, sizes and durations by value, and other texts alphabetically after them.
fn compare(a: &str, b: &str) -> Ordering {
    let key = |text: &str| {
        let size = || Some((0, vec![crate::values::mebibytes(text).ok()?]));
        let numbers = text.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse().ok());
        let n_units = if text.contains(':') { text.matches([':', '-']).count() } else { 0 };
        let is_numeric = text.starts_with(|it: char| it.is_ascii_digit());
        (!is_numeric, size().or_else(|| is_numeric.then(|| (n_units, numbers.collect()))))
    };
    (key(a), a).cmp(&(key(b), b))
}
