//! [`Golden`]: the bytes of messages, kept so that nobody changes them by mistake.

use std::fmt::Write;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, fs};

use bytes::Bytes;
use tokio::sync::mpsc::unbounded_channel;

use super::remote_message::{RemoteMessage, TypeName};
use crate::refs::Reply;
use crate::remote::association::scope::CodecScope;
use crate::remote::association::{Association, AssociationConfig};
use crate::remote::connection::Channel;
use crate::system::System;

/// Set to `write`, it has the files written.
const ENV_VAR: &str = "GREENROOM_GOLDEN";

/// Compares messages with the bytes that the last release has written, in a file that is kept in
/// the repository. A difference means that nodes of the two releases may not understand each
/// other; the [codec](crate::codec) lists the compatible changes. The types of answers are not
/// compared.
///
/// The file is written by the same test with the variable `GREENROOM_GOLDEN=write`, and belongs to
/// one version of the messages: when they change, they get another version, the former type stays
/// for as long as nodes speak it ([`Versions`](crate::remote::Versions)), and so do its file and
/// its test.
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
/// fn counter_messages_are_those_of_the_last_release() {
///     Golden::new("tests/golden/counter@1.txt")
///         .tell(&CounterMsg::Add(7))
///         .ask(CounterMsg::Get)
///         .check();
/// }
/// # counter_messages_are_those_of_the_last_release();
/// ```
#[must_use = "nothing is compared before `check`"]
pub struct Golden<M> {
    path: PathBuf,
    association: Arc<Association>,
    text: String,
    messages: PhantomData<fn(M)>,
}

impl<M: RemoteMessage> Golden<M> {
    /// Messages whose bytes are in the file at this path, from the folder of the package.
    #[expect(clippy::missing_panics_doc, reason = "the name is one")]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let config = AssociationConfig {
            peer_name: "golden".parse().expect("a name"),
            channel: Channel::Main,
            is_trusted: false,
            trace_propagator: None,
        };
        let (commands, _) = unbounded_channel();
        Self {
            path: path.into(),
            association: Association::new(System::new("golden").environment(), config, commands),
            text: format!("{}\n", TypeName::of::<M>()),
            messages: PhantomData,
        }
    }

    /// Adds a message. One of each variant is enough, with values that are easy to tell apart.
    ///
    /// # Panics
    ///
    /// Where it can't be written, or becomes another one when it is read.
    pub fn tell(mut self, message: &M) -> Self {
        let bytes = self.encode(message);
        let (decoded, _) = CodecScope::new(&self.association).decode::<M>(&bytes);
        let decoded = decoded.expect("what was written can be read");
        assert_eq!(
            self.encode(&decoded),
            bytes,
            "it is another message once it was read"
        );
        for byte in &bytes {
            write!(self.text, "{byte:02x}").expect("a text takes all");
        }
        self.text.push('\n');
        self
    }

    /// Adds a message with a reply.
    ///
    /// # Panics
    ///
    /// As [`tell`](Self::tell).
    pub fn ask<R>(self, make_message: impl FnOnce(Reply<R>) -> M) -> Self {
        self.tell(&make_message(Reply::detached()))
    }

    fn encode(&self, message: &M) -> Bytes {
        let (bytes, _) = CodecScope::new(&self.association).encode(message);
        bytes.expect("the message can be written").into()
    }

    /// Compares them with the file.
    ///
    /// # Panics
    ///
    /// Where they differ, with what to do.
    #[track_caller]
    pub fn check(self) {
        compare(&self.path, &self.text);
    }
}

/// Compares a text with that in a file, or writes it there if the variable says so.
#[track_caller]
pub(in crate::remote) fn compare(path: &Path, text: &str) {
    if env::var(ENV_VAR).is_ok_and(|value| value == "write") {
        let created = path.parent().map_or(Ok(()), fs::create_dir_all);
        let written = created.and_then(|()| fs::write(path, text));
        return written.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
    let expected = fs::read_to_string(path).unwrap_or_else(|error| {
        let path = path.display();
        panic!("{path}: {error}; `{ENV_VAR}=write` has this test write it")
    });
    assert!(
        expected == text,
        "nodes of the last release would not understand these messages:\n\n{text}\nwhere {} \
         has\n\n{expected}\nGive them another version, keep the former type, and accept it; or, if no \
         release has had them yet, `{ENV_VAR}=write` has this test write the file",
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
