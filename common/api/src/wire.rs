//! Validates and decodes protobuf messages from other nodes.
//!
//! prost silently substitutes the default for a missing required field, so a scheduler that omits its user
//! would run as the user with an empty name. [`decode`] therefore first checks the bytes against the message
//! schema, rejecting missing required fields by name and values of the wrong type, and only then lets prost
//! build the message. Calling [`check`] alone allows a message, or part of it, to be decoded lazily.

use crate::schema::{Described, Kind, Label, Path, Schema, Tally};

/// Maximum nesting depth of messages, as in the protobuf library that Apache Mesos uses.
pub const DEPTH_MAX: usize = 100;

/// Maximum number of fields in a message; see [`Schema::fields`].
const FIELDS_MAX: usize = 64;

/// An error decoding a protobuf message.
#[allow(missing_docs)] // The error messages document the variants.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("Missing required fields: {0}")]
    Missing(String),
    #[error("not a valid {message}: {reason} at `{at}`")]
    Malformed {
        message: &'static str,
        /// The path of the field; empty for the message itself.
        at: String,
        reason: WireError,
    },
    /// The decoded message would use excessive memory.
    #[error("not a valid {0}: it has far too many elements without content")]
    Bloated(&'static str),
    #[error("not a valid {message}: {source}")]
    Value { message: &'static str, source: prost::DecodeError },
}

/// A violation of the protobuf wire format; see <https://protobuf.dev/programming-guides/encoding/>.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum WireError {
    #[error("unexpected end of input")]
    Truncated,
    #[error("messages nested deeper than 100")]
    TooDeep,
    #[error("wrong wire type")]
    WrongType,
    #[error("map entry is not a message")]
    InvalidMapEntry,
    #[error("invalid UTF-8")]
    InvalidUtf8,
    #[error("field number too large")]
    FieldNumberTooLarge,
    #[error("field number 0")]
    FieldNumberZero,
    #[error("unexpected end-group tag")]
    UnexpectedEndGroup,
    #[error("unknown wire type")]
    UnknownWireType,
    #[error("groups nested deeper than 100")]
    GroupsTooDeep,
    #[error("varint exceeds 64 bits")]
    VarintOverflow,
}

/// Validates and decodes a message.
///
/// As in Apache Mesos, a required enum with an unknown number counts as missing. Unlike there, if a singular
/// message field occurs twice, each occurrence is checked rather than the merged result.
///
/// # Errors
///
/// Returns `Missing` if a required field is absent at any depth, `Malformed` for an invalid encoding, or
/// `Bloated` if the message would use excessive memory.
pub fn decode<M: Described>(body: &[u8]) -> Result<M, DecodeError> {
    check::<M>(body)?;
    decode_checked(body)
}

/// Decodes bytes that [`check`] accepted, or a subset of their fields. Missing fields get their defaults.
///
/// # Errors
///
/// Returns `Value` if prost rejects the bytes.
pub fn decode_checked<M: Described>(body: &[u8]) -> Result<M, DecodeError> {
    M::decode(body).map_err(|source| DecodeError::Value { message: M::schema().name, source })
}

/// Validates a message without decoding it. prost can decode any input that passes.
///
/// # Errors
///
/// See [`decode`].
pub fn check<M: Described>(body: &[u8]) -> Result<(), DecodeError> {
    let mut tally = Tally::default();
    match walk(M::schema(), body, None, 0, &mut tally) {
        Err((at, reason)) => Err(DecodeError::Malformed { message: M::schema().name, at, reason }),
        Ok(()) if tally.is_bloated(body.len()) => Err(DecodeError::Bloated(M::schema().name)),
        Ok(()) => tally.missing().map_or(Ok(()), |fields| Err(DecodeError::Missing(fields))),
    }
}

type Malformed = (String, WireError);

