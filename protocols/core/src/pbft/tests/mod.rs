//! Tests of PBFT.

mod adversary;
mod checker;
mod fault_injection;
mod peer;
mod rules;

use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::Machine;

use super::authenticator::Authenticator;
use super::message::*;
use super::*;
use crate::test_support::ms;

/// A cheap stand-in for cryptography. It is unforgeable because a member, correct or not, holds
/// only its own key.
struct TestKey(MemberId);

fn hash(seed: u64, bytes: &[u8]) -> u64 {
    let mix = |hash: u64, word: u64| {
        let product = (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        product ^ (product >> 29)
    };

    let (words, rest) = bytes.as_chunks::<8>();
    let mut hash = mix(mix(1, seed), bytes.len() as u64);
    for word in words {
        hash = mix(hash, u64::from_le_bytes(*word));
    }

    for byte in rest {
        hash = mix(hash, u64::from(*byte));
    }

    hash
}

fn wide_hash(seed: u64, bytes: &[u8]) -> [u8; 32] {
    let mut wide = [1; 32];
    wide[..8].copy_from_slice(&hash(seed, bytes).to_le_bytes());
    wide
}

impl Crypto for TestKey {
    fn digest(&self, bytes: &[u8]) -> Digest {
        Digest(wide_hash(u64::MAX, bytes))
    }

    fn sign(&self, bytes: &[u8]) -> Signature {
        Signature([wide_hash(self.0.0.into(), bytes), [0; 32]])
    }

    fn verify(&self, signer: MemberId, bytes: &[u8], signature: &Signature) -> bool {
        Self(signer).sign(bytes) == *signature
    }
}

/// Returns the settings of a group with two clients, frequent checkpoints and several chunks in
/// each snapshot.
fn config(replicas: u16) -> Config {
    Config {
        checkpoint_interval: 3,
        max_operation_size: 8,
        chunk_size: 32,
        retransmit_interval: ms(50),
        view_change_timeout: ms(120),
        request_timeout: ms(400),
        ..Config::new(replicas, replicas + 2)
    }
}

fn authenticator(id: u16, replicas: u16) -> Authenticator {
    Authenticator {
        id: MemberId(id),
        config: config(replicas),
        crypto: Arc::new(TestKey(MemberId(id))),
    }
}
