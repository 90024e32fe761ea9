//! [`Letter`]: what replicas say to each other, and their clients to them.

use std::time::Duration;

use bytes::Bytes;
use greenroom::Reply;
use greenroom::remote::RemoteMessage;
use greenroom_protocols_core::raft::{
    Body, Configuration, Duty, LogId, Message, Promise, ReplicaId, Settings, Statement,
};
use serde::{Deserialize, Serialize};

use super::errors::ProposeError;
use crate::sealed::Sealed;

/// The most bytes of a command, so that it fits into what nodes send each other.
pub(super) const LARGEST: usize = 3 << 20;

/// What a replica is told.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Letter {
    /// By another replica.
    Say(Sealed<Box<Message<Bytes>>>),
    /// To put a command into the log, since this replica leads, and to say what came of it.
    Propose(Bytes, Reply<Result<Bytes, ProposeError>>),
    /// To say up to which index a reader has to have applied all.
    Barrier(Reply<Result<u64, ProposeError>>),
    /// To say who it is.
    Introduce(Reply<Standing>),
    /// To let this replica take part, for that.
    Admit(Sealed<(ReplicaId, Duty)>),
}

impl Letter {
    /// Whether it has to arrive soon, however many entries are under way: votes and heartbeats.
    pub(super) fn is_urgent(&self) -> bool {
        let Self::Say(message) = self else {
            return false;
        };
        match &message.0.body {
            Body::Statement(
                Statement::Append { .. } | Statement::Conflict { .. } | Statement::Chunk(_),
            )
            | Body::Promise(Promise::Appended(_) | Promise::Stored { .. }) => false,
            Body::Statement(_) | Body::Promise(_) => true,
        }
    }
}

impl RemoteMessage for Letter {
    const NAME: &'static str = "greenroom/log@1";
}

/// What a replica knows of its log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Standing {
    /// Nothing: its journal is empty.
    New(Sealed<ReplicaId>),
    /// It has begun with these members.
    Founded(Sealed<(LogId, Configuration, Times)>),
}

/// What leases rest on: a leader counts on others to wait as long as it would.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Times {
    election_min: Duration,
    drift: u32,
}

impl From<&Settings> for Times {
    fn from(settings: &Settings) -> Self {
        Self {
            election_min: settings.election_min,
            drift: settings.drift,
        }
    }
}
