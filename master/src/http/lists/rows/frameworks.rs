//! Frameworks, with those that ended as far as they are remembered.

use std::borrow::Cow;

use super::amount;
use crate::cluster::frameworks::{Framework, roles_of};
use crate::http::lists::Seen;
use crate::http::lists::summary::Totals;
use crate::http::lists::value::{Row, Value};

#[derive(Clone, Copy)]
pub(crate) struct FrameworkRow<'a> {
    pub(crate) framework: &'a Framework,
    totals: Totals,
    /// Since when it is disconnected, in seconds since 1970.
    away: Option<f64>,
}

pub(in crate::http::lists) fn frameworks(seen: &Seen) -> impl Iterator<Item = FrameworkRow<'_>> {
    let totals = Totals::of(&seen.snapshot);
    let all = seen.snapshot.frameworks.values().chain(&seen.snapshot.completed);
    all.map(move |framework| FrameworkRow { framework, totals, away: seen.since.disconnected(framework) })
}

impl<'a> FrameworkRow<'a> {
    pub(crate) fn state(&self) -> &'static str {
        let framework = self.framework;
        if framework.unregistered.is_some() {
            "ended"
        } else if !framework.is_connected() {
            "disconnected"
        } else if framework.active {
            "connected"
        } else {
            "deactivated"
        }
    }

    fn used(&self, name: &str) -> f64 {
        self.framework.used.values().map(|used| amount(used, name)).sum()
    }

    /// When it is removed, unless it comes back. A new leader sets no such time for frameworks that it has not met.
    fn ends(&self) -> Option<f64> {
        let waits = self.state() == "disconnected" && !self.framework.recovered;
        self.away.filter(|_| waits).map(|since| since + self.framework.info.failover_timeout())
    }

    /// The largest part of any resource of the cluster that it uses.
    fn share(&self) -> f64 {
        let share = |(name, total): (&str, f64)| if total > 0.0 { self.used(name) / total } else { 0.0 };
        self.totals.amounts().map(share).into_iter().fold(0.0, f64::max)
    }
}

impl<'a> Row<'a> for FrameworkRow<'a> {
    const COLUMNS: &'static [&'static str] = &[
        "id",
        "name",
        "state",
        "since",
        "roles",
        "user",
        "principal",
        "host",
        "tasks",
        "cpus",
        "mem",
        "disk",
        "gpus",
        "share",
        "offers",
        "offered",
        "url",
        "ends",
    ];
    const ORDER: &'static str = "name";
    const FACETS: &'static [&'static str] = &["state"];
    const STATE_NAMES: &'static [&'static str] = &["connected", "disconnected", "deactivated", "ended"];

    fn value(&self, column: &str) -> Value<'a> {
        let it = self.framework;
        match column {
            "id" => Value::text(it.id.as_str()),
            "name" => Value::filled(&it.info.name),
            "state" => Value::text(self.state()),
            "since" => {
                let at = it.unregistered.or(it.reregistered).unwrap_or(it.registered);
                Value::time(Some(at.as_secs_f64()))
            }
            "roles" => {
                let roles = roles_of(&it.info, it.capabilities);
                Value::Texts(roles.into_iter().map(Cow::Owned).collect())
            }
            "user" => Value::filled(&it.info.user),
            "principal" => Value::filled(it.info.principal()),
            "host" => Value::filled(it.info.hostname()),
            "tasks" => Value::Count(it.tasks.len() + it.unreachable_tasks.len()),
            "cpus" | "mem" | "disk" | "gpus" => Value::Number(self.used(column)),
            "share" => Value::Number(self.share()),
            "offers" => Value::Count(it.offers.len()),
            "offered" => Value::time(it.offered.map(|at| at.as_secs_f64())),
            "url" => Value::filled(it.info.webui_url()),
            "ends" => Value::time(self.ends()),
            _ => Value::Absent,
        }
    }
}
