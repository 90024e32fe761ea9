//! Ed25519 keys, and the signatures and SHA-256 digests of a group.

use std::fmt;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use greenroom_protocols_core::ConfigError;
use greenroom_protocols_core::pbft::{Crypto, Digest, MemberId, Signature};
use serde::{Deserialize, Serialize};

/// The secret Ed25519 key with which a node signs its messages. Cheap to clone.
#[derive(Clone)]
pub struct SigningKey(Arc<Ed25519KeyPair>);

/// The public half of a [`SigningKey`], as the 32 bytes of RFC 8032.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PublicKey(pub [u8; 32]);

impl SigningKey {
    /// Derives a key from `seed`, which must be random and secret.
    #[must_use]
    #[allow(clippy::missing_panics_doc, reason = "any 32 bytes are a valid seed")]
    pub fn from_seed(seed: &[u8; 32]) -> Self {
        let pair = Ed25519KeyPair::from_seed_unchecked(seed);
        Self(Arc::new(pair.expect("any 32 bytes are a valid seed")))
    }

    /// Reads a key in the PKCS #8 format with DER encoding.
    ///
    /// # Errors
    ///
    /// Fails if `der` is not an unencrypted Ed25519 key.
    pub fn from_pkcs8(der: &[u8]) -> Result<Self, ConfigError> {
        match Ed25519KeyPair::from_pkcs8(der) {
            Ok(pair) => Ok(Self(Arc::new(pair))),
            Err(error) => {
                let reason = format!(
                    "cannot read the signing key ({error}); create one with `openssl genpkey \
                     -algorithm ed25519 -outform DER`"
                );
                Err(ConfigError::new("PBFT", "key", &reason))
            }
        }
    }

    /// Returns the key with which the other members verify this one's signatures.
    #[must_use]
    pub fn public_key(&self) -> PublicKey {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(self.0.public_key().as_ref());
        PublicKey(bytes)
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SigningKey")
            .field("public_key", &self.public_key())
            .finish_non_exhaustive()
    }
}

pub(super) fn sha256(bytes: &[u8]) -> Digest {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, bytes).as_ref());
    Digest(hash)
}

/// The keys of one member of a group.
pub(super) struct GroupKeys {
    /// Identifies the group. It precedes all signed bytes, so that no other group accepts them.
    pub(super) domain: Digest,
    pub(super) own: SigningKey,
    /// The keys of all members, by their IDs.
    pub(super) members: Vec<PublicKey>,
}

impl Crypto for GroupKeys {
    fn digest(&self, bytes: &[u8]) -> Digest {
        sha256(bytes)
    }

    fn sign(&self, bytes: &[u8]) -> Signature {
        let signed = self.own.0.sign(&[&self.domain.0, bytes].concat());
        let mut signature = [[0; 32]; 2];
        signature
            .as_flattened_mut()
            .copy_from_slice(signed.as_ref());

        Signature(signature)
    }

    fn verify(&self, signer: MemberId, bytes: &[u8], signature: &Signature) -> bool {
        self.members.get(usize::from(signer.0)).is_some_and(|key| {
            let key = UnparsedPublicKey::new(&ED25519, key.0);
            let signed = [&self.domain.0, bytes].concat();
            key.verify(&signed, signature.0.as_flattened()).is_ok()
        })
    }
}
