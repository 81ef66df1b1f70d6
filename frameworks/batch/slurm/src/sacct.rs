//! `sacct`: current and past jobs, with their steps. `sstat` shows the same fields for running steps.

use mesos_api::Timestamp;
use mesos_batch_api::{Listing, Query, State, StepRow, hostlist};

use crate::getopt::{Flag, Syntax, add, set};
use crate::layout::{UNITS, or, size_in};
use crate::record::{OUT_OF_MEMORY_CODE, Record, Selection, exit_code, state_names};
use crate::step::{Step, StepFilter};
use crate::table::{Style, Table, name_and_width};
use crate::time::{cpu_time, duration};
use crate::values::list;
use crate::{Clock, Environment, UsageError, ValueError};

/// A field: its name, its default width (negative aligns left), and the function that computes it.
#[derive(Clone, Copy)]
struct Field(&'static str, i16, fn(&Line) -> String);

const DEFAULT_FORMAT: &str = "JobID,JobName,Partition,Account,AllocCPUS,State,ExitCode";
const LONG_FORMAT: &str = "JobID,JobIDRaw,JobName,Partition,MaxRSS,AveCPU,NTasks,AllocCPUS,Elapsed,State,ExitCode,ReqMem,ReqTRES,AllocTRES";

#[rustfmt::skip]
const FIELDS: &[Field] = &[
    Field("Account", 10, |l| l.record.job.spec.account.clone()),
    Field("AllocCPUS", 10, |l| l.n_cpus().to_string()),
    Field("AllocNodes", 10, |l| l.n_nodes().to_string()),
    Field("AllocTRES", 10, |l| l.of_job(|r| r.started_at().map(|_| r.tres(l.unit)).unwrap_or_default())),
    Field("AveCPU", 10, |l| l.of_step(|it| duration(it.usage.cpu_ms / 1000 / u64::from(it.tasks.max(1))))),
    Field("Comment", 14, |l| l.of_job(|r| r.job.spec.comment.clone())),
    Field("CPUTime", 10, |l| duration(l.n_cpus() * l.elapsed_secs())),
    Field("CPUTimeRAW", 10, |l| (l.n_cpus() * l.elapsed_secs()).to_string()),
    Field("DerivedExitCode", 15, |l| l.of_job(|r| r.row.steps.iter().map(|it| &it.exit).max_by_key(|it| it.status()).map_or("0:0".into(), exit_code))),
    Field("Elapsed", 10, |l| duration(l.elapsed_secs())),
    Field("ElapsedRaw", 10, |l| l.elapsed_secs().to_string()),
    Field("End", 19, |l| l.time(l.ended_at())),
    Field("ExitCode", 8, |l| l.exit_code()),
    Field("JobID", -12, |l| l.record.id() + l.suffix),
    Field("JobIDRaw", -12, |l| l.record.row.raw_id.to_string() + l.suffix),
    Field("JobName", 10, |l| l.step.map_or(&l.record.job.spec.name, |it| &it.name).clone()),
    Field("MaxRSS", 10, |l| l.of_step(|it| size_in(it.usage.peak_memory_kib, l.unit.unwrap_or('K')))),
    Field("NCPUS", 10, |l| l.n_cpus().to_string()),
    Field("NNodes", 8, |l| l.n_nodes().to_string()),
    Field("NodeList", 15, |l| l.step.map_or_else(|| or(&l.record.node_list(), "None assigned"), |it| hostlist::fold(&it.hosts))),
    Field("NTasks", 8, |l| l.step.map(|it| it.tasks.to_string()).unwrap_or_default()),
    Field("Partition", 10, |l| l.of_job(|r| r.partition())),
    Field("Priority", 10, |l| l.of_job(|r| r.priority().to_string())),
    Field("QOS", 10, |l| l.of_job(|_| "normal".into())),
    Field("Reason", 22, |l| l.of_job(|r| format!("{:?}", r.row.reason))),
    Field("ReqCPUS", 8, |l| l.n_cpus().to_string()),
    Field("ReqMem", 10, |l| l.of_job(|r| r.total_memory(l.unit))),
    Field("ReqNodes", 8, |l| l.n_nodes().to_string()),
    Field("ReqTRES", 10, |l| l.of_job(|r| r.tres(l.unit))),
    Field("Start", 19, |l| l.record.clock.format(l.started_at(), if l.ended_at().is_some() { "None" } else { "Unknown" })),
    Field("State", 10, |l| l.state()),
    Field("Submit", 19, |l| l.time(Some(l.step.map_or(l.record.job.submitted_at, |it| it.started_at)))),
    Field("SystemComment", 15, |l| l.of_job(|r| r.row.message.clone())),
    Field("Timelimit", 10, |l| l.of_job(|r| r.time_limit(duration))),
    Field("TimelimitRaw", 10, |l| l.of_job(|r| r.time_limit(|secs| secs.div_ceil(60).to_string()))),
    Field("TotalCPU", 10, |l| cpu_time(l.step.map_or(&l.record.row.usage, |it| &it.usage).cpu_ms)),
    Field("UID", 6, |l| l.of_job(|r| r.uid())),
    Field("User", 9, |l| l.of_job(|r| r.job.owner.name().to_owned())),
    Field("WorkDir", 20, |l| l.of_job(|r| r.job.directory.clone())),
    // Common in formats that users copy. They are not measured, and blank as in a Slurm that has no sample of them.
    Field("AveRSS", 10, |_| String::new()),
    Field("AveVMSize", 10, |_| String::new()),
    Field("MaxDiskRead", 12, |_| String::new()),
    Field("MaxDiskWrite", 12, |_| String::new()),
    Field("MaxVMSize", 10, |_| String::new()),
];

#[rustfmt::skip]
const SYNTAX: Syntax<Sacct> = Syntax {
    usage: "sacct [OPTIONS]\n\nLists jobs and their steps: by default, your own since midnight.",
    flags: &[&[
        Flag("-j --jobs --job=IDS", "only these jobs or steps, however old", |o, v| add(&mut o.selection.filter.jobs, o.steps.add(v)?)),
        Flag("-u --user --uid=USERS", "jobs of these users", |o, v| add(&mut o.selection.filter.users, list(v)?)),
        Flag("-a --allusers", "jobs of all users (default for root)", |o, _| set(&mut o.is_for_all_users, true)),
        Flag("--name=NAMES", "only jobs with these names", |o, v| add(&mut o.selection.filter.names, list(v)?)),
        Flag("-s --state=STATES", "only these states", |o, v| o.selection.set_states(v)),
        Flag("-r --partition=NAMES", "only these partitions", |o, v| add(&mut o.selection.filter.partitions, list(v)?)),
        Flag("-A --accounts=NAMES", "only these accounts", |o, v| add(&mut o.selection.accounts, list(v)?)),
        Flag("-N --nodelist=HOSTS", "only jobs on these nodes", |o, v| add(&mut o.selection.hosts, hostlist::expand(v)?)),
        Flag("-M --clusters=NAME", "must be `all` or this cluster", |o, v| set(&mut o.clusters, list(v)?)),
        Flag("-S --starttime=TIME", "omit jobs that ended earlier", |o, v| set(&mut o.start, Some(o.clock.parse(v)?))),
        Flag("-E --endtime=TIME", "omit jobs that were submitted later", |o, v| set(&mut o.end, Some(o.clock.parse(v)?))),
        Flag("-X --allocations", "omit steps", |o, _| set(&mut o.omits_steps, true)),
        Flag("-o --format --fields=FIELDS", "fields, as in JobID,State%20", |o, v| add(&mut o.fields, fields(v)?)),
        Flag("-b --brief", "the same as -o JobID,State,ExitCode", |o, _| add(&mut o.fields, fields("JobID,State,ExitCode")?)),
        Flag("-l --long", "show resources and usage too", |o, _| add(&mut o.fields, fields(LONG_FORMAT)?)),
        Flag("--units=K|M|G|T|P", "the unit of sizes", |o, v| set(&mut o.unit, Some(unit(v)?))),
        Flag("-D --duplicates", "list all attempts of a job", |o, _| set(&mut o.wants_all_attempts, true)),
        Flag("-e --helpformat", "list the fields", |o, _| set(&mut o.lists_fields, true)),
        Flag("-n --noheader", "omit the header", |o, _| set(&mut o.table.omits_header, true)),
        Flag("-P --parsable2", "separate fields by |", |o, _| set(&mut o.table.style, Style::Separated)),
        Flag("-p --parsable", "end each field with |", |o, _| set(&mut o.table.style, Style::Terminated)),
        Flag("--delimiter=TEXT", "use this instead of |", |o, v| set(&mut o.table.delimiter, Some(v.into()))),
    ]],
    ignored: &["-L --allclusters", "--local", "-v --verbose"],
    unsupported: "-B --batch-script, -c --completion, --env-vars, -g --group, --json, --noconvert, \
        -q --qos, -T --truncate, -W --wckeys, --yaml",
    permutes: true,
};

#[rustfmt::skip]
const SSTAT: Syntax<Sacct> = Syntax {
    usage: "sstat [OPTIONS] [IDS]\n\nShows what running steps have used, as of at most 30 s ago.",
    flags: &[&[
        Flag("-j --jobs=IDS", "these jobs or steps", |o, v| add(&mut o.selection.filter.jobs, o.steps.add(v)?)),
        Flag("-a --allsteps", "all steps of a job, instead of its first", |o, _| set(&mut o.has_all_steps, true)),
        Flag("-o --format --fields=FIELDS", "fields, as in JobID,MaxRSS", |o, v| add(&mut o.fields, fields(v)?)),
        Flag("-n --noheader", "omit the header", |o, _| set(&mut o.table.omits_header, true)),
        Flag("-P --parsable2", "separate fields by |", |o, _| set(&mut o.table.style, Style::Separated)),
        Flag("-p --parsable", "end each field with |", |o, _| set(&mut o.table.style, Style::Terminated)),
    ]],
    ignored: &["-v --verbose"],
    unsupported: "--noconvert, -i --pidformat",
    permutes: true,
};

/// A parsed `sstat` command.
pub struct Sstat(Sacct);

impl Sstat {
    /// Parses the arguments after the command's name.
    ///
    /// # Errors
    /// If an option is unknown, unsupported or invalid, or no job is named.
    pub fn parse(args: &[String], clock: Clock) -> Result<Sstat, UsageError> {
        let mut command = Sacct { clock, ..Sacct::default() };
        for word in SSTAT.parse(&mut command, args)? {
            let jobs = command.steps.add(&word).map_err(|it| UsageError::invalid("job id", &word, it))?;
            command.selection.filter.jobs.extend(jobs);
        }
        if command.selection.filter.jobs.is_empty() {
            return Err(UsageError::Incomplete("expected a job or a step, as in `sstat -j 12`"));
        } else if command.fields.is_empty() {
            command.fields = fields("JobID,MaxRSS,AveCPU,NTasks").unwrap_or_default();
        }
        Ok(Sstat(command))
    }

    /// Returns the query whose result [`Sstat::render`] takes.
    pub fn query(&self) -> Query {
        Query { filter: self.0.selection.filter.clone(), ..Query::default() }
    }

    /// Returns the command's output, or `None` if no such step runs.
    pub fn render(&self, listing: &Listing) -> Option<String> {
        let (Sstat(command), mut lines) = (self, String::new());
        for record in &command.records(listing) {
            let mut steps = Vec::from_iter(Step::all(*record));
            steps.retain(|it| !it.row.state.is_terminal() && command.steps.matches(record, &it.suffix));
            if !command.has_all_steps {
                steps.sort_by_key(|it| it.suffix == ".batch");
                steps.truncate(1);
            }
            for Step { row, suffix, .. } in &steps {
                let line = Line { record, step: Some(row), suffix, unit: None, is_live: true };
                lines += &command.table.line(command.fields.iter().map(|it| (it.2(&line), it.1)));
            }
        }
        (!lines.is_empty())
            .then(|| command.table.header(command.fields.iter().map(|it| (it.0, it.1))) + &lines)
    }
}

/// A parsed `sacct` command.
#[derive(Default)]
pub struct Sacct {
    /// `--clusters`.
    pub clusters: Vec<String>,
    selection: Selection,
    steps: StepFilter,
    unit: Option<char>,
    wants_all_attempts: bool,
    is_for_all_users: bool,
    start: Option<Timestamp>,
    end: Option<Timestamp>,
    omits_steps: bool,
    has_all_steps: bool,
    lists_fields: bool,
    fields: Vec<Field>,
    table: Table,
    clock: Clock,
}

impl Sacct {
    /// Parses the arguments after the command's name, and `SACCT_FORMAT`.
    ///
    /// # Errors
    /// If an option is unknown, unsupported or invalid, or asks for help.
    pub fn parse(args: &[String], env: &Environment, clock: Clock) -> Result<Sacct, UsageError> {
        let mut command = Sacct { clock, ..Sacct::default() };
        SYNTAX.parse_options(&mut command, args)?;
        if command.lists_fields {
            return Err(UsageError::Information(field_names("\n")));
        }
        if command.fields.is_empty() {
            let format = env.get("SACCT_FORMAT").map_or(DEFAULT_FORMAT, String::as_str);
            command.fields = fields(format).map_err(|it| UsageError::invalid("SACCT_FORMAT", format, it))?;
        }
        Ok(command)
    }

    /// Returns the query whose result [`Sacct::render`] takes.
    pub fn query(&self, is_root: bool) -> Query {
        let mut filter = self.selection.filter.clone();
        filter.is_mine =
            !is_root && !self.is_for_all_users && filter.users.is_empty() && filter.jobs.is_empty();
        if filter.states.contains(&State::Running) {
            filter.states.push(State::Completing);
        }
        let midnight = || filter.jobs.is_empty().then(|| self.clock.parse("today").ok())?;
        let ended_since = Some(self.start.or_else(midnight).unwrap_or_default());
        // The end includes its whole second. `now` is no bound, so that a slow clock on this machine hides no new job.
        let submitted_until = self.end.map(|it| it.after_secs(1)).filter(|it| *it < self.clock.now);
        Query {
            filter,
            ended_since,
            submitted_until,
            has_earlier_attempts: self.wants_all_attempts,
            ..Query::default()
        }
    }

    /// Returns the command's output.
    pub fn render(&self, listing: &Listing) -> String {
        let mut text = self.table.header(self.fields.iter().map(|it| (it.0, it.1)));
        for record in &self.records(listing) {
            let steps: Vec<_> = if self.omits_steps { Vec::new() } else { Step::all(*record).collect() };
            let parts = [(None, "")].into_iter().chain(steps.iter().map(|it| (Some(&it.row), &*it.suffix)));
            for (step, suffix) in parts.filter(|(_, suffix)| self.steps.matches(record, suffix)) {
                let line = Line { record, step, suffix, unit: self.unit, is_live: false };
                text += &self.table.line(self.fields.iter().map(|it| (it.2(&line), it.1)));
            }
        }
        text
    }

    fn records<'a>(&self, listing: &'a Listing) -> Vec<Record<'a>> {
        Record::all(listing, self.clock).into_iter().filter(|it| self.selection.matches(it)).collect()
    }
}

