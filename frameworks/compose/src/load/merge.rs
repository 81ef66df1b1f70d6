//! Combines the trees of several files. See "Merge and override" in the specification.

use std::collections::BTreeMap;

use crate::diagnostic::Result;
use crate::node::{Node, Tag, Value};

/// Rewrites the keys of a service that have two forms to one form, so that both forms can be merged.
pub(super) fn canonicalize(service: &mut Node) -> Result<()> {
    for (name, node) in service.map_mut().into_iter().flatten() {
        node.value = match (name.as_str(), &node.value) {
            (
                "environment" | "labels" | "depends_on" | "networks" | "args" | "sysctls",
                Value::List(items),
            ) => pairs(items, &['='])?,
            ("extra_hosts", Value::List(items)) => pairs(items, &['=', ':'])?,
            ("env_file" | "label_file" | "tmpfs" | "dns", Value::Text(_)) => Value::List(vec![node.clone()]),
            ("extends", Value::Text(_)) => Value::Map([("service".to_owned(), node.clone())].into()),
            ("deploy" | "build", _) => {
                canonicalize(node)?;
                continue;
            }
            _ => continue,
        };
    }
    Ok(())
}

fn pairs(items: &[Node], separators: &[char]) -> Result<Value> {
    let mut map = BTreeMap::new();
    for item in items {
        let text = item.text()?;
        let (name, value) = match text.split_once(separators) {
            Some((name, value)) => (name, Value::Text(value.to_owned())),
            None => (text, Value::Null),
        };
        map.insert(name.to_owned(), item.with(value));
    }
    Ok(Value::Map(map))
}

/// Applies `overlay` to `base`. Lists are concatenated; the translation keeps the last mount of each target.
pub(super) fn merge(base: &mut Node, overlay: Node) {
    match (&mut base.value, overlay.value) {
        (Value::Map(old), Value::Map(new)) => {
            for (name, node) in new {
                let is_command =
                    |old: &Node| !old.is_map() && matches!(&*name, "command" | "entrypoint" | "test");
                match old.get_mut(&name) {
                    Some(old) if node.tag.is_none() && !is_command(old) => merge(old, node),
                    _ => _ = old.insert(name, node),
                }
            }
        }
        (Value::List(old), Value::List(new)) => old.extend(new),
        (Value::Map(_) | Value::List(_), Value::Null) => {}
        (_, value) => *base = Node::null(overlay.source, overlay.line, overlay.key).with(value),
    }
}

/// Removes the entries that are tagged `!reset`.
pub(super) fn remove_reset(node: &mut Node) {
    if let Some(map) = node.map_mut() {
        map.retain(|_, it| it.tag != Some(Tag::Reset));
        map.values_mut().for_each(remove_reset);
    }
}
