//! [`Notice`]: something that all members are to hear.

use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Some bytes that all members are to hear. They go along with other news, so there are few of
/// them.
///
/// ```
/// use greenroom_protocols_core::gossip::BroadcastPayload;
///
/// assert_eq!(&*BroadcastPayload::new(*b"prices changed")?, b"prices changed");
/// let error = BroadcastPayload::new([0; 2_000]).unwrap_err();
/// assert_eq!(error.to_string(), "2000 bytes can't be told to all: 1024 at most");
/// # Ok::<(), greenroom_protocols_core::gossip::BroadcastTooLarge>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<u8>")]
pub struct BroadcastPayload(Arc<[u8]>);

/// More bytes than go along with news.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0} bytes can't be told to all: {limit} at most", limit = BroadcastPayload::MAX_SIZE)]
pub struct BroadcastTooLarge(usize);

impl BroadcastPayload {
    /// The most bytes: several of them then fit a message.
    pub const MAX_SIZE: usize = 1_024;

    /// These bytes, for all to hear.
    ///
    /// # Errors
    ///
    /// [`BroadcastTooLarge`] past the [limit](Self::LIMIT).
    pub fn new(bytes: impl AsRef<[u8]>) -> Result<Self, BroadcastTooLarge> {
        match bytes.as_ref() {
            oversized if oversized.len() > Self::MAX_SIZE => {
                Err(BroadcastTooLarge(oversized.len()))
            }
            bytes => Ok(Self(bytes.into())),
        }
    }
}

impl Deref for BroadcastPayload {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<Vec<u8>> for BroadcastPayload {
    type Error = BroadcastTooLarge;

    fn try_from(bytes: Vec<u8>) -> Result<Self, BroadcastTooLarge> {
        Self::new(bytes)
    }
}
