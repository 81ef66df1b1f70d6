//! Role rows, as reported by the allocator.

use std::borrow::Cow;

use mesos_allocator::explain::{RoleTree, RoleView};
use mesos_api::views;

use crate::lists::value::{Row, columns};

#[derive(Clone, Copy)]
pub(crate) struct RoleRow<'a>(&'a RoleView);

pub(crate) fn roles(tree: &RoleTree) -> impl Iterator<Item = RoleRow<'_>> {
    tree.roles.iter().map(RoleRow)
}

impl<'a> Row<'a> for RoleRow<'a> {
    const ID: &'static str = "name";
    const ORDER: &'static str = "name";
    const WORDS: &'static [&'static str] = &["name"];

    columns!(row => views::RoleRow<'a> {
        name: Text = Cow::from(&*row.0.name);
        weight: Number = row.0.weight;
        priority: Number = f64::from(row.0.priority);
        share: Number = row.0.share;
        frameworks: Count = row.0.frameworks.subscribed;
        held: Amounts = Cow::Borrowed(&row.0.offered_or_allocated);
        reserved: Amounts = Cow::Borrowed(&row.0.reserved);
        consumed: Amounts = Cow::Borrowed(&row.0.offered_or_consumed);
        guaranteed: Amounts = row.0.quota.as_ref().map(|quota| Cow::Borrowed(&quota.guarantees));
        missing: Amounts = row.0.quota.as_ref().map(|quota| Cow::Borrowed(&quota.missing));
        limits: Amounts = row.0.quota.as_ref().map(|quota| Cow::Borrowed(&quota.limits));
    });
}
