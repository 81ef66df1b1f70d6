//! `sprio`: the priorities of pending jobs. A priority is the job's place in the line, so it has no factors.

use mesos_batch_api::{Listing, Query, State};

use crate::getopt::{Flag, Syntax, set};
use crate::layout::{Field, Format, Layout};
use crate::record::{Record, Selection};
use crate::values::{jobs, list};
use crate::{Clock, UsageError};

type Getter = fn(&Record) -> String;

const FIELDS: &[Field<Getter>] = &[
    Field('i', "JobID", "JOBID", |r| r.row.raw_id.to_string()),
    Field('N', "Nice", "NICE", |r| r.job.spec.nice.to_string()),
    Field('r', "Partition", "PARTITION", |r| r.partition()),
    Field('u', "User", "USER", |r| r.job.owner.name().to_owned()),
    Field('Y', "Priority", "PRIORITY", |r| r.priority().to_string()),
];

#[rustfmt::skip]
const SYNTAX: Syntax<Sprio> = Syntax {
    usage: "sprio [OPTIONS]\n\nLists the jobs that wait for their turn. The highest priority is next.",
    flags: &[&[
        Flag("-j --jobs=IDS", "only these jobs", |o, v| set(&mut o.selection.filter.jobs, jobs(v)?)),
        Flag("-u --user=USERS", "only jobs of these users", |o, v| set(&mut o.selection.filter.users, list(v)?)),
        Flag("-p --partition=NAMES", "only these partitions", |o, v| set(&mut o.selection.filter.partitions, list(v)?)),
        Flag("-h --noheader", "omit the header", |o, _| set(&mut o.omits_header, true)),
        Flag("-l --long", "show users too", |o, _| set(&mut o.format, Some(Format::Letters("%.15i %9r %.8u %.10Y %.10N".into())))),
        Flag("-o --format=FORMAT", "fields by letter, as in '%i %Y'", |o, v| set(&mut o.format, Some(Format::Letters(v.into())))),
    ]],
    ignored: &["--local", "-v --verbose"],
    unsupported: "--federation, -n --norm, -S --sort, -w --weights",
    permutes: true,
};

/// A parsed `sprio` command.
#[derive(Default)]
pub struct Sprio {
    selection: Selection,
    format: Option<Format>,
    layout: Layout<Getter>,
    omits_header: bool,
}

impl Sprio {
    /// Parses the arguments after the command's name.
    ///
    /// # Errors
    /// If an option is unknown, unsupported or invalid, or asks for help.
    pub fn parse(args: &[String]) -> Result<Sprio, UsageError> {
        let mut command = Sprio::default();
        SYNTAX.parse_options(&mut command, args)?;
        command.selection.filter.states = vec![State::Pending];
        command.layout = Layout::new(FIELDS, command.format.take(), "%.15i %9r %.10Y %.10N")?;
        Ok(command)
    }

    /// Returns the query whose result [`Sprio::render`] takes.
    pub fn query(&self) -> Query {
        Query { filter: self.selection.filter.clone(), ..Query::default() }
    }

    /// Returns the command's output.
    pub fn render(&self, listing: &Listing) -> String {
        let mut records = Record::all(listing, Clock::default());
        records.retain(|it| it.row.position.is_some());
        self.layout.render(&records, !self.omits_header, |get, record| get(record))
    }
}
