//! [`Golden`]: golden-file tests that detect accidental changes to the encoding of messages.

use std::fmt::Write;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, fs};

use bytes::Bytes;
use tokio::sync::mpsc::unbounded_channel;

use super::remote_message::{RemoteMessage, TypeName};
use crate::refs::Reply;
use crate::remote::association::codec_scope::CodecScope;
use crate::remote::association::{Association, AssociationConfig};
use crate::remote::connection::Channel;
use crate::system::System;

/// The environment variable that, when set to `write`, makes tests write their golden files.
const ENV_VAR: &str = "GREENROOM_GOLDEN";

/// A golden-file test for the wire encoding of a message type.
///
/// It compares encoded messages with a checked-in file that holds the bytes of the previous
/// release. A difference means that the two releases may be incompatible during a rolling upgrade;
/// the [codec](crate::codec) lists the compatible changes. Reply types are not compared.
///
/// Run the test with `GREENROOM_GOLDEN=write` to create the file. Each file belongs to one version
/// of the message type. When the messages change, give them a new version, and keep the old type,
/// its file and its test for as long as any node uses it (see
/// [`Versions`](crate::remote::Versions)).
///
/// ```no_run
/// use greenroom::prelude::*;
/// use greenroom::testkit::Golden;
///
/// # struct Counter(u64);
/// #[actor(remote = "shop/counter@1")]
/// impl Counter {
///     #[message]
///     fn add(&mut self, n: u64) {
///         self.0 += n;
///     }
///
///     #[message]
///     fn get(&mut self) -> u64 {
///         self.0
///     }
/// }
///
/// # /*
/// #[test]
/// # */
/// fn counter_messages_match_the_previous_release() {
///     Golden::new("tests/golden/counter@1.txt")
///         .tell(&CounterMsg::Add(7))
///         .ask(CounterMsg::Get)
///         .check();
/// }
/// # counter_messages_match_the_previous_release();
/// ```
#[must_use = "nothing is compared until `check` is called"]
pub struct Golden<M> {
    path: PathBuf,
    association: Arc<Association>,
    text: String,
    messages: PhantomData<fn(M)>,
}

impl<M: RemoteMessage> Golden<M> {
    /// Creates a test for the golden file at `path`, relative to the package root.
    #[expect(
        clippy::missing_panics_doc,
        reason = "the node name is a valid constant"
    )]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let config = AssociationConfig {
            peer_name: "golden".parse().expect("valid node name"),
            channel: Channel::Main,
            is_trusted: false,
        };
        let (commands, _) = unbounded_channel();
        Self {
            path: path.into(),
            association: Association::new(System::new("golden").environment(), config, commands),
            text: format!("{}\n", TypeName::of::<M>()),
            messages: PhantomData,
        }
    }

    /// Adds `message` to the test. One message per variant is enough; use distinct field values.
    ///
    /// # Panics
    ///
    /// Panics if the message cannot be encoded or does not survive an encode and decode round trip.
    pub fn tell(mut self, message: &M) -> Self {
        let bytes = self.encode(message);
        let (decoded, _) = CodecScope::new(&self.association).decode::<M>(&bytes);
        let decoded = decoded.expect("the encoded message must decode");
        assert_eq!(
            self.encode(&decoded),
            bytes,
            "the message must be unchanged after an encode and decode round trip"
        );
        for byte in &bytes {
            write!(self.text, "{byte:02x}").expect("writing to a `String` cannot fail");
        }
        self.text.push('\n');
        self
    }

    /// Adds the message that `make_message` builds from a [`Reply`].
    ///
    /// # Panics
    ///
    /// Panics in the same cases as [`tell`](Self::tell).
    pub fn ask<R>(self, make_message: impl FnOnce(Reply<R>) -> M) -> Self {
        self.tell(&make_message(Reply::detached()))
    }

    fn encode(&self, message: &M) -> Bytes {
        let (bytes, _) = CodecScope::new(&self.association).encode(message);
        bytes.expect("the message must be encodable").into()
    }

    /// Compares the added messages with the golden file.
    ///
    /// # Panics
    ///
    /// Panics if they differ or the file cannot be read. The panic message explains how to proceed.
    #[track_caller]
    pub fn check(self) {
        compare(&self.path, &self.text);
    }
}

/// Compares `text` with the file at `path`, or writes the file if `GREENROOM_GOLDEN=write` is set.
#[track_caller]
pub(in crate::remote) fn compare(path: &Path, text: &str) {
    if env::var(ENV_VAR).is_ok_and(|value| value == "write") {
        let created = path.parent().map_or(Ok(()), fs::create_dir_all);
        let written = created.and_then(|()| fs::write(path, text));
        return written.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
    let expected = fs::read_to_string(path).unwrap_or_else(|error| {
        let path = path.display();
        panic!("cannot read {path}: {error}; run this test with `{ENV_VAR}=write` to create it")
    });
    assert!(
        expected == text,
        "the encoded messages differ from the golden file, so nodes of the previous release may \
         not understand them:\n\n{text}\nexpected, from {}:\n\n{expected}\nGive the messages a new \
         version and keep accepting the old type. If they were never released, run this test with \
         `{ENV_VAR}=write` to update the file",
        path.display()
    );
}

impl<M> std::fmt::Debug for Golden<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Golden")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}
