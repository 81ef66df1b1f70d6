//! Framework rows, including the completed frameworks that the master retains.

use std::borrow::Cow;

use mesos_api::views;

use super::amount;
use crate::Framework;
use crate::lists::ViewSnapshot;
use crate::lists::totals::Totals;
use crate::lists::value::{Row, columns, non_empty, time};

#[derive(Clone, Copy)]
pub(crate) struct FrameworkRow<'a> {
    pub(crate) framework: &'a Framework,
    totals: Totals,
    /// When the framework disconnected, in Unix seconds.
    disconnected_at: Option<f64>,
}

pub(in crate::lists) fn frameworks(seen: &ViewSnapshot) -> impl Iterator<Item = FrameworkRow<'_>> {
    let totals = Totals::of(&seen.snapshot);
    let all = seen.snapshot.frameworks.values().chain(&seen.snapshot.completed);
    all.map(move |framework| FrameworkRow {
        framework,
        totals,
        disconnected_at: seen.since.disconnected(framework).map(|at| seen.unix_secs(at)),
    })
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

    fn since(&self) -> f64 {
        let it = self.framework;
        it.unregistered.or(it.reregistered).unwrap_or(it.registered).as_secs_f64()
    }

    fn roles(&self) -> Vec<Cow<'a, str>> {
        self.framework.roles().into_iter().map(Cow::Owned).collect()
    }

    fn used(&self, name: &str) -> f64 {
        self.framework.used.values().map(|used| amount(used, name)).sum()
    }

    /// When the failover timeout expires. A new leader starts no such timer for frameworks that have not
    /// resubscribed.
    fn ends(&self) -> Option<f64> {
        let waits = self.state() == "disconnected" && !self.framework.recovered;
        self.disconnected_at.filter(|_| waits).map(|since| since + self.framework.info.failover_timeout())
    }

    /// The dominant share: the largest fraction of any cluster resource that the framework uses.
    fn share(&self) -> f64 {
        let share = |(name, total): (&str, f64)| if total > 0.0 { self.used(name) / total } else { 0.0 };
        self.totals.amounts().map(share).into_iter().fold(0.0, f64::max)
    }
}

impl<'a> Row<'a> for FrameworkRow<'a> {
    const ORDER: &'static str = "name";
    const FACETS: &'static [&'static str] = &["state"];
    const STATE_NAMES: &'static [&'static str] = &["connected", "disconnected", "deactivated", "ended"];

    columns!(row => views::FrameworkRow<'a> {
        id: Text = Cow::from(row.framework.id.as_str());
        name: Text = non_empty(&row.framework.info.name);
        state: Text = Cow::from(row.state());
        since: Time = time(Some(row.since()));
        roles: Texts = row.roles();
        user: Text = non_empty(&row.framework.info.user);
        principal: Text = non_empty(row.framework.info.principal());
        host: Text = non_empty(row.framework.info.hostname());
        tasks: Count = row.framework.tasks.len() + row.framework.unreachable_tasks.len();
        cpus: Number = row.used("cpus");
        mem: Number = row.used("mem");
        disk: Number = row.used("disk");
        gpus: Number = row.used("gpus");
        share: Number = row.share();
        offers: Count = row.framework.offers.len();
        offered: Time = time(row.framework.offered.map(|at| at.as_secs_f64()));
        url: Text = non_empty(row.framework.info.webui_url());
        ends: Time = time(row.ends());
    });
}
