//! Finds the fields of a JSON document that its type lacks, and suggests the nearest known name.
//!
//! `deny_unknown_fields` does not fit: clients send blank values for the fields of other Marathon versions.

use std::cell::RefCell;
use std::collections::BTreeMap;

use libprocess::quoted;
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, IntoDeserializer, Visitor};
use serde::{Deserializer, Serialize};
use serde_json::{Error, Map, Value};

use crate::nearest_match;
use crate::spec::{Budget, Invalid, SHORT_LIST_MAX};

/// The maximum number of unknown fields in one request. Each costs a search for the nearest match.
const UNKNOWN_MAX: usize = 1_000;
const UNKNOWN: &str = "is not supported; check the spelling, or leave the field out";
/// Unknown fields at or below these paths are errors, because Marathon would not ignore them.
const NEVER_IGNORED: [&str; 6] = [
    "/extensions",
    "/uris",
    "/scaleBy",
    "/container/appc",
    "/container/docker/credential",
    "/container/docker/network",
];

/// Tracks one request's usage against the limits, and the fields that were ignored in it.
#[derive(Default)]
pub struct RequestBudget {
    /// What the specs may still take.
    pub specs: Budget,
    n_unknown: usize,
    /// The fields that have no effect.
    pub ignored: Vec<IgnoredField>,
}

/// A field that is neither known nor blank.
pub(crate) struct UnknownField {
    /// For example `/container/dockr`.
    pub path: String,
    pub(crate) nearest: Option<String>,
}

impl UnknownField {
    fn new(parent: &[String], name: &str, known: &[&str]) -> UnknownField {
        let parents: String = parent.iter().flat_map(|it| ["/", it.as_str()]).collect();
        UnknownField {
            path: quoted(&format!("{parents}/{name}")).to_string(),
            nearest: nearest_match(name, known.iter().copied()).map(str::to_owned),
        }
    }

    /// A name that only adds or omits whole words is not misspelled. Published definitions have such fields, for
    /// example `portType` and `interval` in checks.
    fn is_misspelled(&self) -> bool {
        let name = self.path.rsplit('/').next().unwrap_or_default();
        let adds_words = |long: &str, short: &str| {
            long.strip_prefix(short)
                .is_some_and(|rest| rest.len() > 2 && rest.starts_with(char::is_uppercase))
        };
        self.nearest.as_deref().is_some_and(|known| !adds_words(name, known) && !adds_words(known, name))
    }

    fn reason(&self) -> String {
        match &self.nearest {
            Some(nearest) => format!("is not supported; did you mean `{nearest}`?"),
            None => UNKNOWN.to_owned(),
        }
    }
}

/// A field that has no effect, neither here nor in Marathon.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{path} {reason}")]
pub struct IgnoredField {
    /// The path within its definition, such as `/container/portMappings`.
    pub path: String,
    reason: String,
}

impl RequestBudget {
    pub(super) fn ignore(&mut self, path: &str, reason: &str) {
        if self.ignored.len() < SHORT_LIST_MAX && self.ignored.iter().all(|it| it.path != path) {
            self.ignored.push(IgnoredField { path: path.to_owned(), reason: reason.to_owned() });
        }
    }

    /// Notes unknown `fields` as ignored, but rejects them if one is misspelled.
    pub(crate) fn ignore_unknown(&mut self, fields: Vec<UnknownField>) -> Result<(), Invalid> {
        let is_error = |it: &UnknownField| {
            it.is_misspelled() || NEVER_IGNORED.iter().any(|path| it.path.starts_with(path))
        };
        self.n_unknown += fields.len();
        if fields.len() >= SHORT_LIST_MAX || self.n_unknown > UNKNOWN_MAX || fields.iter().any(is_error) {
            return refuse(fields);
        }
        fields.iter().for_each(|it| self.ignore(&it.path, &it.reason()));
        Ok(())
    }
}

/// Rejects the first of `fields`, for a caller that cannot show warnings.
pub fn refuse_ignored(fields: Vec<IgnoredField>) -> Result<(), Invalid> {
    fields.into_iter().next().map_or(Ok(()), |it| Err(Invalid::value(it.path, it.reason)))
}

/// Fails with one problem for each of `fields`.
fn refuse(fields: impl IntoIterator<Item = UnknownField>) -> Result<(), Invalid> {
    let invalid = |field: UnknownField| Invalid::value(field.path.as_str(), field.reason());
    let all = fields.into_iter().map(invalid).reduce(|mut all, next| {
        all.details.extend(next.details);
        all
    });
    all.map_or(Ok(()), Err)
}

/// Rejects the fields that are neither `known` nor blank.
pub fn refuse_other_fields(object: &Map<String, Value>, known: &[&str]) -> Result<(), Invalid> {
    refuse(other_fields(object, known))
}

