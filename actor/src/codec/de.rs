//! Maps minicbor's decoder to the serde data model, without lossy or positional conversions.

use std::any::type_name;
use std::marker::PhantomData;

use minicbor::Decoder;
use minicbor::data::{IanaTag, Type};
use serde::de::value::{BorrowedBytesDeserializer, BorrowedStrDeserializer, U8Deserializer};
use serde::de::{self, DeserializeSeed, Deserializer as _, Visitor};

#[cfg(feature = "testkit")]
use super::expectation::{Expectation, Wanted};
use super::lost_fields::{Mark, Marks, check_unset};
use super::raw_value::RAW;
use super::{Error, MAX_DEPTH, SHORT_TEXT, SOME, U8_ARRAY};

type Result<T = ()> = std::result::Result<T, Error>;

type Fields = &'static [&'static str];

/// The header of a CBOR `f32`, which four bytes follow.
const F32: u8 = 0xfa;

/// A CBOR encoding of every `u8`. Elements of a packed sequence are decoded from here, so they
/// behave like any other integer, also inside a newtype or an `Option`.
const UNPACKED: &[[u8; 2]; 256] = &{
    let mut table = [[0x18, 0]; 256];
    let mut byte = 0;
    while byte < 256 {
        table[byte][1] = byte as u8;
        byte += 1;
    }

    table
};

/// Records what is asked for at the end of the input, from which the schema test learns a type.
macro_rules! note {
    ($deserializer:expr, $($field:ident = $value:expr),+) => {
        #[cfg(feature = "testkit")]
        if $deserializer.is_at_end() {
            $($deserializer.expectation.$field.get_or_insert($value);)+
        }
    };
}

pub(super) struct Deserializer<'de> {
    cbor: Decoder<'de>,
    depth: usize,
    pub(super) marks: Marks,
    /// The number of `deserialize_any` calls so far. An increase while a map is read means that
    /// serde may have buffered the map's entries, where unknown fields are dropped unnoticed.
    untyped_reads: usize,
    /// The name that the next field of a struct has, if they are in the order of its declaration.
    likely_field: &'static str,
    #[cfg(feature = "testkit")]
    pub(super) expectation: Expectation,
}

impl<'de> Deserializer<'de> {
    #[inline]
    pub(super) fn new(input: &'de [u8]) -> Self {
        Self {
            cbor: Decoder::new(input),
            depth: 0,
            marks: Marks::new(),
            untyped_reads: 0,
            likely_field: "",
            #[cfg(feature = "testkit")]
            expectation: Expectation::default(),
        }
    }

    #[inline]
    pub(super) fn finish(&self) -> Result {
        match self.remaining() {
            0 => Ok(()),
            bytes => Err(Error::new(&format_args!("{bytes} bytes follow the value"))),
        }
    }

    #[inline]
    fn remaining(&self) -> usize {
        self.unread().len()
    }

