//! What the fuzz targets do with bytes of another node. All of it has to end without a panic.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use greenroom_machine::{Machine, NodeEpoch};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::unbounded_channel;
use tokio_util::codec::{Decoder, LengthDelimitedCodec};

use super::line::{Line, Terms};
use super::link::connection::Track;
use super::messages::scope::Scope;
use super::messages::typed::RemoteMessage;
use super::session::{Frame, Identity, Input, Output, Session, Settings, Versions};
use super::wire::{Parcel, decode, encode, measure, unpack};
use crate::refs::{ActorRef, Reply};
use crate::system::System;

/// The frames in the bytes of a connection, up to the first that is none.
fn read(bytes: &[u8]) -> impl Iterator<Item = Frame<Parcel>> {
    let (mut codec, mut bytes) = (LengthDelimitedCodec::new(), BytesMut::from(bytes));
    std::iter::from_fn(move || {
        let frame = codec.decode(&mut bytes).ok()??;
        decode(frame.freeze()).ok()
    })
}

/// What is read is written as what it was.
pub fn frames(bytes: &[u8]) {
    for frame in read(bytes) {
        if let Frame::Parcel(parcel) = &frame {
            bundle(&parcel.body);
        }
        let mut written = BytesMut::new();
        encode(&frame, &mut written);
        assert_eq!(decode(written.freeze()), Ok(frame));
    }
}

/// So are the messages of a bundle.
fn bundle(bytes: &[u8]) {
    let messages = |bundle| unpack(bundle).map(|(message, _)| message);
    let mut written = Vec::new();
    for message in messages(bytes) {
        message.pack(&mut written);
    }
    assert!(messages(&written).eq(messages(bytes)));
    if let Some(amount) = measure(bytes) {
        assert_eq!(amount.messages, messages(bytes).count() as u64);
    }
}

/// Frames for a session, whatever they are; the first byte chooses how time passes between them.
pub fn handshake(mut bytes: &[u8]) {
    let step = match bytes.is_empty() {
        true => 0,
        false => u64::from(bytes.get_u8()),
    };
    let me = Identity {
        versions: Versions {
            oldest: 1,
            newest: 1,
        },
        cluster: "shop".into(),
        name: "shop-1".parse().expect("a name"),
        epoch: NodeEpoch::begin(1_000, 0, 7),
    };
    let rng = ChaCha8Rng::seed_from_u64(step);
    let mut session = Session::new(Settings::default(), me, step % 2 == 0, rng);
    let mut now = Duration::ZERO;
    let inputs = read(bytes).map(Input::Frame);
    for input in [Input::Opened].into_iter().chain(inputs) {
        session.handle(now, input);
        now += Duration::from_millis(step * 10);
        session.handle_timeout(now);
        let mut outputs = std::iter::from_fn(|| session.poll_output());
        let is_over = outputs.any(|output| matches!(output, Output::Close));
        outputs.for_each(drop);
        if is_over {
            return;
        }
    }
}

/// A message of each kind of content.
#[derive(Serialize, Deserialize)]
enum Sample {
    Numbers(Vec<u64>, i32, f64),
    Text(String, Option<char>),
    Ask(Reply<Result<String, u8>>),
    Meet(ActorRef<Self>, Vec<ActorRef<Self>>, Reply<ActorRef<Self>>),
}

impl RemoteMessage for Sample {
    const NAME: &'static str = "greenroom/sample@1";
}

/// What can be read of a message can be written.
pub fn messages(bytes: &[u8]) {
    let terms = Terms {
        name: "shop-2".parse().expect("a name"),
        track: Track::Main,
        is_trusted: false,
        traces: None,
    };
    let (link, _told) = unbounded_channel();
    let line = Line::new(System::new("fuzz").environment(), terms, link);
    let (read, _) = Scope::new(&line).read::<Sample>(&Bytes::copy_from_slice(bytes));
    if let Ok(message) = read {
        let (written, _) = Scope::new(&line).write(&message);
        written.expect("it was read");
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rand_core::Rng;

    use super::*;

    /// What fuzzing has found worth keeping.
    fn corpus(target: &str) -> Vec<Vec<u8>> {
        let folder = format!("{}/fuzz/corpus/{target}", env!("CARGO_MANIFEST_DIR"));
        let files = fs::read_dir(&folder).expect("it is in the repository");
        let read = |file: std::io::Result<fs::DirEntry>| fs::read(file?.path());
        let bytes: Result<Vec<_>, _> = files.map(read).collect();
        let mut corpus = bytes.expect("they can be read");
        corpus.sort();
        corpus
    }

    /// Something of one and something of another, with a few other bytes.
    fn mixture(corpus: &[Vec<u8>], rng: &mut ChaCha8Rng) -> Vec<u8> {
        let mut below = |limit: usize| rng.next_u64() as usize % limit.max(1);
        let (one, other) = (&corpus[below(corpus.len())], &corpus[below(corpus.len())]);
        let mut mixed = one[..below(one.len() + 1)].to_vec();
        mixed.extend_from_slice(&other[below(other.len() + 1)..]);
        for _ in 0..below(4) {
            let (at, byte) = (below(mixed.len()), below(256) as u8);
            mixed.iter_mut().skip(at).take(1).for_each(|it| *it = byte);
        }
        mixed
    }

    #[test]
    fn neither_the_corpus_nor_what_is_mixed_of_it_does_harm() {
        type Target = (&'static str, fn(&[u8]));
        let targets: [Target; 3] = [
            ("frames", frames),
            ("handshake", handshake),
            ("messages", messages),
        ];
        for (name, target) in targets {
            let corpus = corpus(name);
            assert!(corpus.len() >= 25, "{name}: {} are few", corpus.len());
            corpus.iter().for_each(|bytes| target(bytes));
            let mut rng = ChaCha8Rng::seed_from_u64(7);
            for _ in 0..20_000 {
                target(&mixture(&corpus, &mut rng));
            }
        }
    }
}
