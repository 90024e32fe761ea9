//! Checks the fixtures of the protocol messages and the admin API, which are in `tests/golden`.
//!
//! A line has a label that selects the type, the encoded value, and optionally the `Debug` text of
//! that value, separated by tabs. Where fields are identified by position, only the text shows that
//! two of them have changed places.
//!
//! The binary formats are macros, so that they use the codecs of the crate under test.

use std::error::Error;
use std::fs;

#[cfg(feature = "json")]
use serde_json::Value;

pub use crate::{cbor, postcard};

pub type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Verifies that an encoded value survives a round trip, and returns its text, if it has one.
pub type Format = fn(&str) -> Result<String>;

/// Checks each line of the fixture `name` with the format of its label. Each label needs a line.
#[track_caller]
pub fn check(name: &str, formats: &[(&str, Format)]) {
    let path = format!("tests/golden/{name}.txt");
    let file = fs::read_to_string(format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR")));
    let file = file.unwrap_or_else(|error| panic!("cannot read {path}: {error}"));
    let mut errors = Vec::new();
    for (number, line) in (1..).zip(file.lines()) {
        if let Err(error) = check_line(line, formats) {
            errors.push(format!("{path}:{number}: {error}"));
        }
    }

    for (label, _) in formats {
        if !file
            .lines()
            .any(|line| line.split('\t').next() == Some(label))
        {
            errors.push(format!("{path}: no line has the label `{label}`"));
        }
    }

    let errors = errors.join("\n");
    assert!(
        errors.is_empty(),
        "see \"Stored formats\" in CONTRIBUTING.md\n{errors}"
    );
}

fn check_line(line: &str, formats: &[(&str, Format)]) -> Result<()> {
    let (label, rest) = line.split_once('\t').ok_or("the line has no value")?;
    let (encoded, recorded) = rest.split_once('\t').unwrap_or((rest, ""));
    let format = formats.iter().find(|format| format.0 == label);
    let text = format.ok_or("the test does not know this label")?.1(encoded)?;
    match text.is_empty() || text == recorded {
        true => Ok(()),
        false => Err(format!("the value decodes as\n  {text}\ninstead of\n  {recorded}").into()),
    }
}

pub fn from_hex(hex: &str) -> Result<Vec<u8>> {
    let byte = |pair| Ok(u8::from_str_radix(str::from_utf8(pair)?, 16)?);
    hex.as_bytes().chunks(2).map(byte).collect()
}

pub fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Fails unless `recorded` is `bytes` in hexadecimal.
pub fn compare_bytes(recorded: &str, bytes: &[u8]) -> Result<()> {
    match to_hex(bytes) {
        hex if hex == recorded => Ok(()),
        hex => Err(format!("the value encodes as\n  {hex}\ninstead of\n  {recorded}").into()),
    }
}

/// The [`Format`] of a remote message or a reply. `cbor!(T, Debug)` also compares the text.
#[macro_export]
macro_rules! cbor {
    ($type:ty) => {
        $crate::cbor!($type, |_| String::new())
    };
    ($type:ty, Debug) => {
        $crate::cbor!($type, |value| format!("{value:?}"))
    };
    ($type:ty, $text:expr) => {
        |hex| {
            use greenroom_actor::codec::{Stored, encode_unverified, reflection::record};
            use $crate::golden::{compare_bytes, from_hex, to_hex};

            let peer = greenroom_actor::remote::DetachedPeer::default();
            let input = record(1, &from_hex(hex)?);
            // Without a connection, an actor reference is written as null.
            let expected = hex.replace(&to_hex(&peer.actor_ref), "f6");
            let text: fn(&$type) -> String = $text;
            let round_trip = || {
                let value = Stored::parse(&input)?.decode()?;
                let output = encode_unverified(1, &value)?;
                compare_bytes(&expected, &output[record(1, &[]).len()..])?;
                Ok(text(&value))
            };
            let mut result = Err("the message was not decoded".into());
            peer.receive(input.len(), &mut || result = round_trip());
            result
        }
    };
}

/// The [`Format`] of a postcard payload, optionally with its own decoder and encoder.
#[macro_export]
macro_rules! postcard {
    ($type:ty) => {
        $crate::postcard!($type, ::postcard::from_bytes, |value| {
            ::postcard::to_vec(value).expect("a decoded value is serializable")
        })
    };
    ($type:ty, $decode:expr, $encode:expr) => {
        |hex| {
            let encode: fn(&$type) -> Vec<u8> = $encode;
            let bytes = $crate::golden::from_hex(hex)?;
            let value: $type = $decode(&bytes).map_err(|error| error.to_string())?;
            $crate::golden::compare_bytes(hex, &encode(&value))?;
            Ok(format!("{value:?}"))
        }
    };
}

/// The [`Format`] of a JSON body.
#[cfg(feature = "json")]
pub fn json<T: serde::Serialize + serde::de::DeserializeOwned>(recorded: &str) -> Result<String> {
    let value: T = serde_json::from_slice(recorded.as_bytes())?;
    compare_json(recorded, &serde_json::to_vec(&value)?)
}

/// Fails unless `written` has every entry of `recorded`. The admin API may gain entries.
#[cfg(feature = "json")]
pub fn compare_json(recorded: &str, written: &[u8]) -> Result<String> {
    let written = serde_json::from_slice(written)?;
    match is_subset(&serde_json::from_slice(recorded.as_bytes())?, &written) {
        true => Ok(String::new()),
        false => Err(format!("the value encodes as\n  {written}\ninstead of\n  {recorded}").into()),
    }
}

#[cfg(feature = "json")]
fn is_subset(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => old
            .iter()
            .all(|(key, old)| new.get(key).is_some_and(|new| is_subset(old, new))),
        (Value::Array(old), Value::Array(new)) => {
            old.len() == new.len() && old.iter().zip(new).all(|(old, new)| is_subset(old, new))
        }
        _ => old == new,
    }
}