    #[inline]
    fn unread(&self) -> &'de [u8] {
        let input = self.cbor.input();
        input.get(self.cbor.position()..).unwrap_or_default()
    }

    #[inline]
    fn consume(&mut self, len: usize) {
        self.cbor.set_position(self.cbor.position() + len);
    }

    /// Returns the bytes of the next item if it is a text string with a header of one byte.
    ///
    /// The calls of the decoder are not inlined, and cost more than such a common item. It reads
    /// all others, and reports the errors.
    #[inline]
    fn peek_short_text(&self) -> Option<&'de [u8]> {
        let (header, rest) = self.unread().split_first()?;
        let len = SHORT_TEXT
            .contains(header)
            .then(|| header - SHORT_TEXT.start)?;
        rest.get(..len.into())
    }

    #[inline]
    fn text(&mut self) -> Result<&'de str> {
        if let Some(Ok(text)) = self.peek_short_text().map(str::from_utf8) {
            self.consume(1 + text.len());
            return Ok(text);
        }

        Ok(self.cbor.str()?)
    }

    /// Like [`text`](Self::text). A name that is known need not be checked for valid UTF-8.
    #[inline]
    fn identifier(&mut self) -> Result<&'de str> {
        let name = self.likely_field;
        if self.peek_short_text() == Some(name.as_bytes()) {
            self.consume(1 + name.len());
            return Ok(name);
        }

        self.text()
    }

    #[inline]
    fn f32(&mut self) -> Result<f32> {
        if let Some(&[F32, ref bytes @ ..]) = self.unread().first_chunk::<5>() {
            self.consume(5);
            return Ok(f32::from_be_bytes(*bytes));
        }

        Ok(self.cbor.f32()?)
    }

    #[cfg(feature = "testkit")]
    #[inline]
    fn is_at_end(&self) -> bool {
        self.cbor.position() == self.cbor.input().len()
    }

    #[inline]
    fn enter(&mut self) -> Result {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(Error::too_deep());
        }

        Ok(())
    }

    fn nested<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value> {
        note!(self, declared = type_name::<T::Value>());
        self.enter()?;
        let value = seed.deserialize(&mut *self);
        self.depth -= 1;
        value
    }

    /// Consumes the next item, and returns its encoding.
    fn skip(&mut self) -> Result<&'de [u8]> {
        let start = self.cbor.position();
        self.cbor.skip()?;
        Ok(&self.cbor.input()[start..self.cbor.position()])
    }

    /// Consumes `None`, or the tag of a `Some` if it has one. Returns whether a value follows.
    fn option(&mut self) -> Result<bool> {
        match self.cbor.datatype()? {
            Type::Null => {
                self.cbor.null()?;
                return Ok(false);
            }
            Type::Tag if self.cbor.probe().tag()? == SOME => {
                self.cbor.tag()?;
            }
            _ => {}
        }

        Ok(true)
    }

    /// Consumes a byte string or a packed sequence, if one is next.
    fn bytes(&mut self) -> Result<Option<&'de [u8]>> {
        match self.cbor.datatype()? {
            Type::Bytes => {}
            Type::Tag if self.cbor.probe().tag()? == U8_ARRAY => {
                self.cbor.tag()?;
            }
            _ => return Ok(None),
        }

        Ok(Some(self.cbor.bytes()?))
    }

    fn sequence(&mut self) -> Result<Items<'_, 'de>> {
        note!(self, wanted = Wanted::Seq);
        let packed = self.bytes()?;
        let len = match packed {
            Some(bytes) => Some(bytes.len() as u64),
            None => self.cbor.array()?,
        };

        Ok(Items {
            deserializer: self,
            len,
            count: 0,
            fields: &[],
            packed,
            key: 0,
        })
    }

    #[inline]
    fn map(&mut self, fields: Fields) -> Result<Items<'_, 'de>> {
        note!(self, wanted = Wanted::Map);
        Ok(Items {
            len: self.cbor.map()?,
            deserializer: self,
            count: 0,
            fields,
            packed: None,
            key: 0,
        })
    }

    /// Returns the address of the next item, which identifies it in [`Marks`].
    #[inline]
    fn address(&self) -> usize {
        self.cbor.input().as_ptr().addr() + self.cbor.position()
    }

    /// Marks the item at `address`. This function has no type parameters, so that the code of the
    /// `BTreeMap` is not compiled again in the user's crate.
    fn mark(&mut self, address: usize, mark: Mark) {
        self.marks.insert(address, mark);
    }

    /// Decodes a CBOR map; for a struct, `fields` are its field names. Notes skipped or buffered
    /// content for the later check that decoding lost no field.
    fn entries<V: Visitor<'de>>(&mut self, fields: Option<Fields>, visitor: V) -> Result<V::Value> {
        let address = self.address();
        let marks_before = self.marks.len();
        let reads_before = self.untyped_reads;

        let mut items = self.map(fields.unwrap_or_default())?;
        let value = visitor.visit_map(&mut items)?;
        items.finish()?;

        match fields {
            Some(fields) if self.marks.len() > marks_before => {
                self.mark(address, Mark::Struct(fields.len()))
            }
            None if self.untyped_reads > reads_before => self.mark(address, Mark::Buffered),
            _ => {}
        }

        Ok(value)
    }

    fn variant(&mut self) -> Result<Variant<'_, 'de>> {
        let has_data = self.cbor.datatype()? == Type::Map;
        if has_data && self.cbor.map()? != Some(1) {
            return Err(Error::new(&"expected an enum, found a struct or a map"));
        }

        Ok(Variant {
            name: self.text()?,
            deserializer: self,
            has_data,
        })
    }
}

macro_rules! scalars {
    ($($method:ident: $($decode:ident).+ => $visit:ident,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            note!(self, wanted = Wanted::Scalar(stringify!($method)));
            visitor.$visit(self.$($decode).+()?)
        }
    )*};
}

