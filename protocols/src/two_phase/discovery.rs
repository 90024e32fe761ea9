//! Naming and discovery of the endpoints of a transaction: participants and coordinators.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom::remote::{Node, RemoteMessage, ShareError};
use greenroom::{
    Actor, ActorRef, ActorResult, Context, Failure, ListingReader, ServiceKey, System,
};
use greenroom_protocols_core::ConfigError;
use greenroom_protocols_core::two_phase::Message;
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::compact_encoding::Opaque;

/// The name of a participant or coordinator. It identifies the endpoint's durable state, regardless
/// of the node, and must be unique in the cluster. A coordinator's name ends with its journal ID.
pub type EndpointName = Arc<str>;

/// The operations for one participant, each encoded separately.
pub(super) type EncodedOperations = Vec<Bytes>;

pub(super) type ProtocolMessage = Message<EndpointName, EncodedOperations>;

/// The name of a participant together with its operation type `W`. Typically a constant that the
/// participant and its clients share.
///
/// ```
/// use greenroom::two_phase::ParticipantKey;
///
/// /// Withdraws an amount from the named account.
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Withdraw(String, u64);
///
/// const ACCOUNTS: ParticipantKey<Withdraw> = ParticipantKey::from_static("accounts");
/// # let _ = ACCOUNTS;
/// ```
pub struct ParticipantKey<W> {
    name: Cow<'static, str>,
    operation: PhantomData<fn(W)>,
}

impl<W> ParticipantKey<W> {
    /// Creates a key for the participant `name`, which must consist of 1 to 30 ASCII letters,
    /// digits, hyphens, dots or underscores. The name is validated when the key is used.
    #[must_use]
    pub const fn from_static(name: &'static str) -> Self {
        Self {
            name: Cow::Borrowed(name),
            operation: PhantomData,
        }
    }

    /// Like [`from_static`](Self::from_static), for a name that is built at run time.
    #[must_use]
    pub const fn new(name: String) -> Self {
        Self {
            name: Cow::Owned(name),
            operation: PhantomData,
        }
    }

    /// Returns the participant's name.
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
        write!(f, "ParticipantKey({})", self.name)
    }
}

/// Returns whether `name` is a valid endpoint name, which may include a journal ID suffix.
fn is_valid_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    !name.is_empty() && name.len() <= 40 && name.chars().all(is_allowed)
}

/// Validates a user-supplied participant or coordinator name. Its limit of 30 bytes leaves space
/// for the journal ID suffix.
pub(super) fn validate_name(name: &str) -> Result<EndpointName, ConfigError> {
    if is_valid_name(name) && name.len() <= 30 {
        return Ok(name.into());
    }

    let name: String = name.chars().take(80).collect();
    let reason = format!(
        "{name:?} is not a participant or coordinator name: use 1 to 30 ASCII letters, digits, \
         hyphens, dots or underscores"
    );
    Err(ConfigError::new("two-phase commit", "name", &reason))
}

/// A protocol message with the name of its sender.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct TwoPhasePacket(Opaque<(EndpointName, ProtocolMessage)>);

impl TwoPhasePacket {
    /// Returns the sender and the message, unless they contain an invalid name. Names are persisted
    /// and interpolated into SQL.
    pub(super) fn open(self) -> Option<(EndpointName, ProtocolMessage)> {
        let Opaque((from, message)) = self.0;
        let are_others_valid = match &message {
            Message::Prepare(_, info, _) => info
                .other_participants
                .iter()
                .all(|name| is_valid_name(name)),
            _ => true,
        };
        (are_others_valid && is_valid_name(&from)).then_some((from, message))
    }
}

impl RemoteMessage for TwoPhasePacket {
    const NAME: &'static str = "greenroom/two-phase@1";
    const IS_LOSS_TOLERANT: bool = true;
}

static SERVICE_KEY: ServiceKey<TwoPhasePacket> = ServiceKey::new("greenroom/two-phase");

/// Lets the participants and coordinators on `node` discover those on other nodes that also call
/// this function.
///
/// # Errors
///
/// Returns a [`ShareError`] if the system has reached its limit on names or is shutting down.
pub async fn enable_discovery(node: &Node) -> Result<(), ShareError> {
    enable_discovery_boxed(node).await
}

