//! Maps the serde data model to minicbor's encoder.

use std::any::type_name;

use minicbor::data::Type;
use minicbor::{Decoder, Encoder};
use serde::ser::{self, Serialize};

use super::raw_value::RAW;
use super::{Error, MAX_DEPTH, OPAQUE, SET, SHORT_TEXT, SOME, U8_ARRAY};

type Result<T = ()> = std::result::Result<T, Error>;

/// The minimum length of a `u8` sequence to pack into a byte string. Shorter ones gain little.
const MIN_PACKED: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Plain,
    /// Sorts maps and hash sets, so that the output does not depend on their iteration order.
    Canonical,
    /// For re-encoding a decoded value to check that it lost no field: writes `undefined` in place
    /// of [`OPAQUE`] values, such as actor references, and marks sets with a CBOR tag.
    Inspect,
    /// For the elements of a sequence of `u8`, whose byte string has been started.
    Packed,
}

/// Unlike minicbor's writer for `Vec`, it is inlined, so that a header byte needs no `memcpy` call.
struct Output<'o>(&'o mut Vec<u8>);

impl minicbor::encode::Write for Output<'_> {
    type Error = !;

    #[inline(always)]
    fn write_all(&mut self, bytes: &[u8]) -> std::result::Result<(), !> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

pub(super) struct Serializer<'o> {
    cbor: Encoder<Output<'o>>,
    mode: Mode,
    depth: usize,
}

impl<'o> Serializer<'o> {
    #[inline]
    pub(super) fn new(output: &'o mut Vec<u8>, mode: Mode) -> Self {
        Self {
            cbor: Encoder::new(Output(output)),
            mode,
            depth: 0,
        }
    }

    #[inline]
    fn position(&self) -> usize {
        self.cbor.writer().0.len()
    }

    fn nested<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
        if self.depth == MAX_DEPTH {
            return Err(Error::too_deep());
        }

        self.depth += 1;
        let result = value.serialize(&mut *self);
        self.depth -= 1;
        result
    }

    /// Writes the header of a sequence of `len` bytes, and returns the mode that follows it.
    fn begin_packed(&mut self, len: usize) -> Result<Mode> {
        self.cbor.tag(U8_ARRAY)?.bytes_len(len as u64)?;
        self.cbor.writer_mut().0.reserve(len);
        Ok(std::mem::replace(&mut self.mode, Mode::Packed))
    }

    fn begin_variant(&mut self, variant: &str) -> Result {
        self.cbor.map(1)?.str(variant)?;
        Ok(())
    }

    #[inline]
    fn begin(&mut self, kind: Kind, len: Option<usize>) -> Result<Compound<'_, 'o>> {
        let start = self.position();
        match (kind, len) {
            (Kind::Map, Some(len)) => self.cbor.map(len as u64)?,
            (Kind::Map, None) => self.cbor.begin_map()?,
            (_, Some(len)) => self.cbor.array(len as u64)?,
            (_, None) => self.cbor.begin_array()?,
        };

        Ok(Compound {
            body: self.position(),
            serializer: self,
            kind,
            start,
            len,
            count: 0,
        })
    }

    /// Inserts a CBOR tag before the content of a `Some`, written at output offset `start`, if it
    /// would otherwise read back as `None`.
    fn mark_some(&mut self, start: usize) -> Result {
        let mut decoder = Decoder::new(&self.cbor.writer().0[start..]);
        let needs_tag = match decoder.datatype()? {
            Type::Null => true,
            Type::Tag => decoder.tag()? == SOME,
            _ => false,
        };

        if needs_tag {
            let content = self.cbor.writer_mut().0.split_off(start);
            self.cbor.tag(SOME)?.writer_mut().0.extend(content);
        }

        Ok(())
    }

    /// Unwraps the byte string at output offset `start`, so that the already encoded CBOR of a
    /// `RawValue` is embedded as it is.
    fn splice_raw(&mut self, start: usize) -> Result {
        let string = self.cbor.writer_mut().0.split_off(start);
        let content = Decoder::new(&string).bytes()?;
        self.cbor.writer_mut().0.extend(content);
        Ok(())
    }
}

macro_rules! scalars {
    ($($method:ident($type:ty) => $encode:ident,)*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Result {
            self.cbor.$encode(value)?;
            Ok(())
        }
    )*};
}