impl<'de> de::Deserializer<'de> for &mut Deserializer<'de> {
    type Error = Error;

    scalars! {
        deserialize_bool: cbor.bool => visit_bool,
        deserialize_i8: cbor.i8 => visit_i8,
        deserialize_i16: cbor.i16 => visit_i16,
        deserialize_i32: cbor.i32 => visit_i32,
        deserialize_i64: cbor.i64 => visit_i64,
        deserialize_i128: cbor.i128 => visit_i128,
        deserialize_u8: cbor.u8 => visit_u8,
        deserialize_u16: cbor.u16 => visit_u16,
        deserialize_u32: cbor.u32 => visit_u32,
        deserialize_u64: cbor.u64 => visit_u64,
        deserialize_u128: cbor.u128 => visit_u128,
        deserialize_f32: f32 => visit_f32,
        deserialize_f64: cbor.f64 => visit_f64,
        deserialize_char: text => visit_borrowed_str,
        deserialize_str: text => visit_borrowed_str,
        deserialize_identifier: identifier => visit_borrowed_str,
        deserialize_string: text => visit_borrowed_str,
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        note!(self, wanted = Wanted::Any(type_name::<V::Value>()));
        self.untyped_reads += 1;

        match self.cbor.datatype()? {
            Type::Bool => self.deserialize_bool(visitor),
            Type::Null => self.deserialize_unit(visitor),
            Type::U8 | Type::U16 | Type::U32 | Type::U64 => self.deserialize_u64(visitor),
            Type::I8 | Type::I16 | Type::I32 | Type::I64 => self.deserialize_i64(visitor),
            Type::Int => self.deserialize_i128(visitor),
            Type::F32 => self.deserialize_f32(visitor),
            Type::F64 => self.deserialize_f64(visitor),
            Type::String => self.deserialize_str(visitor),
            Type::Bytes => self.deserialize_bytes(visitor),
            Type::Array | Type::ArrayIndef => self.deserialize_seq(visitor),
            Type::Map | Type::MapIndef => self.deserialize_map(visitor),
            Type::Tag => match self.cbor.probe().tag()? {
                SOME => self.deserialize_option(visitor),
                U8_ARRAY => self.deserialize_seq(visitor),
                tag if tag == IanaTag::PosBignum.tag() => self.deserialize_u128(visitor),
                _ => self.deserialize_i128(visitor),
            },
            other => Err(minicbor::decode::Error::type_mismatch(other).into()),
        }
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        note!(self, wanted = Wanted::Scalar("deserialize_bytes"));
        match self.bytes()? {
            Some(bytes) => visitor.visit_borrowed_bytes(bytes),
            None => self.deserialize_seq(visitor),
        }
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        note!(self, wanted = Wanted::Option(type_name::<V::Value>()));
        if !self.option()? {
            return visitor.visit_none();
        }

        self.enter()?;
        let value = visitor.visit_some(&mut *self);
        self.depth -= 1;
        value
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        note!(self, wanted = Wanted::Scalar("deserialize_unit"));
        self.cbor.null()?;
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        note!(self, container = type_name::<V::Value>());
        if name == RAW {
            return visitor.visit_newtype_struct(BorrowedBytesDeserializer::new(self.skip()?));
        }

        self.enter()?;
        let value = visitor.visit_newtype_struct(&mut *self);
        self.depth -= 1;
        value
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let mut items = self.sequence()?;
        let value = visitor.visit_seq(&mut items)?;
        items.finish()?;
        Ok(value)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _len: usize, visitor: V) -> Result<V::Value> {
        note!(self, wanted = Wanted::Tuple(_len));
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value> {
        note!(
            self,
            container = type_name::<V::Value>(),
            wanted = Wanted::Tuple(_len)
        );
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.entries(None, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        note!(
            self,
            container = type_name::<V::Value>(),
            wanted = Wanted::Struct(fields)
        );
        self.entries(Some(fields), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        note!(
            self,
            container = type_name::<V::Value>(),
            wanted = Wanted::Enum(_variants)
        );
        visitor.visit_enum(self.variant()?)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.mark(self.address(), Mark::Ignored);
        self.cbor.skip()?;
        visitor.visit_unit()
    }
}

/// An array or a map that is being read.
struct Items<'a, 'de> {
    deserializer: &'a mut Deserializer<'de>,
    /// The number of elements or entries in the array or map being read. For an indefinite-length
    /// one, `None` until its end is reached.
    len: Option<u64>,
    /// The number of elements or entries that have been started.
    count: usize,
    /// The names of the fields, if this is a struct.
    fields: Fields,
    /// The elements, if this is a sequence of `u8` that was packed into a byte string.
    packed: Option<&'de [u8]>,
    /// The input offset of the map key that was read last, to name the field in error messages.
    key: usize,
}

impl Items<'_, '_> {
    /// Moves to the next element or entry, and returns whether there is one.
    #[inline]
    fn advance(&mut self) -> Result<bool> {
        if self.len.is_none() {
            self.look_for_end()?;
        }

        let has_next = self.len != Some(self.count as u64);
        if has_next {
            self.count += 1;
        }

        self.key = self.deserializer.cbor.position();
        Ok(has_next)
    }

    fn look_for_end(&mut self) -> Result {
        if self.deserializer.cbor.datatype()? == Type::Break {
            self.deserializer.consume(1);
            self.len = Some(self.count as u64);
        }
        Ok(())
    }

    #[inline]
    fn finish(mut self) -> Result {
        if self.advance()? {
            return Err(Error::new(&"the type has no such element").in_element(self.count - 1));
        }

        Ok(())
    }

    /// Returns the number of items left, capped at the input size so that a corrupt length cannot
    /// cause a large allocation.
    fn remaining(&self) -> Option<usize> {
        let available = self
            .packed
            .map_or_else(|| self.deserializer.remaining(), <[u8]>::len);
        let len = usize::try_from(self.len?).ok()?;
        Some((len - self.count).min(available))
    }

    #[cold]
    fn locate(&self, error: Error) -> Error {
        match Decoder::new(&self.deserializer.cbor.input()[self.key..]).str() {
            Ok(name) => error.in_field(name),
            Err(_) => error.in_element(self.count - 1),
        }
    }
}

impl<'de> de::SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        if !self.advance()? {
            return Ok(None);
        }

        let index = self.count - 1;
        let value = match self.packed {
            Some(bytes) => unpack(seed, bytes[index]),
            None => self.deserializer.nested(seed),
        };

        match value {
            Ok(value) => Ok(Some(value)),
            Err(error) => Err(error.in_element(index)),
        }
    }

    fn size_hint(&self) -> Option<usize> {
        self.remaining()
    }
}

