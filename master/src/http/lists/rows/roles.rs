//! Roles, as the allocator describes them.

use allocator::explain::{RoleTree, RoleView};

use crate::http::lists::value::{Row, Value};

#[derive(Clone, Copy)]
pub(crate) struct RoleRow<'a>(&'a RoleView);

pub(crate) fn roles(tree: &RoleTree) -> impl Iterator<Item = RoleRow<'_>> {
    tree.roles.iter().map(RoleRow)
}

impl<'a> Row<'a> for RoleRow<'a> {
    const COLUMNS: &'static [&'static str] = &[
        "name",
        "weight",
        "share",
        "frameworks",
        "held",
        "reserved",
        "consumed",
        "guaranteed",
        "missing",
        "limits",
    ];
    const ID: &'static str = "name";
    const ORDER: &'static str = "name";
    const WORDS: &'static [&'static str] = &["name"];

    fn value(&self, column: &str) -> Value<'a> {
        let (role, quota) = (self.0, self.0.quota.as_ref());
        match column {
            "name" => Value::text(&*role.name),
            "weight" => Value::Number(role.weight),
            "share" => Value::Number(role.share),
            "frameworks" => Value::Count(role.frameworks.subscribed),
            "held" => Value::Amounts(&role.offered_or_allocated),
            "reserved" => Value::Amounts(&role.reserved),
            "consumed" => Value::Amounts(&role.offered_or_consumed),
            "guaranteed" => quota.map_or(Value::Absent, |quota| Value::Amounts(&quota.guarantees)),
            "missing" => quota.map_or(Value::Absent, |quota| Value::Amounts(&quota.missing)),
            "limits" => quota.map_or(Value::Absent, |quota| Value::Amounts(&quota.limits)),
            _ => Value::Absent,
        }
    }
}