pub(crate) fn other_fields(object: &Map<String, Value>, known: &[&str]) -> Vec<UnknownField> {
    let others = object.iter().filter(|(name, value)| !known.contains(&name.as_str()) && !is_blank(value));
    others.take(SHORT_LIST_MAX).map(|(name, _)| UnknownField::new(&[], name, known)).collect()
}

pub(super) fn lost_fields<T: Serialize + DeserializeOwned>(given: &Value, read: &T) -> Vec<UnknownField> {
    let structs = RefCell::default();
    // `given` has been deserialized before. This pass only records the field names.
    let _ = T::deserialize(Recorder { value: given, structs: &structs });
    let mut search = Search { structs: structs.into_inner(), path: Vec::new(), found: Vec::new() };
    search.visit(given, &serde_json::to_value(read).unwrap_or_default());
    search.found
}

/// The field names of the struct that each JSON object became, by the object's address.
type Structs = BTreeMap<*const Value, &'static [&'static str]>;

struct Search {
    structs: Structs,
    path: Vec<String>,
    found: Vec<UnknownField>,
}

impl Search {
    /// serde does not reveal the fields of enums and of flattened structs. Their known fields are the keys of `kept`,
    /// the value after a round trip.
    fn visit(&mut self, given: &Value, kept: &Value) {
        for (n, element) in given.as_array().into_iter().flatten().enumerate() {
            self.descend(n.to_string(), element, &kept[n]);
        }
        let declared = self.structs.get(&std::ptr::from_ref(given)).copied();
        for (name, value) in given.as_object().into_iter().flatten() {
            let is_known = match declared {
                Some(names) => names.contains(&name.as_str()),
                None => kept.as_object().is_none_or(|kept| kept.contains_key(name)),
            };
            if is_known {
                self.descend(name.clone(), value, &kept[name]);
            } else if !is_blank(value) && self.found.len() < SHORT_LIST_MAX {
                let kept_names =
                    || kept.as_object().into_iter().flat_map(Map::keys).map(String::as_str).collect();
                let known: Vec<&str> = declared.map_or_else(kept_names, <[&str]>::to_vec);
                self.found.push(UnknownField::new(&self.path, name, &known));
            }
        }
    }

    fn descend(&mut self, name: String, given: &Value, kept: &Value) {
        self.path.push(name);
        self.visit(given, kept);
        self.path.pop();
    }
}

/// Deserializes `value`, and fills `structs`.
#[derive(Clone, Copy)]
struct Recorder<'a> {
    value: &'a Value,
    structs: &'a RefCell<Structs>,
}

impl<'de> IntoDeserializer<'de, Error> for Recorder<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Recorder<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let inner = |value: &'de Value| Recorder { value, ..self };
        match self.value {
            Value::Array(list) => visitor.visit_seq(SeqDeserializer::new(list.iter().map(inner))),
            Value::Object(object) => {
                let entries = object.iter().map(|(name, value)| (name.as_str(), inner(value)));
                visitor.visit_map(MapDeserializer::new(entries))
            }
            scalar => scalar.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.structs.borrow_mut().insert(std::ptr::from_ref(self.value), fields);
        self.deserialize_any(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.value.deserialize_enum(name, variants, visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map identifier ignored_any
    }
}

/// Returns whether a value is null, false or empty.
pub fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(object) => object.values().all(is_blank),
        Value::Bool(true) | Value::Number(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::marathon::App;

    #[test]
    fn other_words_are_no_misspelling() {
        let is_misspelled = |name| {
            UnknownField::new(&[], name, &["mem", "port", "portIndex", "intervalSeconds"]).is_misspelled()
        };
        assert_eq!(["interval", "portType"].map(is_misspelled), [false; 2]);
        assert_eq!(["memory", "memMB", "portIndx", "intervalSecond"].map(is_misspelled), [true; 4]);
    }

    #[test]
    fn every_unknown_field_is_named_with_its_nearest_match() {
        let given = json!({
            "instnaces": 3, "memory": 512, "usr": "www", "colour": "red", "storeUrls": [], "labels": {"any": "name"},
            "healthChecks": [{"port_index": 1}], "unreachableStrategy": {"expungeAfterSecond": 1},
        });
        let app: App = serde_json::from_value(given.clone()).unwrap();
        let found = lost_fields(&given, &app);
        let found: BTreeMap<_, _> =
            found.iter().map(|it| (it.path.as_str(), it.nearest.as_deref())).collect();
        let expected = [
            ("/colour", None),
            ("/healthChecks/0/port_index", Some("portIndex")),
            ("/instnaces", Some("instances")),
            ("/memory", Some("mem")),
            ("/unreachableStrategy/expungeAfterSecond", Some("expungeAfterSeconds")),
            ("/usr", Some("user")),
        ];
        assert_eq!(found, BTreeMap::from(expected));
    }
}