fn walk(
    schema: &'static Schema,
    mut bytes: &[u8],
    at: Option<&Path<'_>>,
    depth: usize,
    tally: &mut Tally,
) -> Result<(), Malformed> {
    let here = || at.map(Path::to_string).unwrap_or_default();
    if depth > DEPTH_MAX {
        return Err((here(), WireError::TooDeep));
    }
    // Track which fields occurred, and the element counts of repeated messages.
    let mut seen = 0u64;
    let mut counts: Option<[u32; FIELDS_MAX]> = None;
    while !bytes.is_empty() {
        let (number, value) = next(&mut bytes, depth).map_err(|reason| (here(), reason))?;
        let Some((position, field)) = schema.by_number(number) else {
            if depth == DEPTH_MAX {
                return Err((here(), WireError::TooDeep));
            }
            continue;
        };
        let wrong = |reason| (Path::field(at, field.name).to_string(), reason);
        match (field.kind, value) {
            (Kind::Enum(_), WireValue::Varint(value)) if field.label == Label::Required => {
                // Negative numbers are sign-extended to 64 bits. If the field repeats, prost keeps the last
                // value.
                let known = i32::try_from(value.cast_signed())
                    .is_ok_and(|value| field.kind.as_enum().is_some_and(|it| it.has(value)));
                seen = seen & !(1 << position) | u64::from(known) << position;
                continue;
            }
            (Kind::Message(_), WireValue::Bytes(inner)) => {
                let Some(message) = field.kind.as_message() else { continue };
                let path = Path::field(at, field.name);
                if matches!(field.label, Label::Repeated | Label::Map) {
                    let count = &mut counts.get_or_insert([0; FIELDS_MAX])[position];
                    let element = Path::element(&path, *count as usize);
                    *count += 1;
                    walk(message, inner, Some(&element), depth + 1, tally)?;
                } else {
                    walk(message, inner, Some(&path), depth + 1, tally)?;
                }
            }
            // prost ignores the wire type of a map entry, so it would decode unchecked bytes.
            _ if field.label == Label::Map => return Err(wrong(WireError::InvalidMapEntry)),
            (Kind::String, WireValue::Bytes(text)) => {
                std::str::from_utf8(text).map_err(|_| wrong(WireError::InvalidUtf8))?;
            }
            (Kind::Bytes, WireValue::Bytes(_)) | (Kind::Double, WireValue::Fixed64(_)) => {}
            (
                Kind::Enum(_) | Kind::Bool | Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64,
                WireValue::Varint(_),
            ) => {}
            (Kind::Message(_) | Kind::String | Kind::Bytes, _) => return Err(wrong(WireError::WrongType)),
            // Repeated numeric fields may be packed.
            (kind, WireValue::Bytes(numbers)) if field.label == Label::Repeated => {
                packed(kind, numbers).map_err(wrong)?;
            }
            _ => return Err(wrong(WireError::WrongType)),
        }
        seen |= 1 << position;
    }
    tally.note(schema, seen, at);
    Ok(())
}

/// Validates a packed repeated field.
fn packed(kind: Kind, mut numbers: &[u8]) -> Result<(), WireError> {
    if kind == Kind::Double {
        return if numbers.len().is_multiple_of(8) { Ok(()) } else { Err(WireError::Truncated) };
    }
    while !numbers.is_empty() {
        varint(&mut numbers)?;
    }
    Ok(())
}

/// One encoded field of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WireField<'a> {
    /// The field number.
    pub number: u32,
    /// The field's complete encoding, including its key.
    pub whole: &'a [u8],
    /// The field's value.
    pub value: WireValue<'a>,
}

/// The value of a field, by wire type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WireValue<'a> {
    /// An integer, `bool` or enum value.
    Varint(u64),
    /// The bits of a `double`.
    Fixed64(u64),
    /// A length-delimited value: a message, string, bytes or packed numbers.
    Bytes(&'a [u8]),
    /// Four bytes. Mesos's messages have no such field.
    Fixed32,
    /// A group, which is obsolete. Mesos's messages have none.
    Group,
}

/// Iterates over a message's fields in encoding order, including unknown fields. Stops at the first malformed
/// field. Use [`check`] to validate the values.
pub fn fields(mut bytes: &[u8]) -> impl Iterator<Item = WireField<'_>> {
    std::iter::from_fn(move || {
        let all = bytes;
        let (number, value) = next(&mut bytes, 0).ok()?;
        Some(WireField { number, whole: &all[..all.len() - bytes.len()], value })
    })
}

/// Reads the number and value of one field of a message at nesting level `depth`.
#[inline]
fn next<'a>(bytes: &mut &'a [u8], depth: usize) -> Result<(u32, WireValue<'a>), WireError> {
    let (number, wire_type) = key(bytes)?;
    let value = match wire_type {
        3 => {
            skip_group(bytes, number, depth)?;
            WireValue::Group
        }
        other => scalar(bytes, other)?,
    };
    Ok((number, value))
}

#[inline]
fn key(bytes: &mut &[u8]) -> Result<(u32, u8), WireError> {
    let key = u32::try_from(varint(bytes)?).map_err(|_| WireError::FieldNumberTooLarge)?;
    if key >> 3 == 0 {
        return Err(WireError::FieldNumberZero);
    }
    // The wire type has three bits, so the cast is lossless.
    Ok((key >> 3, (key & 7) as u8))
}

