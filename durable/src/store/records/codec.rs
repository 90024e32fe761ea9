//! The functions that encode and decode values and the parts of keys.

use greenroom::codec::CodecError;
use greenroom_protocols::internal::from_bytes;
use serde::{Deserialize, Serialize};
use siphasher::sip128::SipHasher13;

/// Like [`encode`](super::encode), at the end of `bytes`.
pub(crate) fn encode_into(value: &impl Serialize, bytes: &mut Vec<u8>) {
    postcard::to_extend(value, bytes).expect("the built-in types are serializable");
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(value: &'a [u8]) -> Result<T, CodecError> {
    from_bytes(value).map_err(|error| {
        let name = std::any::type_name::<T>();
        CodecError::new(format!("a stored `{name}` is corrupt: {error}"))
    })
}

/// Returns a hash of `bytes` that is the same in every release.
pub(crate) fn digest(bytes: &[u8]) -> [u64; 2] {
    let hash = SipHasher13::new().hash(bytes);
    [hash.h1, hash.h2]
}

/// Returns the lowest key that is greater than `key`.
pub(crate) fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

pub(crate) fn corrupt(key: &[u8]) -> CodecError {
    CodecError::new(format!("the stored key {key:?} is corrupt"))
}

pub(crate) fn decode_text<'a>(key: &[u8], text: &'a [u8]) -> Result<&'a str, CodecError> {
    str::from_utf8(text).map_err(|_| corrupt(key))
}

/// Returns the number at the end of the key of an event or a row of the feed.
pub(crate) fn last_number(key: &[u8]) -> Result<u64, CodecError> {
    let number = key.last_chunk().ok_or_else(|| corrupt(key))?;
    Ok(u64::from_be_bytes(*number))
}