fn unit(text: &str) -> Result<char, ValueError> {
    let letter = text.to_ascii_uppercase().trim_end_matches('B').parse().ok();
    letter.filter(|it: &char| UNITS.contains(*it)).ok_or(ValueError::Expected("K, M, G, T or P"))
}

fn field_names(separator: &str) -> String {
    FIELDS.iter().map(|it| it.0).collect::<Vec<_>>().join(separator)
}

/// Parses a list of `NAME[%WIDTH]`. A name may be abbreviated.
fn fields(text: &str) -> Result<Vec<Field>, ValueError> {
    let field = |item: &String| {
        let (name, width) = name_and_width(item)?;
        let field =
            FIELDS.iter().find(|it| it.0.get(..name.len()).is_some_and(|it| it.eq_ignore_ascii_case(name)));
        let field =
            field.ok_or_else(|| ValueError::Field { name: name.to_owned(), known: field_names(" ") })?;
        Ok(Field(field.0, width.unwrap_or(field.1), field.2))
    };
    list(text)?.iter().map(field).collect()
}

/// A job, or one of its steps.
struct Line<'a> {
    record: &'a Record<'a>,
    step: Option<&'a StepRow>,
    /// What follows the job's ID.
    suffix: &'a str,
    /// `--units`.
    unit: Option<char>,
    /// Whether this is a line of `sstat`.
    is_live: bool,
}