/// Decodes an element of a packed sequence.
#[inline]
fn unpack<'de, T: DeserializeSeed<'de>>(seed: T, byte: u8) -> Result<T::Value> {
    // The size is constant, so that other types are not compiled for a second deserializer.
    if const { size_of::<T::Value>() == 1 } && type_name::<T>() == type_name::<PhantomData<u8>>() {
        return seed.deserialize(U8Deserializer::new(byte));
    }

    Deserializer::new(&UNPACKED[usize::from(byte)]).nested(seed)
}

impl<'de> de::MapAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_key_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        if !self.advance()? {
            return Ok(None);
        }

        if let Some(name) = self.fields.get(self.count - 1) {
            self.deserializer.likely_field = name;
        }
        Ok(Some(self.deserializer.nested(seed)?))
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value> {
        self.deserializer
            .nested(seed)
            .map_err(|error| self.locate(error))
    }

    fn size_hint(&self) -> Option<usize> {
        self.remaining()
    }
}

struct Variant<'a, 'de> {
    deserializer: &'a mut Deserializer<'de>,
    name: &'de str,
    has_data: bool,
}

impl Variant<'_, '_> {
    fn expect_data(&self) -> Result {
        if !self.has_data {
            return Err(Error::new(&"expected a variant with data").in_field(self.name));
        }

        Ok(())
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self)> {
        let variant = seed.deserialize(BorrowedStrDeserializer::<Error>::new(self.name))?;
        Ok((variant, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result {
        if !self.has_data {
            return Ok(());
        }

        note!(self.deserializer, wanted = Wanted::UnitVariant);

        // A newer release may have added fields to this variant.
        check_unset(self.deserializer.skip()?).map_err(|error| error.in_field(self.name))
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value> {
        self.expect_data()?;
        self.deserializer
            .nested(seed)
            .map_err(|error| error.in_field(self.name))
    }

    fn tuple_variant<V: Visitor<'de>>(self, _len: usize, visitor: V) -> Result<V::Value> {
        note!(self.deserializer, wanted = Wanted::Tuple(_len));
        self.expect_data()?;
        self.deserializer
            .deserialize_seq(visitor)
            .map_err(|error| error.in_field(self.name))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        note!(self.deserializer, wanted = Wanted::Struct(fields));

        let fields = Some(fields);
        let value = if self.has_data {
            self.deserializer.entries(fields, visitor)
        } else {
            // A unit variant may have gained defaulted fields, so it reads as an empty map.
            Deserializer::new(b"\xa0").entries(fields, visitor)
        };

        value.map_err(|error| error.in_field(self.name))
    }
}
