//! Resources as the JSON object of `/state` and similar endpoints.

use serde::ser::{Serialize, SerializeMap, Serializer};

use super::{Name, Resources, Value};

/// Serializes resources as one JSON object, as in `/state`.
///
/// `cpus`, `gpus`, `mem` and `disk` are always present, as numbers. Ranges are strings such as
/// `"[31000-32000]"`, and sets are strings such as `"{a, b}"`. Revocable resources are named
/// `NAME_revocable`.
#[derive(Clone, Copy, Debug)]
pub struct Classic<'a>(pub &'a Resources);

impl Classic<'_> {
    /// Sums the entries with the given name and revocability, skipping entries whose type differs from the
    /// first.
    fn sum(&self, name: &Name, revocable: bool) -> Option<Value> {
        let mut entries = self.0.iter().filter(|e| e.name() == name && e.is_revocable() == revocable);
        let mut sum = entries.next()?.value().clone();
        entries.for_each(|entry| sum.add(entry.value()));
        Some(sum)
    }
}

const ALWAYS: [Name; 4] = [Name::CPUS, Name::GPUS, Name::MEM, Name::DISK];

impl Serialize for Classic<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for name in ALWAYS {
            match self.sum(&name, false) {
                Some(value) => map.serialize_entry(name.as_str(), &JsonValue(&value))?,
                None => map.serialize_entry(name.as_str(), &0.0)?,
            }
        }
        for revocable in [false, true] {
            for (i, entry) in self.0.iter().enumerate() {
                let name = entry.name();
                let same = |other: &super::Entry| other.name() == name && other.is_revocable() == revocable;
                let shown = self.0.iter().take(i).any(same) || (!revocable && ALWAYS.contains(name));
                if entry.is_revocable() != revocable || shown {
                    continue;
                }
                if let Some(value) = self.sum(name, revocable) {
                    match revocable {
                        false => map.serialize_entry(name.as_str(), &JsonValue(&value))?,
                        true => map.serialize_entry(&format!("{name}_revocable"), &JsonValue(&value))?,
                    }
                }
            }
        }
        map.end()
    }
}

struct JsonValue<'a>(&'a Value);

impl Serialize for JsonValue<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Scalar(amount) => serializer.serialize_f64(amount.to_f64()),
            Value::Ranges(ranges) => serializer.collect_str(ranges),
            Value::Set(items) => serializer.collect_str(items),
        }
    }
}
