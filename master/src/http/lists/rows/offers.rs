//! Outstanding offers: who has what since when.

use super::{amount, attribute};
use crate::cluster::offers::OfferRecord;
use crate::http::lists::value::{Row, Value};
use crate::http::views::Snapshot;

#[derive(Clone, Copy)]
pub(crate) struct OfferRow<'a> {
    snapshot: &'a Snapshot,
    offer: &'a OfferRecord,
}

pub(crate) fn offers(snapshot: &Snapshot) -> impl Iterator<Item = OfferRow<'_>> {
    snapshot.offers.values().map(move |offer| OfferRow { snapshot, offer })
}

impl<'a> Row<'a> for OfferRow<'a> {
    const COLUMNS: &'static [&'static str] = &[
        "id",
        "framework",
        "framework_id",
        "role",
        "agent",
        "agent_id",
        "since",
        "cpus",
        "mem",
        "disk",
        "gpus",
    ];
    const ORDER: &'static str = "since";
    const WORDS: &'static [&'static str] = &["id", "framework", "agent"];
    const FACETS: &'static [&'static str] = &["framework", "role"];
    const HAS_ATTRIBUTES: bool = true;

    fn value(&self, column: &str) -> Value<'a> {
        let it = self.offer;
        match column {
            "id" => Value::text(it.id().as_str()),
            "framework" => {
                let framework = self.snapshot.frameworks.get(it.framework_id());
                framework.map_or(Value::Absent, |framework| Value::filled(&framework.info.name))
            }
            "framework_id" => Value::text(it.framework_id().as_str()),
            "role" => Value::filled(&it.role),
            "agent" => {
                Value::filled(self.snapshot.agent_info(it.agent_id()).map_or("", |info| &info.hostname))
            }
            "agent_id" => Value::text(it.agent_id().as_str()),
            "since" => Value::time(Some(it.made.as_secs_f64())),
            "cpus" | "mem" | "disk" | "gpus" => Value::Number(amount(&it.resources, column)),
            _ => Value::Absent,
        }
    }

    fn attribute(&self, name: &str) -> Value<'a> {
        let info = self.snapshot.agent_info(self.offer.agent_id());
        info.map_or(Value::Absent, |info| attribute(info, name))
    }
}
