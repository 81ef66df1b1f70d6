//! The deserializer of the default codec. Its input is untrusted.

use serde::de::{self, DeserializeSeed, Deserializer, IntoDeserializer, Visitor};

use super::{MAX_DEPTH, MAX_NAME_LENGTH, MAX_NAMES, tag};

type Result<T = ()> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("the body is truncated")]
    Truncated,
    #[error("the body has more values than the message")]
    Surplus,
    #[error("the value is nested more than {MAX_DEPTH} levels deep")]
    TooDeep,
    #[error("invalid {0}")]
    Invalid(&'static str),
    #[error("{0}")]
    Mismatch(Box<str>),
}

impl de::Error for Error {
    fn custom<T: std::fmt::Display>(reason: T) -> Self {
        Error::Mismatch(reason.to_string().into())
    }
}

pub(super) struct Decoder<'de> {
    input: &'de [u8],
    names: Vec<&'de str>,
    depth: usize,
}

impl<'de> Decoder<'de> {
    pub(super) fn new(input: &'de [u8]) -> Decoder<'de> {
        Decoder { input, names: Vec::new(), depth: 0 }
    }

    pub(super) fn finish(&self) -> Result {
        if self.input.is_empty() { Ok(()) } else { Err(Error::Surplus) }
    }

    #[inline]
    fn peek(&self) -> Result<u8> {
        self.input.first().copied().ok_or(Error::Truncated)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (bytes, rest) = self.input.split_first_chunk().ok_or(Error::Truncated)?;
        self.input = rest;
        Ok(*bytes)
    }

    #[inline]
    fn byte(&mut self) -> Result<u8> {
        self.array().map(|[byte]| byte)
    }

    /// Consumes the next byte if it is `tag`.
    fn skip(&mut self, tag: u8) -> Result<bool> {
        Ok(self.peek()? == tag && self.byte().is_ok())
    }

    fn number<N: TryFrom<u128>>(&mut self) -> Result<N> {
        let mut n = 0;
        for shift in (0..u128::BITS).step_by(7) {
            let byte = self.byte()?;
            let bits = u128::from(byte & 0x7f);
            if bits << shift >> shift != bits {
                break;
            }
            n |= bits << shift;
            if byte < 0x80 {
                return N::try_from(n).map_err(|_| Error::Invalid("integer"));
            }
        }
        Err(Error::Invalid("integer"))
    }

    fn bytes(&mut self) -> Result<&'de [u8]> {
        let length = self.number()?;
        let (bytes, rest) = self.input.split_at_checked(length).ok_or(Error::Truncated)?;
        self.input = rest;
        Ok(bytes)
    }

    /// Reads the string or name that follows `tag`.
    fn text(&mut self, tag: u8) -> Result<&'de str> {
        match tag {
            tag::STRING => std::str::from_utf8(self.bytes()?).map_err(|_| Error::Invalid("UTF-8")),
            tag::NEW_NAME => {
                let name = self.text(tag::STRING)?;
                if self.names.len() == MAX_NAMES || name.len() > MAX_NAME_LENGTH {
                    return Err(Error::Invalid("name"));
                }
                self.names.push(name);
                Ok(name)
            }
            tag::KNOWN_NAME => {
                let index = usize::from(self.byte()?);
                self.names.get(index).copied().ok_or(Error::Invalid("name index"))
            }
            _ => Err(Error::Invalid("tag")),
        }
    }

    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.depth == MAX_DEPTH {
            return Err(Error::TooDeep);
        }
        self.depth += 1;
        let value = read(self);
        self.depth -= 1;
        value
    }

    /// Reads a sequence or a map. `read` must consume all its values, so that none is silently lost.
    fn container<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let value = self.nested(read)?;
        if self.skip(tag::END)? { Ok(value) } else { Err(Error::Surplus) }
    }

    /// Not part of `deserialize_any`, whose stack frame is repeated for each level of nesting.
    #[inline(never)]
    fn scalar<V: Visitor<'de>>(&mut self, tag: u8, visitor: V) -> Result<V::Value> {
        match tag {
            tag::POSITIVE => {
                let n: u128 = self.number()?;
                if let Ok(n) = n.try_into() { visitor.visit_u64(n) } else { visitor.visit_u128(n) }
            }
            tag::NEGATIVE => {
                let n = !self.number::<i128>()?;
                if let Ok(n) = n.try_into() { visitor.visit_i64(n) } else { visitor.visit_i128(n) }
            }
            tag::F32 => visitor.visit_f32(f32::from_le_bytes(self.array()?)),
            tag::F64 => visitor.visit_f64(f64::from_le_bytes(self.array()?)),
            tag::FALSE | tag::TRUE => visitor.visit_bool(tag == tag::TRUE),
            tag::UNIT => visitor.visit_unit(),
            tag::NONE => visitor.visit_none(),
            tag::CHAR => visitor.visit_char(char::from_u32(self.number()?).ok_or(Error::Invalid("char"))?),
            tag::BYTES => visitor.visit_borrowed_bytes(self.bytes()?),
            _ => visitor.visit_borrowed_str(self.text(tag)?),
        }
    }
}

impl<'de> Deserializer<'de> for &mut Decoder<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.byte()? {
            small @ ..=tag::MAX_SMALL => visitor.visit_u64(small.into()),
            tag::SOME => self.nested(|decoder| visitor.visit_some(decoder)),
            tag::SEQUENCE => self.container(|decoder| visitor.visit_seq(decoder)),
            tag::MAP => self.container(|decoder| visitor.visit_map(decoder)),
            tag => self.scalar(tag, visitor),
        }
    }

    /// Also accepts a plain value, so that a field can become optional in a later version.
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.skip(tag::NONE)? {
            return visitor.visit_none();
        }
        self.skip(tag::SOME)?;
        self.nested(|decoder| visitor.visit_some(decoder))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        self.nested(|decoder| visitor.visit_newtype_struct(decoder))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        match self.byte()? {
            tag::MAP => self.container(|decoder| visitor.visit_enum(decoder)),
            tag => visitor.visit_enum(self.text(tag)?.into_deserializer()),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq
        tuple tuple_struct map struct identifier ignored_any
    }
}

impl<'de> de::SeqAccess<'de> for Decoder<'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.peek()? == tag::END { Ok(None) } else { seed.deserialize(self).map(Some) }
    }
}

impl<'de> de::MapAccess<'de> for Decoder<'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(self)
    }
}

impl<'de> de::EnumAccess<'de> for &mut Decoder<'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        Ok((seed.deserialize(&mut *self)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for &mut Decoder<'de> {
    type Error = Error;

    fn unit_variant(self) -> Result {
        de::Deserialize::deserialize(self)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_any(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &'static [&'static str], visitor: V) -> Result<V::Value> {
        self.deserialize_any(visitor)
    }
}
