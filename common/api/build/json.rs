//! Generates `serde::Serialize` for every message, following Mesos's JSON mapping. The helpers are in
//! `api::json::output`.

use std::fmt::Write;

use prost_types::FieldDescriptorProto;
use prost_types::field_descriptor_proto::{Label, Type};

use crate::names;
use crate::schema::Messages;

/// Messages whose repeated fields Mesos writes even when empty. Other messages omit empty lists.
const WITH_EMPTY_LISTS: [&str; 10] = [
    "agent.Response.GetExecutors",
    "agent.Response.GetFrameworks",
    "agent.Response.GetMetrics",
    "agent.Response.GetTasks",
    "master.Response.GetAgents",
    "master.Response.GetExecutors",
    "master.Response.GetFrameworks",
    "master.Response.GetMetrics",
    "master.Response.GetOperations",
    "master.Response.GetTasks",
];
/// Repeated fields that the master never populates.
const NEVER_FILLED: [&str; 4] = ["pending_tasks", "orphan_tasks", "recovered_frameworks", "orphan_executors"];

/// Generates an `impl Serialize` per message, with fields in declaration order.
pub(crate) fn serialize(all: &Messages) -> Result<String, std::fmt::Error> {
    let mut out = String::new();
    for (name, message) in &all.messages {
        if all.map_entry(name).is_some() {
            continue;
        }
        let path = names::type_path(name);
        writeln!(
            out,
            "impl Serialize for {path} {{ fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {{"
        )?;
        let mutable = if message.field.is_empty() { "" } else { "mut " };
        writeln!(out, "let {mutable}o = Object::new(s)?;")?;
        for field in &message.field {
            writeln!(out, "{}", statement(all, name, field))?;
        }
        writeln!(out, "o.end() }} }}")?;
    }
    Ok(out)
}

/// Generates the statement that serializes one field.
fn statement(all: &Messages, message: &str, field: &FieldDescriptorProto) -> String {
    let key = format!("{:?}", field.name());
    let name = names::field(field.name());
    let deprecated = field.options.as_ref().is_some_and(|options| options.deprecated());
    let of_enum = || names::type_path(field.type_name());

    if let Some(entry) = all.map_entry(field.type_name()) {
        let value = entry.field[1].r#type();
        assert!(
            matches!(value, Type::Message | Type::String),
            "{message}.{name}: a map of {value:?} has no JSON form yet"
        );
        return format!("o.map({key}, &self.{name})?;");
    }
    if field.label() == Label::Optional && field.default_value.is_some() && !deprecated {
        return match field.r#type() {
            Type::Double => format!("o.put({key}, &Double(self.{name}()))?;"),
            Type::Enum => format!("o.put({key}, self.{name}().as_str_name())?;"),
            Type::Bytes => format!("o.put({key}, &Base64(self.{name}()))?;"),
            Type::String => format!("o.put({key}, self.{name}())?;"),
            _ => format!("o.put({key}, &self.{name}())?;"),
        };
    }
    if all.is_proto3(message) && field.label() == Label::Optional && field.r#type() != Type::Message {
        return format!("o.nonzero({key}, &self.{name})?;");
    }
    match (field.label(), field.r#type()) {
        (Label::Required, Type::Double) => format!("o.put({key}, &Double(self.{name}))?;"),
        (Label::Required, Type::Bytes) => format!("o.put({key}, &Base64(&self.{name}))?;"),
        (Label::Required, Type::Enum) => {
            format!("o.some({key}, enum_name(self.{name}, {}::as_str_name))?;", of_enum())
        }
        (Label::Required, _) => format!("o.put({key}, &self.{name})?;"),
        (Label::Optional, Type::Double) => format!("o.some({key}, self.{name}.map(Double))?;"),
        (Label::Optional, Type::Bytes) => format!("o.some({key}, self.{name}.as_deref().map(Base64))?;"),
        (Label::Optional, Type::Enum) => {
            format!("o.some({key}, self.{name}.and_then(|it| enum_name(it, {}::as_str_name)))?;", of_enum())
        }
        (Label::Optional, _) => format!("o.some({key}, self.{name}.as_ref())?;"),
        (Label::Repeated, Type::Double) => {
            format!("o.list({key}, self.{name}.iter().copied().map(Double))?;")
        }
        (Label::Repeated, Type::Bytes) => format!("o.list({key}, self.{name}.iter().map(|it| Base64(it)))?;"),
        (Label::Repeated, Type::Enum) => {
            format!(
                "o.list({key}, self.{name}.iter().filter_map(|it| enum_name(*it, {}::as_str_name)))?;",
                of_enum()
            )
        }
        (Label::Repeated, _) => {
            let is_listed = WITH_EMPTY_LISTS.iter().any(|listed| message.ends_with(listed));
            let never = message.contains(".master.") && NEVER_FILLED.contains(&field.name());
            let write = if is_listed && !never { "full_list" } else { "list" };
            format!("o.{write}({key}, self.{name}.iter())?;")
        }
    }
}
