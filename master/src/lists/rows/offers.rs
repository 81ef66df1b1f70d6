//! Rows for outstanding offers.

use std::borrow::Cow;

use mesos_api::views;

use super::{amount, attribute};
use crate::OfferRecord;
use crate::Snapshot;
use crate::lists::value::{Row, Value, columns, non_empty, time};

#[derive(Clone, Copy)]
pub(crate) struct OfferRow<'a> {
    snapshot: &'a Snapshot,
    offer: &'a OfferRecord,
}

pub(crate) fn offers(snapshot: &Snapshot) -> impl Iterator<Item = OfferRow<'_>> {
    snapshot.offers.values().map(move |offer| OfferRow { snapshot, offer })
}

impl<'a> Row<'a> for OfferRow<'a> {
    const ORDER: &'static str = "since";
    const WORDS: &'static [&'static str] = &["id", "framework", "agent"];
    const FACETS: &'static [&'static str] = &["framework", "role"];
    const HAS_ATTRIBUTES: bool = true;

    columns!(row => views::OfferRow<'a> {
        id: Text = Cow::from(row.offer.id().as_str());
        framework: Text = row.snapshot.frameworks.get(row.offer.framework_id()).and_then(|it| non_empty(&it.info.name));
        framework_id: Text = Cow::from(row.offer.framework_id().as_str());
        role: Text = non_empty(&row.offer.role);
        agent: Text = row.snapshot.agent_info(row.offer.agent_id()).and_then(|info| non_empty(&info.hostname));
        agent_id: Text = Cow::from(row.offer.agent_id().as_str());
        since: Time = time(Some(row.offer.made.as_secs_f64()));
        cpus: Number = amount(&row.offer.resources, "cpus");
        mem: Number = amount(&row.offer.resources, "mem");
        disk: Number = amount(&row.offer.resources, "disk");
        gpus: Number = amount(&row.offer.resources, "gpus");
    });

    fn attribute(&self, name: &str) -> Value<'a> {
        let info = self.snapshot.agent_info(self.offer.agent_id());
        info.map_or(Value::Absent, |info| attribute(info, name))
    }
}
