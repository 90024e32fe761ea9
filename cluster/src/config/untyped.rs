//! [`Untyped`]: deserializes the text of an environment variable.

use std::collections::BTreeMap;

use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{Deserializer, Error as _, IntoDeserializer, Visitor};

/// Text that is parsed as the type that its key requires. Guessing the type from the text would
/// turn the password `007` into a number.
pub(super) struct Untyped<'a>(pub(super) &'a str);

impl<'de> Deserializer<'de> for Untyped<'_> {
    type Error = Error;

    /// Serves the keys that have several forms, all of which include a list.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0.parse() {
            Ok(number) => visitor.visit_u32(number),
            Err(_) => self.deserialize_seq(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.0)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let flag = self
            .0
            .parse()
            .map_err(|_| Error::custom("expected true or false"))?;
        visitor.visit_bool(flag)
    }

    fn deserialize_u32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let number = self
            .0
            .parse()
            .map_err(|_| Error::custom("expected an unsigned 32-bit integer"))?;
        visitor.visit_u32(number)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::new(self.0.split(',').map(str::trim)))
    }

    /// Serves `cluster.voters`, the only table.
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut table = BTreeMap::new();
        for pair in self.0.split(',') {
            let expected = || Error::custom("expected NAME=HOST:PORT pairs, separated by commas");
            let (name, address) = pair.split_once('=').ok_or_else(expected)?;
            let name = name.trim();
            if table.insert(name, address.trim()).is_some() {
                let reason = format!("{name} is listed twice; give each voter its own name");
                return Err(Error::custom(reason));
            }
        }

        visitor.visit_map(MapDeserializer::new(table.into_iter()))
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 u8 u16 u64 f32 f64 char str bytes byte_buf unit unit_struct newtype_struct
        tuple tuple_struct struct enum identifier ignored_any
    }
}

impl IntoDeserializer<'_> for Untyped<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