#[inline]
fn scalar<'a>(bytes: &mut &'a [u8], wire_type: u8) -> Result<WireValue<'a>, WireError> {
    match wire_type {
        0 => varint(bytes).map(WireValue::Varint),
        1 => bytes.split_first_chunk().map_or(Err(WireError::Truncated), |(bits, rest)| {
            *bytes = rest;
            Ok(WireValue::Fixed64(u64::from_le_bytes(*bits)))
        }),
        2 => {
            let length = usize::try_from(varint(bytes)?).map_err(|_| WireError::Truncated)?;
            take(bytes, length).map(WireValue::Bytes)
        }
        5 => take(bytes, 4).map(|_| WireValue::Fixed32),
        4 => Err(WireError::UnexpectedEndGroup),
        _ => Err(WireError::UnknownWireType),
    }
}

/// Skips a group, like any other unknown field.
fn skip_group(bytes: &mut &[u8], number: u32, depth: usize) -> Result<(), WireError> {
    let mut open = vec![number];
    while let Some(&innermost) = open.last() {
        match key(bytes)? {
            (number, 3) if depth + open.len() < DEPTH_MAX => open.push(number),
            (_, 3) => return Err(WireError::GroupsTooDeep),
            (number, 4) if number == innermost => drop(open.pop()),
            _ if depth + open.len() >= DEPTH_MAX => return Err(WireError::GroupsTooDeep),
            (_, wire_type) => {
                scalar(bytes, wire_type)?;
            }
        }
    }
    Ok(())
}

#[inline]
fn varint(bytes: &mut &[u8]) -> Result<u64, WireError> {
    match **bytes {
        // Fast path: most varints are keys, lengths or enum values, which fit in one byte.
        [byte @ ..0x80, ref rest @ ..] => {
            *bytes = rest;
            Ok(u64::from(byte))
        }
        _ => long_varint(bytes),
    }
}