fn enable_discovery_boxed(node: &Node) -> BoxFuture<'_, Result<(), ShareError>> {
    Box::pin(async move { node.share(&SERVICE_KEY).await })
}

/// Returns the names of all registered endpoints, once per running instance.
pub(super) fn registered_names(system: &System) -> Vec<EndpointName> {
    let endpoints = system.receptionist().find(&SERVICE_KEY);
    endpoints
        .iter()
        .map(|actor| actor.path().name().into())
        .collect()
}

/// How long messages must have been undeliverable before the first warning. It exceeds a restart.
const MISSING_TIMEOUT: Duration = Duration::from_secs(30);

/// The other two-phase commit coordinators and participants, by name. The local one sends and
/// receives protocol messages through this directory.
pub(super) struct EndpointDirectory {
    local_name: EndpointName,
    /// `None` until the actor has started. With a subscription, each start of an endpoint would
    /// make all others read the whole list.
    listings: Option<ListingReader<TwoPhasePacket>>,
    /// The endpoints at the last [`refresh`](Self::refresh).
    peers: BTreeMap<EndpointName, ActorRef<TwoPhasePacket>>,
    /// When the first and the last message of the current series were undeliverable.
    undeliverable: Option<(Instant, Instant)>,
    warnings: WarningLimiter,
}

impl EndpointDirectory {
    pub(super) const fn new(local_name: EndpointName) -> Self {
        Self {
            local_name,
            listings: None,
            peers: BTreeMap::new(),
            undeliverable: None,
            warnings: WarningLimiter::new(Duration::from_secs(60)),
        }
    }

    /// Registers this actor with the receptionist. The last segment of the actor's path must be the
    /// endpoint's name.
    pub(super) fn register<A: Actor>(
        &mut self,
        ctx: &mut Context<A>,
        wrap: fn(TwoPhasePacket) -> A::Msg,
    ) -> ActorResult {
        let inbox = ctx.adapt(wrap)?;

        let receptionist = ctx.system().receptionist();
        self.listings = receptionist.reader(&SERVICE_KEY);
        let is_registered = self.listings.is_some() && receptionist.register(&SERVICE_KEY, &inbox);
        if !is_registered {
            return Err(Failure::message(
                "cannot register for two-phase commit discovery: too many names in the system",
            ));
        }

        Ok(())
    }

    /// Sends `message` on a best-effort basis. It is dropped if the peer is unknown or its mailbox
    /// is full; the protocol retransmits.
    pub(super) fn send(&mut self, to: &EndpointName, message: ProtocolMessage) {
        self.refresh();

        let packet = TwoPhasePacket(Opaque((Arc::clone(&self.local_name), message)));
        match self.peers.get(to) {
            Some(peer) => drop(peer.try_tell(packet)),
            None => self.report_missing(to),
        }
    }

    /// Returns one of `names` that is not running, or whose node has been declared down.
    pub(super) fn find_absent<'a>(
        &mut self,
        mut names: impl Iterator<Item = &'a EndpointName>,
    ) -> Option<EndpointName> {
        self.refresh();

        let absent = names.find(|name| !self.peers.contains_key(*name))?;
        self.report_missing(absent);
        Some(Arc::clone(absent))
    }

    fn report_missing(&mut self, endpoint: &str) {
        logging::debug!(endpoint, "a two-phase commit endpoint is not running");

        let now = Instant::now();
        let first = match self.undeliverable {
            Some((first, last)) if now - last < MISSING_TIMEOUT => first,
            _ => now,
        };

        if now - first >= MISSING_TIMEOUT && self.warnings.admit().is_some() {
            logging::warn!(
                endpoint,
                sender = &*self.local_name,
                "transactions are waiting for a two-phase commit participant or coordinator that \
                 is not running; start it on any node that can reach its storage"
            );
        }

        self.undeliverable = Some((first, now));
    }

    fn refresh(&mut self) {
        let listings = self.listings.as_mut();
        if let Some(actors) = listings.and_then(ListingReader::read_if_changed) {
            // If two instances have the same name, the later one is the live one and wins.
            self.peers = actors
                .into_iter()
                .map(|actor| (actor.path().name().into(), actor))
                .collect();
        }
    }
}
