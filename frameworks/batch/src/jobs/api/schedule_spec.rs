//! Schedules in Metronome's JSON format.

use mesos_api::Timestamp;
use mesos_services::definition::Invalid;
use serde::{Deserialize, Serialize};

use crate::jobs::core::{DayMatch, Recurrence, Schedule};

/// Formats a time as Metronome does: `2016-07-15T13:02:59.735+0000`.
pub(super) fn time(at: Timestamp) -> String {
    at.to_string().replace('Z', "+0000")
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ScheduleSpec {
    #[serde(default = "ScheduleSpec::default_id")]
    pub(super) id: String,
    cron: String,
    /// Not in Metronome, which always needs both days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    day_match: Option<DayMatch>,
    #[serde(default = "utc", alias = "timeZone")]
    timezone: String,
    #[serde(default = "starting_deadline")]
    starting_deadline_seconds: u64,
    #[serde(default = "allow")]
    concurrency_policy: String,
    #[serde(default = "ScheduleSpec::enabled")]
    enabled: bool,
    /// Response-only, but accepted because clients round-trip responses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    next_run_at: Option<String>,
}

fn utc() -> String {
    "UTC".to_owned()
}

fn starting_deadline() -> u64 {
    900
}

fn allow() -> String {
    "ALLOW".to_owned()
}

impl ScheduleSpec {
    fn enabled() -> bool {
        true
    }

    fn default_id() -> String {
        "default".to_owned()
    }

    /// Keeps the meaning of an unchanged expression, since Metronome's clients do not see `dayMatch`.
    pub(super) fn keep_day_match(&mut self, old: &[Schedule]) {
        if let Some(Recurrence::Cron { cron, days, .. }) =
            old.iter().find(|it| it.id == self.id).map(|it| &it.when)
            && *cron == self.cron
        {
            self.day_match.get_or_insert(*days);
        }
    }

    /// Validates the schedule. `path` is its JSON path within the definition.
    ///
    /// # Errors
    ///
    /// Reports the first invalid field.
    pub(super) fn into_schedule(self, path: &str) -> Result<Schedule, Invalid> {
        let may_overlap = match self.concurrency_policy.as_str() {
            // `dcos job` sends an empty string for an unset policy.
            "ALLOW" | "" => true,
            "FORBID" => false,
            _ => {
                return Err(Invalid::value(format!("{path}/concurrencyPolicy"), "must be ALLOW or FORBID"));
            }
        };
        if self.id.is_empty() || self.id.contains('/') {
            return Err(Invalid::value(format!("{path}/id"), "must be a name without /"));
        }
        if self.starting_deadline_seconds == 0 {
            return Err(Invalid::value(format!("{path}/startingDeadlineSeconds"), "is less than 1"));
        }
        let when = Recurrence::cron(&self.cron, &self.timezone, self.day_match.unwrap_or(DayMatch::Both))
            .map_err(|why| Invalid::value(format!("{path}/cron"), why.to_string()))?;
        Ok(Schedule {
            id: self.id,
            when,
            deadline_secs: self.starting_deadline_seconds,
            may_overlap,
            is_enabled: self.enabled,
            due: None,
            past: Default::default(),
        })
    }

    /// An ISO 8601 repeating interval has no cron equivalent, so it is shown in the `cron` field as is.
    pub(super) fn of(schedule: &Schedule, with_extensions: bool) -> ScheduleSpec {
        let (cron, timezone) = match &schedule.when {
            Recurrence::Cron { cron, zone, .. } => (cron.clone(), zone.clone()),
            when @ Recurrence::Repeat { zone, .. } => {
                (when.to_iso(schedule.due).unwrap_or_default(), zone.clone().unwrap_or_else(utc))
            }
        };
        ScheduleSpec {
            id: schedule.id.clone(),
            cron,
            day_match: match schedule.when {
                Recurrence::Cron { days, .. } if with_extensions => Some(days),
                _ => None,
            },
            timezone,
            starting_deadline_seconds: schedule.deadline_secs,
            concurrency_policy: if schedule.may_overlap { "ALLOW" } else { "FORBID" }.to_owned(),
            enabled: schedule.is_enabled,
            next_run_at: schedule.due.map(time),
        }
    }

    pub(super) fn disabled(self) -> ScheduleSpec {
        ScheduleSpec { enabled: false, next_run_at: None, ..self }
    }
}