fn long_varint(bytes: &mut &[u8]) -> Result<u64, WireError> {
    let mut value = 0u64;
    for shift in (0..70).step_by(7) {
        let (&byte, rest) = bytes.split_first().ok_or(WireError::Truncated)?;
        *bytes = rest;
        if shift == 63 && byte > 1 {
            break;
        }
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(WireError::VarintOverflow)
}

#[inline]
fn take<'a>(bytes: &mut &'a [u8], length: usize) -> Result<&'a [u8], WireError> {
    let (taken, rest) = bytes.split_at_checked(length).ok_or(WireError::Truncated)?;
    *bytes = rest;
    Ok(taken)
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::v1;
    use crate::v1::health_check::HttpCheckInfo;

    fn error<M: Described>(body: &[u8]) -> String {
        decode::<M>(body).unwrap_err().to_string()
    }

    #[test]
    fn every_missing_required_field_is_named_by_its_path() {
        // subscribe { framework_info { } }, tag 3 and tag 1; the framework lacks user and name.
        assert_eq!(
            error::<v1::scheduler::Call>(&[0x1a, 2, 0x0a, 0]),
            "Missing required fields: subscribe.framework_info.user, subscribe.framework_info.name"
        );
        assert_eq!(error::<v1::TaskId>(&[]), "Missing required fields: value");
    }

    #[test]
    fn elements_of_a_repeated_field_are_numbered() {
        // Two offers, the second one empty; each lacks all it requires.
        let error = error::<crate::internal::ResourceOffersMessage>(&[0x0a, 0, 0x0a, 0]);
        assert!(error.contains("offers[0].id, offers[0].framework_id"), "{error}");
        assert!(error.contains("offers[1].id"), "{error}");
    }

    #[test]
    fn the_list_of_missing_fields_is_bounded() {
        let body = [0x0a, 0].repeat(1000);
        let error = error::<crate::internal::ResourceOffersMessage>(&body);
        assert!(error.len() < 1000, "{error}");
        assert!(error.ends_with(" and 3984 more"), "{error}");
    }

    #[test]
    fn an_unknown_number_of_a_required_enum_counts_as_missing() {
        let status = v1::TaskStatus { task_id: v1::TaskId::from("t"), state: 99, ..Default::default() };
        assert_eq!(error::<v1::TaskStatus>(&status.encode_to_vec()), "Missing required fields: state");
        // Also after a known one: prost keeps the last.
        let known = v1::TaskStatus { state: 1, ..status.clone() };
        let both = [known.encode_to_vec(), status.encode_to_vec()].concat();
        assert_eq!(error::<v1::TaskStatus>(&both), "Missing required fields: state");
    }

    #[test]
    fn unknown_fields_of_every_wire_type_are_skipped() {
        let mut body = v1::TaskId::from("t").encode_to_vec();
        body.extend([0x78, 5]); // 15: varint
        body.extend([0x79, 0, 0, 0, 0, 0, 0, 0, 0]); // 15: 64 bits
        body.extend([0x7a, 2, 9, 9]); // 15: bytes
        body.extend([0x7d, 0, 0, 0, 0]); // 15: 32 bits
        body.extend([0x7b, 0x73, 0x08, 1, 0x74, 0x7c]); // 15: group with a group 14 inside
        assert_eq!(decode::<v1::TaskId>(&body).unwrap().value, "t");
    }

    #[test]
    fn broken_bytes_are_refused_with_a_reason() {
        assert!(error::<v1::TaskId>(&[0x0a, 5, b'x']).contains("unexpected end of input"));
        assert!(error::<v1::TaskId>(&[0x00]).contains("field number 0"));
        assert!(error::<v1::TaskId>(&[0x0c]).contains("unexpected end-group tag"));
        assert!(error::<v1::TaskId>(&[0x0f]).contains("unknown wire type"));
        assert!(error::<v1::TaskId>(&[0xff; 11]).contains("exceeds 64 bits"));
        assert!(error::<v1::TaskId>(&[0x0a, 1, 0xff]).contains("UTF-8"));
        let inside = error::<v1::scheduler::Call>(&[0x1a, 3, 0x0a, 1, 0x0a]);
        assert!(inside.contains("at `subscribe.framework_info`"), "{inside}");
    }

    #[test]
    fn a_value_has_the_type_of_its_field() {
        let wrong = |bytes: &[u8]| error::<v1::TaskStatus>(bytes);
        let actual = wrong(&[0x0a, 2, 0x08, 1]);
        assert!(actual.contains("wrong wire type at `task_id.value`"), "{actual:?}");
        let actual = wrong(&[0x08, 1]);
        assert!(actual.contains("wrong wire type at `task_id`"), "{actual:?}"); // a number for a message
        let actual = wrong(&[0x12, 0]);
        assert!(actual.contains("wrong wire type at `state`"), "{actual:?}"); // a text for an enum
        let actual = wrong(&[0x30, 1]);
        assert!(actual.contains("wrong wire type at `timestamp`"), "{actual:?}"); // a number for a double
        let actual = wrong(&[0x25, 0, 0, 0, 0]);
        assert!(actual.contains("wrong wire type at `message`"), "{actual:?}"); // 32 bits for a text
        let actual = wrong(&[0x0b, 0x0c]);
        assert!(actual.contains("wrong wire type at `task_id`"), "{actual:?}"); // a group
        let actual = wrong(&[0x22, 1, 0xff]);
        assert!(actual.contains("invalid UTF-8 at `message`"), "{actual:?}");
        // A key has 32 bits.
        let actual = wrong(&[0x80, 0x80, 0x80, 0x80, 0x10, 0]);
        assert!(actual.contains("field number too large"), "{actual:?}");
    }

    #[test]
    fn numbers_may_come_packed() {
        let statuses = |bytes: &[u8]| decode::<HttpCheckInfo>(bytes).map(|it| it.statuses);
        assert_eq!(statuses(&[0x08, 80, 0x22, 3, 0xc8, 0x01, 5, 0x20, 6]).unwrap(), [200, 5, 6]);
        assert!(
            error::<HttpCheckInfo>(&[0x08, 80, 0x22, 1, 0xc8])
                .contains("unexpected end of input at `statuses`")
        );
        assert!(error::<HttpCheckInfo>(&[0x0a, 1, 80]).contains("wrong wire type at `port`"));
    }

    #[test]
    fn fields_are_listed_in_order() {
        let status = v1::TaskStatus {
            task_id: "t".into(),
            state: 1,
            message: Some("m".into()),
            timestamp: Some(0.5),
            ..Default::default()
        };
        let bytes = status.encode_to_vec();
        let listed: Vec<_> = fields(&bytes).collect();
        assert_eq!(listed.iter().map(|it| it.number).collect::<Vec<_>>(), [1, 2, 4, 6]);
        let values = [
            WireValue::Bytes(&[0x0a, 1, b't']),
            WireValue::Varint(1),
            WireValue::Bytes(b"m"),
            WireValue::Fixed64(0.5f64.to_bits()),
        ];
        assert_eq!(listed.iter().map(|it| it.value).collect::<Vec<_>>(), values);
        assert_eq!(listed.iter().map(|it| it.whole).collect::<Vec<_>>().concat(), bytes);
        assert_eq!(fields(&bytes[..bytes.len() - 1]).count(), 3, "the last one is cut short");
    }

    #[test]
    fn an_entry_of_a_map_is_a_message() {
        // Field 2, guarantees: as a number, then as a group. prost alone would read both as a message.
        assert!(error::<v1::quota::QuotaConfig>(&[0x0a, 0, 0x10, 0]).contains("at `guarantees`"));
        assert!(error::<v1::quota::QuotaConfig>(&[0x0a, 0, 0x13, 0x14]).contains("at `guarantees`"));
    }

    #[test]
    #[ignore = "slow: cargo xtask long"]
    fn elements_without_content_do_not_fill_the_memory() {
        use v1::scheduler::call::Accept;
        let operations = |n: usize| [0x12, 0].repeat(n);
        assert_eq!(decode::<Accept>(&operations(1_000)).unwrap().operations.len(), 1_000);
        assert!(error::<Accept>(&operations(4 << 20)).contains("too many elements without content"));
        // The same in JSON.
        let json = format!(r#"{{"operations":[{}{{}}]}}"#, "{},".repeat(1 << 20));
        let error = crate::json::from_slice::<Accept>(json.as_bytes()).unwrap_err();
        assert!(error.to_string().contains("too many elements without content"), "{error}");
    }

    #[test]
    fn the_largest_useful_messages_pass() {
        let resources =
            crate::resources::Resources::parse("cpus:0.1;mem:32;disk:1;ports:[1-2]", "*").unwrap();
        let agent_id = v1::AgentId::from("7e1c5d5c-0d3c-4a3a-9d58-1d9a3c8f0b11-S0");
        let task = v1::TaskInfo {
            agent_id: agent_id.clone(),
            resources: resources.to_messages(),
            command: Some(v1::CommandInfo::default()),
            ..Default::default()
        };
        let launch = v1::offer::operation::Launch { task_infos: vec![task] };
        let operation = v1::offer::Operation { launch: Some(launch), ..Default::default() };
        let accept = v1::scheduler::call::Accept { operations: vec![operation], ..Default::default() };
        check::<v1::scheduler::call::Accept>(&accept.encode_to_vec().repeat(10_000)).unwrap();

        let url = v1::Url { scheme: "http".into(), ..Default::default() };
        let offer = v1::Offer {
            agent_id,
            framework_id: "7e1c5d5c-0d3c-4a3a-9d58-1d9a3c8f0b11-0000".into(),
            hostname: "agent-1.example".into(),
            resources: resources.to_messages(),
            url: Some(url),
            ..Default::default()
        };
        let offers = crate::internal::ResourceOffersMessage { offers: vec![offer], pids: vec![] };
        check::<crate::internal::ResourceOffersMessage>(&offers.encode_to_vec().repeat(100_000)).unwrap();
    }

    #[test]
    fn nesting_is_bounded() {
        let nested = |n: usize| {
            let mut id = v1::ContainerId { value: "c".into(), parent: None };
            for _ in 0..n {
                id = v1::ContainerId { value: "c".into(), parent: Some(Box::new(id)) };
            }
            id.encode_to_vec()
        };
        assert!(decode::<v1::ContainerId>(&nested(90)).is_ok());
        assert!(error::<v1::ContainerId>(&nested(150)).contains("nested deeper than 100"));
        // What passes can be decoded, even with the deepest nesting and unknown fields at the bottom.
        let wrapped = |n: usize, innermost: &[u8]| {
            (0..n).fold(innermost.to_vec(), |inner, _| {
                let mut id = v1::ContainerId { value: "c".into(), parent: None }.encode_to_vec();
                id.push(0x12);
                prost::encoding::encode_varint(inner.len() as u64, &mut id);
                id.extend(inner);
                id
            })
        };
        let innermosts: [&[u8]; 5] = [
            &[0x0a, 1, b'c'],
            &[0x0a, 1, b'c', 0x78, 5],
            &[0x0a, 1, b'c', 0x7b, 0x7c],
            &[0x0a, 1, b'c', 0x7b, 0x78, 5, 0x7c],
            &[0x0a, 1, b'c', 0x7b, 0x7b, 0x7c, 0x7c],
        ];
        for innermost in innermosts {
            let mut deepest = 0;
            for n in 90..110 {
                let bytes = wrapped(n, innermost);
                if check::<v1::ContainerId>(&bytes).is_ok() {
                    assert!(v1::ContainerId::decode(&*bytes).is_ok(), "{innermost:x?} {n} deep");
                    deepest = n;
                }
            }
            assert!((97..=100).contains(&deepest), "{innermost:x?}: {deepest}");
        }
        // A group in a group in a group ...
        assert!(error::<v1::ContainerId>(&[0x7b; 10_000]).contains("groups nested deeper"));
    }
}
