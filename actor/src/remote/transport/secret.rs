//! [`SecretKey`]: mutual TLS between nodes that share a secret.
//!
//! # Design
//!
//! Each node derives the same [`NodeKey`] from the secret, and accepts only peers that sign the
//! handshake with that key. The secret itself is never sent. Anyone who connects sees the public
//! half, and can test guesses against it offline, which is why a short secret is refused.

use std::io;

use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::NameVerifier;
use super::node_key::NodeKey;
use crate::config_error::ConfigError;

/// In hexadecimal, that is 128 bits.
const MIN_LEN: usize = 32;

/// Keeps the key apart from any other use of the secret. It is part of the wire protocol.
const HKDF_INFO: &[u8] = b"greenroom node key 1";

/// The key of all nodes that have the same secret. Cheap to clone.
#[derive(Debug, Clone)]
pub(in crate::remote) struct SecretKey(pub(super) NodeKey);

impl SecretKey {
    /// Derives the key from `secret`, without what a shell or an editor adds around it.
    pub(in crate::remote) fn derive(secret: &str) -> Result<Self, ConfigError> {
        let secret = secret.trim_start_matches('\u{feff}').trim();
        if secret.len() < MIN_LEN || !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
            let reason = format!(
                "a secret has at least {MIN_LEN} ASCII characters and no spaces; create one with \
                 `openssl rand -hex 32`"
            );
            return Err(ConfigError::new("secret", &reason));
        }

        let mut seed = [0; 32];
        Salt::new(HKDF_SHA256, &[])
            .extract(secret.as_bytes())
            .expand(&[HKDF_INFO], HKDF_SHA256)
            .and_then(|material| material.fill(&mut seed))
            .expect("the seed has the length of one SHA-256 digest");

        NodeKey::from_seed(&seed)
            .map(Self)
            .map_err(|error| ConfigError::new("secret", &error.to_string()))
    }

    /// Fails unless a peer has `presented` this key. Any holder may then claim any name.
    pub(super) fn name_verifier(
        &self,
        presented: Option<&[CertificateDer<'_>]>,
    ) -> io::Result<NameVerifier> {
        match presented {
            Some([public_key]) if **public_key == *self.0.public_key() => Ok(Box::new(|_| Ok(()))),
            _ => Err(io::Error::other(
                "the peer has another secret; run all nodes as the same user of one host, or give \
                 them the same secret in `cluster.secret` or `NodeBuilder::secret`",
            )),
        }
    }
}

#[cfg(all(test, not(greenroom_loom)))]
mod tests {
    use super::*;

    const SECRET: &str = "0123456789abcdef0123456789abcdef";

    fn public_key(secret: &str) -> Vec<u8> {
        let key = SecretKey::derive(secret).expect("a valid secret");
        key.0.public_key().to_vec()
    }

    /// The expected value is from `openssl kdf` and `openssl pkey`.
    #[test]
    fn every_release_derives_the_same_key() {
        let hex: Vec<_> = public_key(SECRET)
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        assert_eq!(
            hex.concat(),
            "302a300506032b6570032100\
             1945c5d291454286978aa32dd0939f7bc863a8f1285fb60b162230c8f2dac0a1"
        );
    }

    #[test]
    fn byte_order_mark_and_line_break_are_no_part_of_a_secret() {
        let saved = format!("\u{feff}{SECRET}\r\n");
        assert_eq!(public_key(&saved), public_key(SECRET));
    }

    #[test]
    fn weak_secret_is_refused_without_quoting_it() {
        let padded = format!("{:32}", &SECRET[..16]);
        for secret in ["", &SECRET[..31], &padded] {
            let error = SecretKey::derive(secret).unwrap_err().to_string();
            assert!(error.contains("at least 32"), "{error}");
            assert!(!error.contains("0123"), "{error}");
        }
    }
}
