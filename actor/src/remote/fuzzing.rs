//! The bodies of the fuzz targets. None of them may panic, whatever bytes a peer sends.

use std::sync::Weak;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use greenroom_machine::{Machine, NodeGeneration};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::unbounded_channel;
use tokio_util::codec::{Decoder, LengthDelimitedCodec};

use super::association::codec_scope::CodecScope;
use super::association::{Association, AssociationConfig};
use super::connection::Channel;
use super::messages::remote_message::RemoteMessage;
use super::session::{
    Frame, Input, NodeIdentity, Output, ProtocolVersions, Session, SessionConfig,
};
use super::wire::{Packet, decode, decode_batch, encode, measure_batch};
use crate::refs::{ActorRef, Reply};
use crate::system::System;

/// Decodes frames from the bytes of a connection, stopping at the first invalid one.
fn decode_frames(bytes: &[u8]) -> impl Iterator<Item = Frame<Packet>> {
    let mut codec = LengthDelimitedCodec::new();
    let mut bytes = BytesMut::from(bytes);
    std::iter::from_fn(move || {
        let frame = codec.decode(&mut bytes).ok()??;
        decode(frame.freeze()).ok()
    })
}

/// Checks that every decodable frame survives an encode and decode round trip.
pub fn frames(bytes: &[u8]) {
    for frame in decode_frames(bytes) {
        if let Frame::Packet(packet) = &frame {
            check_batch_round_trip(&packet.body);
        }

        let mut encoded = BytesMut::new();
        encode(&frame, &mut encoded);
        assert_eq!(decode(encoded.freeze()), Ok(frame));
    }
}

/// Checks that the entries of a batch survive an encode and decode round trip.
fn check_batch_round_trip(bytes: &[u8]) {
    let messages = |batch| decode_batch(batch).map(|(message, _)| message);
    let mut encoded = Vec::new();
    for message in messages(bytes) {
        message.encode(&mut encoded);
    }

    assert!(messages(&encoded).eq(messages(bytes)));
    if let Some(amount) = measure_batch(bytes) {
        assert_eq!(amount.messages, messages(bytes).count() as u64);
    }
}

/// Feeds arbitrary frames to a session. The first byte sets the time between frames.
pub fn handshake(mut bytes: &[u8]) {
    let step = if bytes.is_empty() {
        0
    } else {
        u64::from(bytes.get_u8())
    };

    let identity = NodeIdentity {
        versions: ProtocolVersions {
            oldest: 1,
            newest: 1,
        },
        cluster: "shop".into(),
        system: None,
        name: "shop-1".parse().expect("valid node name"),
        generation: NodeGeneration::new(1_000, 0, 7),
    };

    let rng = ChaCha8Rng::seed_from_u64(step);
    let can_dial = step % 2 == 0;
    let mut session = Session::new(SessionConfig::default(), identity, can_dial, rng);
    let mut now = Duration::ZERO;

    let inputs = decode_frames(bytes).map(Input::Frame);
    for input in [Input::Connected].into_iter().chain(inputs) {
        session.handle(now, input);
        now += Duration::from_millis(step * 10);
        session.handle_timeout(now);

        let mut is_closed = false;
        while let Some(output) = session.poll_output() {
            is_closed |= matches!(output, Output::Close);
        }

        if is_closed {
            return;
        }
    }
}

/// A message type that covers numbers, text, replies and actor references.
#[derive(Serialize, Deserialize)]
enum Sample {
    Numbers(Vec<u64>, i32, f64),
    Text(String, Option<char>),
    Ask(Reply<Result<String, u8>>),
    References(ActorRef<Self>, Vec<ActorRef<Self>>, Reply<ActorRef<Self>>),
}

impl RemoteMessage for Sample {
    const NAME: &'static str = "greenroom/sample@1";
}

/// Checks that every decodable message can be encoded again.
pub fn messages(bytes: &[u8]) {
    let config = AssociationConfig {
        peer_name: "shop-2".parse().expect("valid node name"),
        channel: Channel::Main,
        is_trusted: false,
        forwarding: Weak::new(),
    };

    let (commands, _receiver) = unbounded_channel();
    let association = Association::new(System::new("fuzz").environment(), config, commands);
    let (decoded, _) =
        CodecScope::new(&association).decode::<Sample>(&Bytes::copy_from_slice(bytes));
    if let Ok(message) = decoded {
        let (encoded, _) = CodecScope::new(&association).encode(&message);
        encoded.expect("a decoded message can be encoded");
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rand_core::Rng;

    use super::*;

    /// Loads the checked-in corpus of a fuzz target.
    fn corpus(target: &str) -> Vec<Vec<u8>> {
        let dir = format!("{}/fuzz/corpus/{target}", env!("CARGO_MANIFEST_DIR"));
        let files = fs::read_dir(&dir).expect("the corpus is checked in");
        let read_file = |file: std::io::Result<fs::DirEntry>| fs::read(file?.path());
        let bytes: Result<Vec<_>, _> = files.map(read_file).collect();
        let mut corpus = bytes.expect("the corpus files are readable");
        corpus.sort();

        corpus
    }

    /// Splices two random corpus entries and overwrites up to three random bytes.
    fn mutate(corpus: &[Vec<u8>], rng: &mut ChaCha8Rng) -> Vec<u8> {
        let mut random_below = |limit: usize| rng.next_u64() as usize % limit.max(1);
        let first = &corpus[random_below(corpus.len())];
        let second = &corpus[random_below(corpus.len())];
        let mut mixed = first[..random_below(first.len() + 1)].to_vec();
        mixed.extend_from_slice(&second[random_below(second.len() + 1)..]);

        for _ in 0..random_below(4) {
            let index = random_below(mixed.len());
            let byte = random_below(256) as u8;
            if let Some(target) = mixed.get_mut(index) {
                *target = byte;
            }
        }

        mixed
    }

    #[test]
    fn corpus_and_its_mutations_do_not_panic() {
        type Target = (&'static str, fn(&[u8]));

        let targets: [Target; 3] = [
            ("frames", frames),
            ("handshake", handshake),
            ("messages", messages),
        ];

        for (name, target) in targets {
            let corpus = corpus(name);
            assert!(corpus.len() >= 25, "{name}: only {} inputs", corpus.len());

            corpus.iter().for_each(|bytes| target(bytes));

            let mut rng = ChaCha8Rng::seed_from_u64(7);
            for _ in 0..20_000 {
                target(&mutate(&corpus, &mut rng));
            }
        }
    }
}
