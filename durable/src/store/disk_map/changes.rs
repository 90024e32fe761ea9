//! [`Changes`]: the buffer of a map.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::Deref;

use lsm_tree::Slice;

/// Changes by key. `None` is a removal. The tree takes these slices without copying them.
pub(super) type Changes = BTreeMap<Key, Option<Slice>>;

/// A key that is ordered like its bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    /// The first bytes, padded with zeros. They decide most comparisons of an insertion, which
    /// would otherwise each follow a pointer and call `memcmp`.
    head: [u64; 4],
    pub(super) bytes: Slice,
}

impl From<&[u8]> for Key {
    fn from(bytes: &[u8]) -> Self {
        let mut head = [[0; 8]; 4];
        let padded = head.as_flattened_mut();
        let len = bytes.len().min(padded.len());
        padded[..len].copy_from_slice(&bytes[..len]);

        Self {
            head: head.map(u64::from_be_bytes),
            bytes: bytes.into(),
        }
    }
}

impl Deref for Key {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_ordered_like_their_bytes() {
        let mut keys = Vec::new();
        for len in [0, 1, 7, 8, 9, 31, 32, 33] {
            for fill in [0, 1, 255] {
                let key = vec![fill; len];
                keys.extend([0, 1, 255].map(|last| [&key[..], &[last]].concat()));
                keys.push(key);
            }
        }

        for (a, b) in keys.iter().flat_map(|a| keys.iter().map(move |b| (a, b))) {
            assert_eq!(Key::from(&a[..]).cmp(&Key::from(&b[..])), a.cmp(b));
        }
    }
}
