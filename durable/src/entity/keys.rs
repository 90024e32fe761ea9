//! The text of the key of an entity, and its limits.

use std::fmt::Display;
use std::str::FromStr;

use greenroom::codec::{self, CodecError};

/// With a request ID, it fits into a key of the store.
pub(crate) const MAX_KEY_LEN: usize = 1_024;

pub(crate) fn key_text<K: Display + FromStr + PartialEq>(key: &K) -> Result<String, CodecError> {
    let text = codec::encode_key(key)?;
    check_len("key of an entity", &text, MAX_KEY_LEN)?;
    Ok(text)
}

pub(crate) fn check_len(what: &str, text: &str, limit: usize) -> Result<(), CodecError> {
    let len = text.len();
    if !(1..=limit).contains(&len) {
        return Err(CodecError::new(format!(
            "the {what} must have 1 to {limit} bytes, but has {len}"
        )));
    }
    Ok(())
}
