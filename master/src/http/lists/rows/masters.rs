//! The masters of the group.

use crate::http::lists::value::{Row, Value};
use crate::registry::MemberStatus;

#[derive(Clone, Copy)]
pub(crate) struct MasterRow<'a> {
    pub(crate) member: &'a MemberStatus,
    /// The last entry that any master has.
    last: u64,
}

pub(crate) fn masters(members: &[MemberStatus]) -> impl Iterator<Item = MasterRow<'_>> {
    let last = members.iter().filter_map(|member| member.matched).max().unwrap_or_default();
    members.iter().map(move |member| MasterRow { member, last })
}

impl MasterRow<'_> {
    /// How many entries of the log it does not have yet.
    pub(crate) fn behind(&self) -> Option<u64> {
        self.member.matched.map(|matched| self.last.saturating_sub(matched))
    }
}

impl<'a> Row<'a> for MasterRow<'a> {
    const COLUMNS: &'static [&'static str] = &["host", "state", "behind", "heard_secs_ago"];
    const ID: &'static str = "host";
    const ORDER: &'static str = "host";
    const WORDS: &'static [&'static str] = &["host"];
    const STATE_NAMES: &'static [&'static str] = &["leader", "standby", "joining"];

    fn value(&self, column: &str) -> Value<'a> {
        match column {
            "host" => Value::text(&*self.member.host_port),
            "state" => Value::text(match (self.member.leader, self.member.voter) {
                (true, _) => "leader",
                (false, true) => "standby",
                (false, false) => "joining",
            }),
            "behind" => self.behind().map_or(Value::Absent, |n| Value::Count(n as usize)),
            "heard_secs_ago" => {
                self.member.heard_ms_ago.map_or(Value::Absent, |ms| Value::Number(ms as f64 / 1000.0))
            }
            _ => Value::Absent,
        }
    }
}
