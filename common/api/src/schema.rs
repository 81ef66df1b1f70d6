//! Runtime reflection: a table of all messages and their fields, generated from the `.proto` files.
//!
//! Parsing JSON and finding missing required fields work the same way for every message, so [`crate::json`]
//! and [`crate::wire`] use this table instead of per-message generated code.

use Kind::{Bool, Bytes, Double, Int32, Int64, Message, String, Uint32, Uint64};
use Label::{Map, Optional, Repeated, Required};

/// A protobuf message that has an entry in the schema table.
pub trait Described: prost::Message + Default + std::fmt::Debug {
    /// Returns the message's schema.
    fn schema() -> &'static Schema;
}

/// A message's name and fields.
#[derive(Debug)]
pub struct Schema {
    /// The fully qualified name, such as `mesos.v1.TaskInfo`.
    pub name: &'static str,
    /// The fields, sorted by number. There are at most 64.
    pub fields: &'static [Field],
    /// A bit mask of the required fields' positions.
    required: u64,
    /// The size of the Rust struct in bytes, excluding heap allocations.
    size: usize,
}

impl Schema {
    /// Looks up a message by its fully qualified name.
    pub fn find(name: &str) -> Option<&'static Schema> {
        MESSAGES.iter().find(|schema| schema.name == name)
    }

    const fn new(name: &'static str, size: usize, fields: &'static [Field]) -> Self {
        let (mut required, mut position) = (0, 0);
        while position < fields.len() {
            if matches!(fields[position].label, Required) {
                required |= 1 << position;
            }
            position += 1;
        }
        Schema { name, fields, required, size }
    }

    /// Returns the position and descriptor of the field with this number.
    #[inline]
    pub(crate) fn by_number(&self, number: u32) -> Option<(usize, &'static Field)> {
        // Most messages number their fields consecutively.
        let guess = (number as usize).wrapping_sub(1);
        if let Some(field) = self.fields.get(guess).filter(|field| field.number == number) {
            return Some((guess, field));
        }
        let position = self.fields.binary_search_by_key(&number, |field| field.number).ok()?;
        Some((position, &self.fields[position]))
    }

    /// Returns the position and descriptor of the field with this name.
    pub(crate) fn by_name(&self, name: &str) -> Option<(usize, &'static Field)> {
        self.fields.iter().enumerate().find(|(_, field)| field.name == name)
    }

    /// Returns the required fields whose position is not set in the bit mask `seen`.
    pub(crate) fn missing(&self, seen: u64) -> impl Iterator<Item = &'static str> {
        let missing = self.required & !seen;
        // Fast path: usually no field is missing.
        let fields = if missing == 0 { &[] } else { self.fields };
        fields.iter().enumerate().filter(move |(i, _)| missing >> i & 1 == 1).map(|(_, field)| field.name)
    }
}

/// A field descriptor.
#[derive(Debug)]
pub struct Field {
    /// The name used in the `.proto` file and in JSON.
    pub name: &'static str,
    /// The protobuf field number.
    pub number: u32,
    /// The field's cardinality.
    pub label: Label,
    /// The field's type.
    pub kind: Kind,
}

const fn f(name: &'static str, number: u32, label: Label, kind: Kind) -> Field {
    Field { name, number, label, kind }
}

/// The cardinality of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Label {
    /// Exactly once.
    Required,
    /// At most once.
    Optional,
    /// Any number of times.
    Repeated,
    /// Any number of times, as an entry message of key (field 1) and value (field 2).
    Map,
}

/// The type of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Kind {
    Double,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Bool,
    String,
    Bytes,
    /// An enum, given by its index in the enum table.
    Enum(usize),
    /// A message, given by its index in the message table.
    Message(usize),
}

impl Kind {
    /// Returns the enum descriptor if this is an enum type.
    pub fn as_enum(self) -> Option<&'static Enum> {
        if let Kind::Enum(index) = self { Some(&ENUMS[index]) } else { None }
    }

    /// Returns the message schema if this is a message type.
    pub fn as_message(self) -> Option<&'static Schema> {
        if let Message(index) = self { Some(&MESSAGES[index]) } else { None }
    }
}

