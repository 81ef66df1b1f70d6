//! Helpers for the generated `Serialize` implementations.

use std::cell::Cell;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::ser::{Serialize, SerializeMap, Serializer};

/// A JSON object under construction.
struct Object<S: Serializer>(S::SerializeMap);

impl<S: Serializer> Object<S> {
    fn new(serializer: S) -> Result<Self, S::Error> {
        serializer.serialize_map(None).map(Object)
    }

    /// A field that is always written.
    fn put(&mut self, name: &'static str, value: &(impl Serialize + ?Sized)) -> Result<(), S::Error> {
        self.0.serialize_entry(name, value)
    }

    /// A field that is written if set.
    fn some(&mut self, name: &'static str, value: Option<impl Serialize>) -> Result<(), S::Error> {
        value.map_or(Ok(()), |value| self.put(name, &value))
    }

    /// A proto3 field, omitted if it has the default value.
    fn nonzero<T: Serialize + Default + PartialEq>(
        &mut self,
        name: &'static str,
        value: &T,
    ) -> Result<(), S::Error> {
        if *value == T::default() { Ok(()) } else { self.put(name, value) }
    }

    /// A repeated field, written unless empty.
    fn list<T: Serialize>(
        &mut self,
        name: &'static str,
        items: impl Iterator<Item = T>,
    ) -> Result<(), S::Error> {
        let mut items = items.peekable();
        if items.peek().is_none() {
            return Ok(());
        }
        self.put(name, &List(Cell::new(Some(items))))
    }

    /// A repeated field that is always written.
    fn full_list<T: Serialize>(
        &mut self,
        name: &'static str,
        items: impl Iterator<Item = T>,
    ) -> Result<(), S::Error> {
        self.put(name, &List(Cell::new(Some(items))))
    }

    /// A map, written unless empty.
    fn map<V: Serialize>(
        &mut self,
        name: &'static str,
        map: &std::collections::BTreeMap<String, V>,
    ) -> Result<(), S::Error> {
        if map.is_empty() { Ok(()) } else { self.put(name, map) }
    }

    fn end(self) -> Result<S::Ok, S::Error> {
        self.0.end()
    }
}

/// Serializes an iterator as an array. Can be serialized only once.
struct List<I>(Cell<Option<I>>);

impl<T: Serialize, I: Iterator<Item = T>> Serialize for List<I> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.take().into_iter().flatten())
    }
}

/// A double, written with a fraction or an exponent, such as `1.0`. Infinity and NaN are written as strings,
/// because JSON cannot represent them.
struct Double(f64);

impl Serialize for Double {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            f64::INFINITY => serializer.serialize_str("Infinity"),
            f64::NEG_INFINITY => serializer.serialize_str("-Infinity"),
            it if it.is_nan() => serializer.serialize_str("NaN"),
            it => serializer.serialize_f64(it),
        }
    }
}

/// Bytes, encoded as standard base64 with padding (RFC 4648).
struct Base64<'a>(&'a [u8]);

impl Serialize for Base64<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(self.0))
    }
}

/// Returns the name of an enum value, or `None` for a value from a newer version.
fn enum_name<E: TryFrom<i32>>(number: i32, name: fn(&E) -> &'static str) -> Option<&'static str> {
    E::try_from(number).ok().map(|value| name(&value))
}

#[allow(deprecated, clippy::all, clippy::pedantic)]
mod generated {
    use serde::ser::{Serialize, Serializer};

    use super::{Base64, Double, Object, enum_name};

    include!(concat!(env!("OUT_DIR"), "/json.rs"));
}
