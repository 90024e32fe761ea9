//! [`Party`]: who takes part in transactions, by name, and how they reach each other.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use greenroom::remote::{Node, RemoteMessage, ShareError};
use greenroom::{Actor, ActorRef, ActorResult, Context, Failure, Listing, ServiceKey, System};
use greenroom_protocols_core::two_phase::Message;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::opaque::Opaque;

/// The name of somebody who takes part in transactions, or decides them: of what it keeps, wherever
/// that is. No two in a cluster have the same. That of a coordinator has the number of its journal
/// at its end.
pub type PartyName = Arc<str>;

/// What a participant is to do, each work written for itself.
pub(super) type EncodedOperations = Vec<Bytes>;

pub(super) type ProtocolMessage = Message<PartyName, EncodedOperations>;

/// Who takes part in transactions, with the type of what it can be asked for: a constant that both
/// sides know.
///
/// ```
/// use greenroom_protocols::two_phase::ParticipantKey;
///
/// /// Takes so much from an account.
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Take(String, u64);
///
/// const ACCOUNTS: ParticipantKey<Take> = ParticipantKey::from_static("accounts");
/// # let _ = ACCOUNTS;
/// ```
pub struct ParticipantKey<W> {
    name: Cow<'static, str>,
    operation: PhantomData<fn(W)>,
}

impl<W> ParticipantKey<W> {
    /// Who has this name: 1 to 30 letters, digits, hyphens, dots and underscores.
    #[must_use]
    pub const fn from_static(name: &'static str) -> Self {
        Self {
            name: Cow::Borrowed(name),
            operation: PhantomData,
        }
    }

    /// As [`named`](Self::named), with a name that was put together.
    #[must_use]
    pub const fn new(name: String) -> Self {
        Self {
            name: Cow::Owned(name),
            operation: PhantomData,
        }
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl<W> Clone for ParticipantKey<W> {
    fn clone(&self) -> Self {
        Self {
            name: self.name.clone(),
            operation: PhantomData,
        }
    }
}

impl<W> fmt::Debug for ParticipantKey<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Party({})", self.name)
    }
}

/// A text that can't be a name.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0:?} is no name: it has 1 to 30 letters, digits, hyphens, dots and underscores")]
pub struct InvalidName(String);

/// Whether somebody can be called so.
fn is_valid_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    !name.is_empty() && name.len() <= 40 && name.chars().all(is_allowed)
}

/// A name that somebody gives, which leaves room for a number.
pub(super) fn validate_name(name: &str) -> Result<PartyName, InvalidName> {
    match is_valid_name(name) && name.len() <= 30 {
        true => Ok(name.into()),
        false => Err(InvalidName(name.chars().take(80).collect())),
    }
}

/// What two parties say to each other, and who says it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct TwoPhasePacket(Opaque<(PartyName, ProtocolMessage)>);

impl RemoteMessage for TwoPhasePacket {
    const NAME: &'static str = "greenroom/two-phase@1";
    const IS_LOSS_TOLERANT: bool = true;
}

static SERVICE_KEY: ServiceKey<TwoPhasePacket> = ServiceKey::new("greenroom/two-phase");

/// Lets all who take part in transactions at this node, and at others that do this, find each
/// other.
///
/// # Errors
///
/// [`ShareError`]: the system takes no more names, or is about to end.
pub async fn enable_discovery(node: &Node) -> Result<(), ShareError> {
    node.share(&SERVICE_KEY).await
}

/// The names of all that are there.
pub(super) fn registered_names(system: &System) -> Vec<PartyName> {
    let parties = system.receptionist().find(&SERVICE_KEY);
    parties
        .iter()
        .map(|actor| actor.path().name().into())
        .collect()
}

/// What a party is told of the others.
pub(super) enum PeerEvent {
    Packet(TwoPhasePacket),
    Listing(Listing<TwoPhasePacket>),
}

/// The others, as one of them reaches them.
pub(super) struct PartyDirectory {
    local_name: PartyName,
    peers: BTreeMap<PartyName, ActorRef<TwoPhasePacket>>,
}

impl PartyDirectory {
    pub(super) const fn new(local_name: PartyName) -> Self {
        Self {
            local_name,
            peers: BTreeMap::new(),
        }
    }

    /// Lets the others find this actor, whose last name is that of the party.
    pub(super) fn register<A: Actor>(
        ctx: &mut Context<A>,
        wrap: impl Fn(PeerEvent) -> A::Msg + Clone + Send + Sync + 'static,
    ) -> ActorResult {
        let wrap_listing = wrap.clone();
        let inbox = ctx.adapt(move |packet| wrap(PeerEvent::Packet(packet)))?;
        let listings = ctx.adapt(move |listing| wrap_listing(PeerEvent::Listing(listing)))?;
        let receptionist = ctx.system().receptionist();
        match receptionist.register(&SERVICE_KEY, &inbox)
            && receptionist.subscribe(&SERVICE_KEY, &listings)
        {
            true => Ok(()),
            false => Err(Failure::message("the system has too many names")),
        }
    }

    /// Sends something, if there is a way and room: whoever has to hear it says it again.
    pub(super) fn send(&self, to: &PartyName, message: ProtocolMessage) {
        let packet = TwoPhasePacket(Opaque((Arc::clone(&self.local_name), message)));
        match self.peers.get(to) {
            Some(peer) => drop(peer.try_tell(packet)),
            None => tracing::debug!(party = &**to, "nobody has this name"),
        }
    }

    /// What another one has said, if that is what has come.
    pub(super) fn receive(&mut self, event: PeerEvent) -> Option<(PartyName, ProtocolMessage)> {
        match event {
            PeerEvent::Packet(packet) => Some(packet.0.0).filter(|(from, message)| {
                // A name goes into what others write down, and into a database's commands.
                let others = match message {
                    Message::Prepare(_, info, _) => Some(&info.other_participants),
                    _ => None,
                };
                let mut names = others.into_iter().flatten().chain([from]);
                names.all(|name| is_valid_name(name))
            }),
            PeerEvent::Listing(listing) => {
                let actors = listing.actors.into_iter();
                // Of two, which are two lives of one, the later one is there.
                self.peers = actors
                    .map(|actor| (actor.path().name().into(), actor))
                    .collect();
                None
            }
        }
    }
}