// `is_human_readable` stays true. Serde always reports true inside `tag`, `untagged` and `flatten`,
// so the compact forms of types such as `IpAddr` would not decode there.
impl<'s, 'o> ser::Serializer for &'s mut Serializer<'o> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Compound<'s, 'o>;
    type SerializeTuple = Compound<'s, 'o>;
    type SerializeTupleStruct = Compound<'s, 'o>;
    type SerializeTupleVariant = Compound<'s, 'o>;
    type SerializeMap = Compound<'s, 'o>;
    type SerializeStruct = Compound<'s, 'o>;
    type SerializeStructVariant = Compound<'s, 'o>;

    scalars! {
        serialize_bool(bool) => bool,
        serialize_i8(i8) => i8,
        serialize_i16(i16) => i16,
        serialize_i32(i32) => i32,
        serialize_i64(i64) => i64,
        serialize_i128(i128) => i128,
        serialize_u16(u16) => u16,
        serialize_u32(u32) => u32,
        serialize_u64(u64) => u64,
        serialize_u128(u128) => u128,
        serialize_f32(f32) => f32,
        serialize_f64(f64) => f64,
        serialize_bytes(&[u8]) => bytes,
    }

    #[inline]
    fn serialize_u8(self, value: u8) -> Result {
        match self.mode {
            Mode::Packed => self.cbor.writer_mut().0.push(value),
            _ => _ = self.cbor.u8(value)?,
        }
        Ok(())
    }

    #[inline]
    fn serialize_str(self, value: &str) -> Result {
        // Most strings are names, whose header is one byte. The encoder's call would cost more.
        if value.len() < SHORT_TEXT.len() {
            let output = &mut *self.cbor.writer_mut().0;
            output.push(SHORT_TEXT.start + value.len() as u8);
            output.extend_from_slice(value.as_bytes());
        } else {
            self.cbor.str(value)?;
        }
        Ok(())
    }

    fn serialize_char(self, value: char) -> Result {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_unit(self) -> Result {
        self.cbor.null()?;
        Ok(())
    }

    fn serialize_none(self) -> Result {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        let start = self.position();
        self.nested(value)?;
        self.mark_some(start)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result {
        if name == OPAQUE && self.mode == Mode::Inspect {
            self.cbor.undefined()?;
            return Ok(());
        }

        let start = self.position();
        self.nested(value)?;

        match name {
            RAW => self.splice_raw(start),
            _ => Ok(()),
        }
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result {
        self.begin_variant(variant)?;
        self.nested(value).map_err(|error| error.in_field(variant))
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<Compound<'s, 'o>> {
        self.begin(Kind::Sequence, len)
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result {
        let is_set = self.mode != Mode::Plain && is_unordered(type_name::<I>());
        if is_set && self.mode == Mode::Inspect {
            self.cbor.tag(SET)?;
        }

        let kind = if is_set { Kind::Set } else { Kind::Sequence };
        let items = items.into_iter();
        let (min, max) = items.size_hint();
        let len = max.filter(|max| *max == min);

        // This only saves the two passes of `pack_bytes`, whose output is the same.
        let has_bytes = type_name::<I::Item>() == type_name::<&u8>();
        if has_bytes
            && !is_set
            && self.depth < MAX_DEPTH
            && let Some(len @ MIN_PACKED..) = len
        {
            let outer = self.begin_packed(len)?;
            let start = self.position();
            for byte in items {
                byte.serialize(&mut *self)?;
            }

            self.mode = outer;
            return check_len(len, self.position() - start);
        }

        let mut sequence = self.begin(kind, len)?;
        for item in items {
            sequence.element(&item)?;
        }

        sequence.finish()
    }

    fn serialize_tuple(self, len: usize) -> Result<Compound<'s, 'o>> {
        self.begin(Kind::Sequence, Some(len))
    }

    fn serialize_tuple_struct(self, _: &'static str, len: usize) -> Result<Compound<'s, 'o>> {
        self.serialize_tuple(len)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Compound<'s, 'o>> {
        self.begin_variant(variant)?;
        self.serialize_tuple(len)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Compound<'s, 'o>> {
        self.begin(Kind::Map, len)
    }

    fn serialize_struct(self, _: &'static str, len: usize) -> Result<Compound<'s, 'o>> {
        self.serialize_map(Some(len))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Compound<'s, 'o>> {
        self.begin_variant(variant)?;
        self.serialize_map(Some(len))
    }
}

/// Returns whether `type_name` names a set or a heap. Serde has no notion of sets, so they are
/// recognized by name. An unrecognized set can only make equal values compare as different, never
/// the reverse.
fn is_unordered(type_name: &str) -> bool {
    let outer = type_name.split('<').next().unwrap_or_default();
    !outer.contains(['[', '('])
        && ["::HashSet", "::BTreeSet", "::BinaryHeap"]
            .iter()
            .any(|name| outer.ends_with(name))
}

#[inline]
fn check_len(announced: usize, written: usize) -> Result {
    if announced != written {
        return Err(Error::new(&format_args!(
            "`Serialize` announced {announced} items but wrote {written}"
        )));
    }

    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Sequence,
    Set,
    Map,
}

/// An array or a map that is being written.
pub(super) struct Compound<'s, 'o> {
    serializer: &'s mut Serializer<'o>,
    kind: Kind,
    /// The output offset of the array's or map's CBOR header.
    start: usize,
    /// The output offset of the first item.
    body: usize,
    len: Option<usize>,
    count: usize,
}

impl Compound<'_, '_> {
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
        self.count += 1;
        self.serializer
            .nested(value)
            .map_err(|error| error.in_element(self.count - 1))
    }

    fn field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result {
        self.count += 1;
        name.serialize(&mut *self.serializer)?;
        self.serializer
            .nested(value)
            .map_err(|error| error.in_field(name))
    }

    #[inline]
    fn finish(mut self) -> Result {
        let is_canonical = matches!(self.serializer.mode, Mode::Canonical);
        if is_canonical && self.kind != Kind::Sequence {
            self.sort()?;
        }

        let Some(len) = self.len else {
            return Ok(self.serializer.cbor.end()?.ok()?);
        };

        check_len(len, self.count)?;
        if len >= MIN_PACKED && self.kind != Kind::Map {
            self.pack_bytes()?;
        }
        Ok(())
    }

    fn sort(&mut self) -> Result {
        let output = &mut *self.serializer.cbor.writer_mut().0;
        let body = output.split_off(self.body);
        let mut decoder = Decoder::new(&body);
        let mut items = Vec::new();

        for _ in 0..self.count {
            let start = decoder.position();
            decoder.skip()?;
            if self.kind == Kind::Map {
                // An entry is a key followed by a value.
                decoder.skip()?;
            }

            items.push(&body[start..decoder.position()]);
        }

        items.sort_unstable();
        output.extend(items.concat());
        Ok(())
    }

    /// Packs a sequence of `u8` into a byte string. Serde writes `Vec<u8>` as integers, which take
    /// up to two bytes each.
    fn pack_bytes(self) -> Result {
        let cbor = &mut self.serializer.cbor;
        let mut rest = &cbor.writer().0[self.body..];
        let mut bytes = Vec::new();

        // CBOR encodes an integer below 0x18 as itself, and any other `u8` after the byte 0x18.
        while let [byte @ 0..0x18, tail @ ..] | [0x18, byte, tail @ ..] = rest {
            bytes.push(*byte);
            rest = tail;
        }

        if rest.is_empty() {
            cbor.writer_mut().0.truncate(self.start);
            cbor.tag(U8_ARRAY)?.bytes(&bytes)?;
        }

        Ok(())
    }
}

macro_rules! compounds {
    ($($trait:ident::$method:ident($($name:ident)?) => $write:ident,)*) => {$(
        impl ser::$trait for Compound<'_, '_> {
            type Ok = ();
            type Error = Error;

            fn $method<T>(&mut self, $($name: &'static str,)? value: &T) -> Result
            where
                T: Serialize + ?Sized,
            {
                self.$write($($name,)? value)
            }

            fn end(self) -> Result {
                self.finish()
            }
        }
    )*};
}

compounds! {
    SerializeSeq::serialize_element() => element,
    SerializeTuple::serialize_element() => element,
    SerializeTupleStruct::serialize_field() => element,
    SerializeTupleVariant::serialize_field() => element,
    SerializeStruct::serialize_field(name) => field,
    SerializeStructVariant::serialize_field(name) => field,
}

impl ser::SerializeMap for Compound<'_, '_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result {
        self.serializer.nested(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
        self.element(value)
    }

    fn end(self) -> Result {
        self.finish()
    }
}