impl Line<'_> {
    /// Computes a field that is blank for steps.
    fn of_job(&self, get: impl Fn(&Record) -> String) -> String {
        if self.step.is_some() { String::new() } else { get(self.record) }
    }

    /// Computes a field that is blank for jobs, and in `sacct` for running steps.
    fn of_step(&self, get: impl Fn(&StepRow) -> String) -> String {
        self.step.filter(|it| it.ended_at.is_some() || self.is_live).map(get).unwrap_or_default()
    }

    fn state(&self) -> String {
        let row = self.record.row;
        match self.step.map_or((row.state, row.cancelled_by), |it| (it.state, None)) {
            (State::Cancelled, None) if self.record.is_earlier && self.step.is_none() => {
                "REQUEUED".to_owned()
            }
            (State::Cancelled, Some(uid)) => format!("CANCELLED by {uid}"),
            // Slurm's accounting has no COMPLETING, and submitit would take it for a terminal state.
            (State::Completing, _) => "RUNNING".to_owned(),
            (state, _) => state_names(state)[0].to_owned(),
        }
    }

    fn exit_code(&self) -> String {
        match self.step {
            None => self.record.exit_code(),
            Some(step) if step.state == State::OutOfMemory => OUT_OF_MEMORY_CODE.to_owned(),
            Some(step) => exit_code(&step.exit),
        }
    }

    fn n_cpus(&self) -> u64 {
        self.step.map_or(self.record.n_cpus(), |it| it.cpus.ceil() as u64)
    }

    fn n_nodes(&self) -> u64 {
        self.step.map_or(self.record.n_nodes(), |it| it.hosts.len() as u64)
    }

    fn started_at(&self) -> Option<Timestamp> {
        self.step.map(|it| it.started_at).or(self.record.started_at())
    }

    fn ended_at(&self) -> Option<Timestamp> {
        self.step.and_then(|it| it.ended_at).or(self.record.row.ended_at)
    }

    fn elapsed_secs(&self) -> u64 {
        self.started_at()
            .map_or(0, |start| self.ended_at().unwrap_or(self.record.clock.now).secs_since(start))
    }

    fn time(&self, time: Option<Timestamp>) -> String {
        self.record.clock.format(time, "Unknown")
    }
}