/// The values of an enum.
#[derive(Debug)]
pub struct Enum {
    /// The fully qualified name, such as `mesos.v1.TaskState`.
    pub name: &'static str,
    /// Names and numbers, as declared.
    pub values: &'static [(&'static str, i32)],
}

impl Enum {
    /// Returns the number of the value with this name.
    pub(crate) fn number(&self, name: &str) -> Option<i32> {
        self.values.iter().find(|value| value.0 == name).map(|value| value.1)
    }

    /// Whether a value has this number.
    pub(crate) fn has(&self, number: i32) -> bool {
        self.values.iter().any(|value| value.1 == number)
    }
}

/// The path to a field, for error messages. It is a linked list on the stack, so it is cheap unless an error
/// occurs.
#[derive(Clone, Copy)]
pub(crate) struct Path<'a> {
    parent: Option<&'a Path<'a>>,
    segment: PathSegment<'a>,
}

#[derive(Clone, Copy)]
enum PathSegment<'a> {
    Field(&'a str),
    Element(usize),
    Key(&'a str),
}

impl<'a> Path<'a> {
    /// `parent.name`; without a parent, a field of the outermost message.
    pub(crate) fn field(parent: Option<&'a Path<'a>>, name: &'a str) -> Self {
        Path { parent, segment: PathSegment::Field(name) }
    }

    /// `parent[index]`.
    pub(crate) fn element(parent: &'a Path<'a>, index: usize) -> Self {
        Path { parent: Some(parent), segment: PathSegment::Element(index) }
    }

    /// `parent["key"]`.
    pub(crate) fn key(parent: &'a Path<'a>, key: &'a str) -> Self {
        Path { parent: Some(parent), segment: PathSegment::Key(key) }
    }
}

impl std::fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(parent) = self.parent {
            write!(f, "{parent}")?;
        }
        match self.segment {
            PathSegment::Field(name) if self.parent.is_some() => write!(f, ".{name}"),
            PathSegment::Field(name) => write!(f, "{name}"),
            PathSegment::Element(index) => write!(f, "[{index}]"),
            // A key is untrusted input and may be long.
            PathSegment::Key(key) => {
                write!(f, "[{:?}]", key.chars().take(64).collect::<std::string::String>())
            }
        }
    }
}

/// A decoded message may use this many bytes, plus `MEMORY_PER_BYTE` times its encoded length.
///
/// An empty element takes 2 bytes encoded but up to 2,000 bytes in memory, so 8 MB of empty elements would
/// exhaust a master's memory. A call with 10,000 tasks, and the offers of the largest cluster, stay below the
/// limit.
const MEMORY_BASE: usize = 128 << 20;
const MEMORY_PER_BYTE: usize = 16;

/// Accumulates the missing required fields and the estimated memory use of a whole message.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// The paths of the first missing fields.
    paths: Vec<std::string::String>,
    /// The number of missing fields that are not in `paths`.
    more: usize,
    memory: usize,
}

impl Tally {
    /// Further fields are only counted, because a malicious message could lack a million.
    const LISTED: usize = 16;

    /// Adds a message with this `schema`, in which the fields `seen` occurred.
    pub(crate) fn note(&mut self, schema: &'static Schema, seen: u64, at: Option<&Path<'_>>) {
        self.memory += schema.size;
        for name in schema.missing(seen) {
            if self.paths.len() < Self::LISTED {
                self.paths.push(Path::field(at, name).to_string());
            } else {
                self.more += 1;
            }
        }
    }

    /// Returns true if the message would use too much memory for its encoded `length`.
    pub(crate) fn is_bloated(&self, length: usize) -> bool {
        self.memory > length.saturating_mul(MEMORY_PER_BYTE).saturating_add(MEMORY_BASE)
    }

    /// Formats the missing fields as `a, b.c, d[3].e and 7 more`, or returns `None` if there are none.
    pub(crate) fn missing(&self) -> Option<std::string::String> {
        let listed = self.paths.join(", ");
        match (self.paths.is_empty(), self.more) {
            (true, _) => None,
            (_, 0) => Some(listed),
            (_, more) => Some(format!("{listed} and {more} more")),
        }
    }
}

use Kind::Enum as Enumerated;

include!(concat!(env!("OUT_DIR"), "/schema.rs"));
