//! Rows for the masters in the Raft group.

use std::borrow::Cow;

use mesos_api::views;
use mesos_registry::MemberStatus;

use crate::lists::value::{Row, columns};

#[derive(Clone, Copy)]
pub(crate) struct MasterRow<'a> {
    pub(crate) member: &'a MemberStatus,
    /// The highest log index that any master has.
    last: u64,
}

pub(crate) fn masters(members: &[MemberStatus]) -> impl Iterator<Item = MasterRow<'_>> {
    let last = members.iter().filter_map(|member| member.matched).max().unwrap_or_default();
    members.iter().map(move |member| MasterRow { member, last })
}

impl MasterRow<'_> {
    /// The number of log entries by which this master lags.
    pub(crate) fn behind(&self) -> Option<u64> {
        self.member.matched.map(|matched| self.last.saturating_sub(matched))
    }
}

impl<'a> Row<'a> for MasterRow<'a> {
    const ID: &'static str = "host";
    const ORDER: &'static str = "host";
    const WORDS: &'static [&'static str] = &["host"];
    const STATE_NAMES: &'static [&'static str] = &["leader", "standby", "joining"];

    columns!(row => views::MasterRow<'a> {
        host: Text = Cow::from(&*row.member.host_port);
        state: Text = Cow::from(match (row.member.leader, row.member.voter) {
            (true, _) => "leader",
            (false, true) => "standby",
            (false, false) => "joining",
        });
        behind: Count = row.behind().map(|n| n as usize);
        heard_secs_ago: Number = row.member.heard_ms_ago.map(|ms| ms as f64 / 1000.0);
    });
}
