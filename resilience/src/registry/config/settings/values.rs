//! The types of values that serde does not provide: durations, `false` and alternatives.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use serde::de::value::{self, MapAccessDeserializer};

use crate::parsing;
use serde::de::{Error, IntoDeserializer, MapAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};

/// A duration written with units, such as `"1h 30m"`.
#[derive(Clone, Copy, PartialEq)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(with = "String"))]
#[cfg_attr(test, schemars(extend("pattern" = r"^\s*([0-9][0-9.]*\s*[a-zA-Zµ]+\s*)+$")))]
pub(in crate::registry::config) struct HumanDuration(Duration);

impl HumanDuration {
    pub(in crate::registry::config) fn parse(text: &str) -> Option<Self> {
        parsing::duration(text).map(Self)
    }
}

impl From<HumanDuration> for Duration {
    fn from(duration: HumanDuration) -> Self {
        duration.0
    }
}

impl<'de> Deserialize<'de> for HumanDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(DurationVisitor)
    }
}

struct DurationVisitor;

impl Visitor<'_> for DurationVisitor {
    type Value = HumanDuration;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HumanDuration::EXPECTED)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<HumanDuration, E> {
        if let Some(ambiguity) = parsing::duration_ambiguity(text) {
            return Err(E::custom(ambiguity));
        }

        HumanDuration::parse(text).ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }
}

/// `false`, which disables a setting even if it is inherited.
#[derive(Clone, Copy)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(with = "bool", extend("const" = false)))]
pub(super) struct Off;

impl<'de> Deserialize<'de> for Off {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if bool::deserialize(deserializer)? {
            return Err(Error::invalid_value(Unexpected::Bool(true), &"false"));
        }
        Ok(Self)
    }
}

/// A value with two forms, of which only the first can be a table.
///
/// An untagged enum would lose the key, the location and the message of an error inside the table.
#[derive(Clone, Copy)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(untagged))]
pub(super) enum Or<A, B> {
    First(A),
    Second(B),
}

impl<A: Default, B> Default for Or<A, B> {
    fn default() -> Self {
        Self::First(A::default())
    }
}

/// A type that can be the second form of an [`Or`].
trait Scalar {
    /// The description of the type in errors.
    const EXPECTED: &str;
}

impl Scalar for Off {
    const EXPECTED: &str = "false";
}

impl Scalar for u32 {
    const EXPECTED: &str = "a non-negative integer";
}

impl Scalar for HumanDuration {
    const EXPECTED: &str = "a duration such as \"250ms\"";
}

impl<'de, A: Deserialize<'de>, B: Deserialize<'de> + Scalar> Deserialize<'de> for Or<A, B> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(OrVisitor(PhantomData))
    }
}

struct OrVisitor<A, B>(PhantomData<(A, B)>);

impl<'de, A: Deserialize<'de>, B: Deserialize<'de> + Scalar> Visitor<'de> for OrVisitor<A, B> {
    type Value = Or<A, B>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a single value or a table")
    }

    fn visit_bool<E: Error>(self, flag: bool) -> Result<Self::Value, E> {
        either_form(flag)
    }

    fn visit_i64<E: Error>(self, integer: i64) -> Result<Self::Value, E> {
        either_form(integer)
    }

    fn visit_u64<E: Error>(self, integer: u64) -> Result<Self::Value, E> {
        either_form(integer)
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Self::Value, E> {
        either_form(number)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        // This says more than a list of the two forms, if one of them is a duration.
        let takes_duration = either_form::<A, B, E>("1s").is_ok();
        if takes_duration && let Some(ambiguity) = parsing::duration_ambiguity(text) {
            return Err(E::custom(ambiguity));
        }

        either_form(text)
    }

    fn visit_map<M: MapAccess<'de>>(self, map: M) -> Result<Self::Value, M::Error> {
        A::deserialize(MapAccessDeserializer::new(map)).map(Or::First)
    }
}

fn either_form<'de, A: Deserialize<'de>, B: Deserialize<'de> + Scalar, E: Error>(
    scalar: impl IntoDeserializer<'de, value::Error> + Copy,
) -> Result<Or<A, B>, E> {
    match A::deserialize(scalar.into_deserializer()) {
        Ok(first) => Ok(Or::First(first)),
        // The message of `error` ends with the description of `A`.
        Err(error) => B::deserialize(scalar.into_deserializer())
            .map(Or::Second)
            .map_err(|_| E::custom(format_args!("{error} or {}", B::EXPECTED))),
    }
}

/// Returns the value of a setting that is present and not `false`.
pub(super) fn enabled<T>(setting: Option<Or<T, Off>>) -> Option<T> {
    match setting? {
        Or::First(value) => Some(value),
        Or::Second(Off) => None,
    }
}

/// Deserializes an enum from a string. By default, serde also accepts a table with one key.
pub(super) fn variant<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    let name = String::deserialize(deserializer)?;
    T::deserialize(name.into_deserializer()).map(Some)
}

/// Applies optional settings to a builder.
pub(super) trait Set: Sized {
    /// Calls `setter` if there is a `value`.
    fn set<T>(self, value: Option<impl Into<T>>, setter: fn(Self, T) -> Self) -> Self {
        match value {
            Some(value) => setter(self, value.into()),
            None => self,
        }
    }
}

impl<B> Set for B {}
