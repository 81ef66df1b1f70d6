//! The JSON of `/state` and similar endpoints: tasks, frameworks, commands, attributes, resources.

mod framework;
mod task;

pub use framework::framework_info;
use mesos_api::resources::{Resources, to_endpoint};
use mesos_api::secrets::HideSecrets;
use mesos_api::v1::value::Type;
use mesos_api::v1::{Attribute, CommandInfo, Resource};
pub use task::task;

use crate::json::Object;

/// Converts resources to messages with both the old and the new reservation format, because some tools
/// support only one.
pub fn full_resources(resources: &Resources) -> Vec<Resource> {
    let mut messages = resources.to_messages();
    messages.iter_mut().for_each(to_endpoint);
    messages
}

/// Writes the attributes of an agent as the fields of `object`, and closes it.
pub fn attributes(mut object: Object<'_>, attributes: &[Attribute]) {
    for attribute in attributes {
        let name = attribute.name.as_str();
        match attribute.r#type() {
            Type::Scalar => {
                object.serialize(name, &attribute.scalar.as_ref().map_or(0.0, |scalar| scalar.value));
            }
            Type::Text => object.field(name, attribute.text.as_ref().map_or("", |text| text.value.as_str())),
            Type::Ranges => {
                let ranges = attribute.ranges.iter().flat_map(|it| &it.range);
                let text: Vec<_> = ranges.map(|range| format!("{}-{}", range.begin, range.end)).collect();
                object.field(name, &format!("[{}]", text.join(", ")));
            }
            Type::Set => {
                let items = attribute.set.as_ref().map(|set| set.item.join(", ")).unwrap_or_default();
                object.field(name, &format!("{{{items}}}"));
            }
        }
    }
    object.end();
}

/// Writes a command as the fields of `object`, and closes it.
pub fn command(mut object: Object<'_>, command: &CommandInfo) {
    object.optional("shell", command.shell.as_ref());
    object.optional("value", command.value.as_ref());
    object.serialize("argv", &command.arguments);
    object.optional("environment", command.environment.clone().map(HideSecrets::without_secrets).as_ref());
    let mut uris = object.array("uris");
    for uri in &command.uris {
        let mut shown = uris.object();
        shown.field("value", &uri.value);
        shown.serialize("executable", &uri.executable());
        shown.end();
    }
    uris.end();
    object.end();
}
