//! The text encoding of the keys of sharded actors and durable entities.

use std::any::type_name;
use std::fmt::Display;
use std::str::FromStr;

use super::CodecError;

/// Encodes a key as its `Display` text, and verifies that the text parses back to an equal
/// key. Two different keys therefore never have the same encoding.
///
/// # Errors
///
/// Fails if `FromStr` rejects the text or returns a different key.
pub fn encode_key<K: Display + FromStr + PartialEq>(key: &K) -> Result<String, CodecError> {
    let text = key.to_string();
    match text.parse::<K>() {
        Ok(parsed) if parsed == *key => Ok(text),
        Ok(_) => Err(key_error::<K>("encode", &text, "parses to a different key")),
        Err(_) => Err(key_error::<K>("encode", &text, "does not parse")),
    }
}

/// Decodes a key from the output of [`encode_key`].
///
/// # Errors
///
/// Fails if `FromStr` rejects `text`, or returns a key with a different text. Such a key would
/// address a different actor.
pub fn decode_key<K: Display + FromStr>(text: &str) -> Result<K, CodecError> {
    match text.parse::<K>() {
        Ok(key) if key.to_string() == text => Ok(key),
        Ok(_) => Err(key_error::<K>(
            "decode",
            text,
            "parses to a key with a different text",
        )),
        Err(_) => Err(key_error::<K>("decode", text, "does not parse")),
    }
}

#[cold]
fn key_error<K>(action: &str, text: &str, cause: &str) -> CodecError {
    let text: String = text.chars().take(200).collect();
    CodecError::new(format!(
        "cannot {action} key of type `{}`: its text {text:?} {cause}; make `FromStr` the inverse \
         of `Display`, for example by escaping separators",
        type_name::<K>()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_round_trips() {
        assert_eq!(encode_key(&17_u32).as_deref(), Ok("17"));
        assert_eq!(decode_key::<u32>("17"), Ok(17));
    }

    #[test]
    fn key_that_parses_to_an_unequal_key_is_refused() {
        let error = encode_key(&f64::NAN).unwrap_err().to_string();
        assert!(
            error.contains(r#"`f64`: its text "NaN" parses to a different key"#),
            "{error}"
        );
    }

    #[test]
    fn text_that_no_key_writes_is_refused() {
        for text in ["017", "+17", "seventeen"] {
            let error = decode_key::<u32>(text).unwrap_err().to_string();
            assert!(error.contains("`u32`") && error.contains(text), "{error}");
        }
    }
}
