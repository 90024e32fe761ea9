//! Serialization of user values that are stored, replicated or sent to another node.
//!
//! The codec needs only `Serialize` and `DeserializeOwned`, and writes CBOR (RFC 8949) with the
//! names of fields and variants. [`encode`] writes a record with a schema version that you choose.
//! [`decode`] reads it, and passes a record of another version to a migration function as a
//! [`Stored`].
//!
//! # Examples
//!
//! ```
//! use greenroom::codec::{self, CodecError};
//!
//! let version = 1;
//! let record = codec::encode(version, &500_u64)?;
//!
//! let cents: u64 = codec::decode(&record, version, |stored| stored.unsupported())?;
//! assert_eq!(cents, 500);
//! # Ok::<(), CodecError>(())
//! ```
//!
//! The guide is `docs/serialization.md` in the repository.

#[doc(inline)]
pub use greenroom_actor::codec::{CodecError, MAX_DEPTH, Stored, decode, encode};
