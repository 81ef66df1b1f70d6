//! The row types of the list views, and their columns.

pub(super) mod agents;
pub(super) mod frameworks;
pub(super) mod machines;
pub(super) mod masters;
mod offers;
mod roles;
mod tasks;

use std::borrow::Cow;

pub(super) use agents::agents;
pub(super) use frameworks::frameworks;
pub(super) use machines::machines;
pub(super) use masters::masters;
use mesos_api::resources::Resources;
use mesos_api::v1::AgentInfo;
use mesos_api::v1::value::Type;
pub(super) use offers::offers;
pub(super) use roles::roles;
pub(super) use tasks::{is_active, state_name, tasks};

use super::value::Value;

/// The amount of `cpus`, `mem`, `disk` or `gpus`.
pub(super) fn amount(resources: &Resources, name: &str) -> f64 {
    match name {
        "cpus" => resources.cpus(),
        "mem" => resources.mem(),
        "disk" => resources.disk(),
        _ => resources.gpus(),
    }
    .to_f64()
}

/// The value of an agent attribute. If the name occurs twice, the first occurrence wins.
fn attribute<'a>(info: &'a AgentInfo, name: &str) -> Value<'a> {
    let found = info.attributes.iter().find(|it| it.name.eq_ignore_ascii_case(name));
    found.map_or(Value::Absent, |found| Value::Text(text(found)))
}

fn text(attribute: &mesos_api::v1::Attribute) -> Cow<'_, str> {
    match attribute.r#type() {
        Type::Text => attribute.text.as_ref().map_or("", |text| &text.value).into(),
        Type::Scalar => attribute.scalar.as_ref().map_or(0.0, |scalar| scalar.value).to_string().into(),
        Type::Ranges => {
            let ranges = attribute.ranges.iter().flat_map(|it| &it.range);
            let ranges: Vec<_> = ranges.map(|range| format!("{}-{}", range.begin, range.end)).collect();
            format!("[{}]", ranges.join(", ")).into()
        }
        Type::Set => {
            let items = attribute.set.as_ref().map(|set| set.item.join(", ")).unwrap_or_default();
            format!("{{{items}}}").into()
        }
    }
}
