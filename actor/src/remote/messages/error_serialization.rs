//! `Serialize` and `Deserialize` for [`AskError`] and [`Failure`], so that a reply can hold them.
//!
//! # Design
//!
//! The errors in a failure have types that another node cannot rebuild, so they travel as text. An
//! `AskError` among them keeps its type, because its outcome decides whether a retry is safe.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::failure::{Failure, MAX_CHAIN_LEN, catch_panic};
use crate::id::ActorPath;
use crate::refs::AskError;

/// The wire form of a [`Failure`]. The codec's limit on nesting bounds the length of its chain.
#[derive(Serialize, Deserialize)]
enum WireFailure {
    /// The message of an error without a source.
    Error(String),
    /// The message of an error, and its source.
    Context(String, Box<Self>),
    Ask(AskError),
    /// The message of a panic, and its location.
    Panic(String, Option<String>),
}

impl WireFailure {
    fn new(failure: &Failure) -> Self {
        if let Some(message) = failure.panic_message() {
            return Self::Panic(message.to_owned(), failure.location().map(str::to_owned));
        }

        // `Display` and `source` are user code. A failure's own formatting survives their panics.
        catch_panic(|| Self::from_chain(failure))
            .unwrap_or_else(|_| Self::Error(format!("{failure:#}")))
    }

    fn from_chain(failure: &Failure) -> Self {
        let mut messages = Vec::new();
        let mut innermost = None;
        for error in failure.chain() {
            if messages.len() == MAX_CHAIN_LEN {
                innermost = Some(Self::Error("(further sources omitted)".to_owned()));
                break;
            }

            // It brings its own sources along.
            if let Some(error) = error.downcast_ref::<AskError>() {
                innermost = Some(Self::Ask(error.clone()));
                break;
            }

            messages.push(error.to_string());
        }

        let innermost = innermost.or_else(|| messages.pop().map(Self::Error));
        let innermost = innermost.expect("a chain has at least one error");
        messages.into_iter().rfold(innermost, |source, message| {
            Self::Context(message, Box::new(source))
        })
    }

    fn into_failure(self) -> Failure {
        match self {
            Self::Error(message) => Failure::message(message),
            Self::Context(message, source) => source.into_failure().wrap(message).into(),
            Self::Ask(error) => error.into(),
            Self::Panic(message, location) => Failure::from_remote_panic(message, location),
        }
    }
}

impl Serialize for Failure {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        WireFailure::new(self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Failure {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        WireFailure::deserialize(deserializer).map(WireFailure::into_failure)
    }
}

/// The wire form of an [`AskError`]. Add new variants at the end.
#[derive(Serialize, Deserialize)]
#[serde(remote = "AskError")]
enum WireAskError {
    Full,
    SelfFull,
    Cycle(#[serde(with = "paths")] Arc<Vec<ActorPath>>),
    Stopped,
    Unreachable,
    Displaced,
    Shed,
    Expired,
    Unprocessable,
    ZeroTimeout,
    Timeout,
    NoReply,
    Failed(Failure),
    Killed,
    NodeLost,
}

impl Serialize for AskError {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        WireAskError::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for AskError {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        WireAskError::deserialize(deserializer)
    }
}

/// The paths of a cycle, as a list of strings.
mod paths {
    use super::{ActorPath, Arc, Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(
        paths: &[ActorPath],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(paths.iter().map(ActorPath::as_str))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Arc<Vec<ActorPath>>, D::Error> {
        let texts = Vec::<String>::deserialize(deserializer)?;
        let paths = texts
            .iter()
            .map(|text| ActorPath::root(text.strip_prefix('/').unwrap_or(text)));
        Ok(Arc::new(paths.collect()))
    }
}
