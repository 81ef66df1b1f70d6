//! `scancel`: cancels or signals jobs.

use mesos_batch_api::{Action, Control, Filter, JobRef, SignalTarget};
use nix::libc::SIGKILL;

use crate::getopt::{Flag, Syntax, set};
use crate::record::Selection;
use crate::values::{jobs, list, number, signal};
use crate::{UsageError, ValueError};

#[rustfmt::skip]
const SYNTAX: Syntax<Scancel> = Syntax {
    usage: "scancel [OPTIONS] [ID...]\n\nCancels or signals the jobs that match all filters. An ID is 12, 12_3, 12_[4-5], or 12.0 for a step.",
    flags: &[&[
        Flag("-u --user=USER", "jobs of this user", |o, v| set(&mut o.selection.filter.users, list(v)?)),
        Flag("--me", "your own jobs", |o, _| set(&mut o.selection.filter.is_mine, true)),
        Flag("-n --name --jobname=NAME", "jobs with this name", |o, v| set(&mut o.selection.filter.names, vec![v.into()])),
        Flag("-t --state=STATE", "PENDING or RUNNING jobs", |o, v| o.selection.set_states(v)),
        Flag("-p --partition=NAME", "jobs in this partition", |o, v| set(&mut o.selection.filter.partitions, list(v)?)),
        Flag("-M --clusters=NAME", "must be `all` or this cluster", |o, v| set(&mut o.clusters, list(v)?)),
        Flag("-s --signal=SIGNAL", "only send this signal, to the steps", |o, v| set(&mut o.signal, Some(signal(v)?))),
        Flag("-b --batch", "signal the script instead", |o, _| set(&mut o.target, SignalTarget::Main)),
        Flag("-f --full", "signal the script, its children and the steps", |o, _| set(&mut o.target, SignalTarget::All)),
    ]],
    ignored: &["--ctld", "-H --hurry", "-Q --quiet", "-v --verbose"],
    unsupported: "-A --account, -i --interactive, -w --nodelist, -q --qos, -R --reservation, --sibling, --wckey",
    permutes: true,
};

/// A parsed `scancel` command.
#[derive(Default)]
pub struct Scancel {
    /// `--clusters`.
    pub clusters: Vec<String>,
    selection: Selection,
    steps: Vec<(Vec<JobRef>, SignalTarget)>,
    signal: Option<i32>,
    target: SignalTarget,
}

impl Scancel {
    /// Parses the arguments after the command's name.
    ///
    /// # Errors
    /// If an option or an ID is invalid, or there is neither an ID nor a filter.
    pub fn parse(args: &[String]) -> Result<Scancel, UsageError> {
        let mut command = Scancel::default();
        for id in SYNTAX.parse(&mut command, args)? {
            command.add_ids(&id).map_err(|it| UsageError::invalid("job id", &id, it))?;
        }
        let selection = &command.selection;
        if selection.can_match() && selection.filter == Filter::default() && command.steps.is_empty() {
            return Err(UsageError::Incomplete("No job identification provided"));
        }
        Ok(command)
    }

    /// Returns a request for each step, and one for all whole jobs. Returns none if no job can match the filters.
    pub fn controls(&self) -> Vec<Control> {
        let (filter, signal) = (&self.selection.filter, self.signal.unwrap_or(SIGKILL));
        let of_steps = self.steps.iter().cloned().map(|(jobs, target)| {
            Control::new(Filter { jobs, ..filter.clone() }, Action::Signal { signal, target })
        });
        // In scancel(1), SIGKILL is the default signal, and stands for cancellation.
        let cancels = self.signal.is_none() || (signal == SIGKILL && self.target != SignalTarget::Main);
        let action = if cancels { Action::Cancel } else { Action::Signal { signal, target: self.target } };
        let of_jobs =
            (self.steps.is_empty() || !filter.jobs.is_empty()).then(|| Control::new(filter.clone(), action));
        of_steps.chain(of_jobs).filter(|_| self.selection.can_match()).collect()
    }

    fn add_ids(&mut self, text: &str) -> Result<(), ValueError> {
        for id in list(&text.replace(char::is_whitespace, ","))? {
            match id.split_once('.') {
                Some((job, "batch")) => self.steps.push((jobs(job)?, SignalTarget::Main)),
                Some((job, step)) => self.steps.push((jobs(job)?, SignalTarget::Step(number(step)?))),
                None => self.selection.filter.jobs.extend(jobs(&id)?),
            }
        }
        Ok(())
    }
}
