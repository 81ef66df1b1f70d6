//! The serializer of the default codec.

use serde::Serialize;
use serde::ser::{self, Serializer};

use super::error::EncodeError;
use super::{MAX_DEPTH, MAX_NAME_LENGTH, MAX_NAMES, tag};

type Result<T = ()> = std::result::Result<T, EncodeError>;

impl ser::Error for EncodeError {
    fn custom<T: std::fmt::Display>(reason: T) -> Self {
        EncodeError::new(reason)
    }
}

pub(super) struct Encoder<'a> {
    out: &'a mut Vec<u8>,
    names: Vec<&'static str>,
    depth: usize,
}

impl<'a> Encoder<'a> {
    pub(super) fn new(out: &'a mut Vec<u8>) -> Encoder<'a> {
        Encoder { out, names: Vec::new(), depth: 0 }
    }

    fn put(&mut self, bytes: &[u8]) -> Result {
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    fn number(&mut self, tag: u8, mut n: u128) -> Result {
        self.out.push(tag);
        while n > 0x7f {
            self.out.push(n as u8 | 0x80);
            n >>= 7;
        }
        self.put(&[n as u8])
    }

    fn bytes(&mut self, tag: u8, bytes: &[u8]) -> Result {
        self.number(tag, bytes.len() as u128)?;
        self.put(bytes)
    }

    fn name(&mut self, name: &'static str) -> Result {
        if let Some(index) = self.names.iter().position(|known| *known == name) {
            return self.put(&[tag::KNOWN_NAME, index as u8]);
        }
        if self.names.len() == MAX_NAMES || name.len() > MAX_NAME_LENGTH {
            return self.bytes(tag::STRING, name.as_bytes());
        }
        self.names.push(name);
        self.bytes(tag::NEW_NAME, name.as_bytes())
    }

    fn descend(&mut self) -> Result {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(EncodeError::new(format!("the value is nested more than {MAX_DEPTH} levels deep")));
        }
        Ok(())
    }

    fn nested<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
        self.descend()?;
        value.serialize(&mut *self)?;
        self.depth -= 1;
        Ok(())
    }

    fn open(&mut self, tag: u8) -> Result<&mut Self> {
        self.descend()?;
        self.out.push(tag);
        Ok(self)
    }

    fn open_variant(&mut self, name: &'static str) -> Result<&mut Self> {
        self.open(tag::MAP)?.name(name)?;
        Ok(self)
    }

    fn close(&mut self, n_levels: usize) -> Result {
        self.depth -= n_levels;
        self.put(&[tag::END; 2][..n_levels])
    }
}

macro_rules! widen {
    ($($method:ident($type:ty) => $wide:ident;)*) => { $(
        fn $method(self, n: $type) -> Result {
            self.$wide(n.into())
        }
    )* };
}

// `is_human_readable` keeps its default, true. serde buffers the content of tagged enums and flattened structs, and
// always reads that buffer as human-readable, so the compact forms of addresses and UUIDs would not decode there.
impl Serializer for &mut Encoder<'_> {
    type Ok = ();
    type Error = EncodeError;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    widen! {
        serialize_u8(u8) => serialize_u128;
        serialize_u16(u16) => serialize_u128;
        serialize_u32(u32) => serialize_u128;
        serialize_u64(u64) => serialize_u128;
        serialize_i8(i8) => serialize_i128;
        serialize_i16(i16) => serialize_i128;
        serialize_i32(i32) => serialize_i128;
        serialize_i64(i64) => serialize_i128;
    }

    #[inline]
    fn serialize_u128(self, n: u128) -> Result {
        if n > tag::MAX_SMALL.into() {
            return self.number(tag::POSITIVE, n);
        }
        self.out.push(n as u8);
        Ok(())
    }

    fn serialize_i128(self, n: i128) -> Result {
        if n < 0 { self.number(tag::NEGATIVE, !n as u128) } else { self.serialize_u128(n as u128) }
    }

    fn serialize_bool(self, value: bool) -> Result {
        self.put(&[if value { tag::TRUE } else { tag::FALSE }])
    }

    fn serialize_f32(self, value: f32) -> Result {
        self.out.push(tag::F32);
        self.put(&value.to_le_bytes())
    }

    fn serialize_f64(self, value: f64) -> Result {
        self.out.push(tag::F64);
        self.put(&value.to_le_bytes())
    }

    fn serialize_char(self, value: char) -> Result {
        self.number(tag::CHAR, value.into())
    }

    fn serialize_str(self, value: &str) -> Result {
        self.bytes(tag::STRING, value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Result {
        self.bytes(tag::BYTES, value)
    }

    fn serialize_none(self) -> Result {
        self.put(&[tag::NONE])
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        self.out.push(tag::SOME);
        self.nested(value)
    }

    fn serialize_unit(self) -> Result {
        self.put(&[tag::UNIT])
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result {
        self.name(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result {
        self.nested(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result {
        value.serialize(self.open_variant(variant)?)?;
        self.close(1)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self> {
        self.open(tag::SEQUENCE)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self> {
        self.open(tag::SEQUENCE)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self> {
        self.open(tag::SEQUENCE)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Self> {
        self.open_variant(variant)?.open(tag::SEQUENCE)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self> {
        self.open(tag::MAP)
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self> {
        self.open(tag::MAP)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Self> {
        self.open_variant(variant)?.open(tag::MAP)
    }
}

/// Implements a compound serializer that closes `$n_levels` containers at its end.
macro_rules! compound {
    ($trait:ident, $n_levels:literal, $($method:ident($($name:ident)?)),+) => {
        impl ser::$trait for &mut Encoder<'_> {
            type Ok = ();
            type Error = EncodeError;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Result {
                $(self.name($name)?;)?
                value.serialize(&mut **self)
            })+

            fn end(self) -> Result {
                self.close($n_levels)
            }
        }
    };
}

compound!(SerializeSeq, 1, serialize_element());
compound!(SerializeTuple, 1, serialize_element());
compound!(SerializeTupleStruct, 1, serialize_field());
compound!(SerializeTupleVariant, 2, serialize_field());
compound!(SerializeMap, 1, serialize_key(), serialize_value());
compound!(SerializeStruct, 1, serialize_field(name));
compound!(SerializeStructVariant, 2, serialize_field(name));
