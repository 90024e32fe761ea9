//! [`Versions`]: message versioning for rolling upgrades.

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;

use super::directory_protocol::PublishedActor;
use super::lookup::{LookupTarget, RemoteLookupError, lookup};
use super::remote_message::{RemoteMessage, TypeName};
use super::routed::Routed;
#[cfg(feature = "testkit")]
use crate::codec::reflection::MessageType;
use crate::failure::Failure;
use crate::refs::{Accepts, ActorRef, Adapter};
use crate::remote::connection::Channel;

/// The other versions of a message type that a program supports, which make rolling upgrades
/// possible. See [`RemoteMessage::versions`].
///
/// ```
/// use greenroom::prelude::*;
///
/// /// The messages of the previous release.
/// mod v1 {
///     use greenroom::{Reply, remote::RemoteMessage};
///     use serde::{Deserialize, Serialize};
///
///     #[derive(Serialize, Deserialize)]
///     pub enum CounterMsg {
///         Add(u32, Reply<u32>),
///     }
///
///     impl RemoteMessage for CounterMsg {
///         const NAME: &'static str = "shop/counter@1";
///     }
/// }
///
/// struct Counter(u64);
///
/// #[actor(
///     remote = "shop/counter@2",
///     upgrade_from(v1::CounterMsg),
///     downgrade_to(v1::CounterMsg)
/// )]
/// impl Counter {
///     #[message]
///     fn add(&mut self, n: u64) -> u64 {
///         self.0 += n;
///         self.0
///     }
///
///     #[message]
///     fn reset(&mut self) {
///         self.0 = 0;
///     }
/// }
///
/// impl From<v1::CounterMsg> for CounterMsg {
///     fn from(old: v1::CounterMsg) -> Self {
///         let v1::CounterMsg::Add(n, reply) = old;
///         Self::Add(n.into(), reply.adapt(|sum: u64| sum.try_into().unwrap_or(u32::MAX)))
///     }
/// }
///
/// impl TryFrom<CounterMsg> for v1::CounterMsg {
///     type Error = &'static str;
///
///     fn try_from(new: CounterMsg) -> Result<Self, Self::Error> {
///         match new {
///             CounterMsg::Add(n, reply) => {
///                 let n = n.try_into().map_err(|_| "too large for version 1")?;
///                 Ok(Self::Add(n, reply.adapt(|sum: u32| sum.into())))
///             }
///             CounterMsg::Reset => Err("version 1 does not support reset"),
///         }
///     }
/// }
/// ```
pub struct Versions<M> {
    pub(in crate::remote) accepted: Vec<AcceptFn<M>>,
    pub(in crate::remote) downgrades: Vec<Downgrade<M>>,
    /// The protocols as which an actor can also be looked up.
    pub(super) protocols: Vec<AcceptFn<M>>,
    /// The same conversions, for the shards of actors that handle `M`.
    pub(super) routed_accepted: Vec<AcceptFn<Routed<M>>>,
    pub(super) routed_downgrades: Vec<Downgrade<Routed<M>>>,
    #[cfg(feature = "testkit")]
    pub(super) accepted_types: Vec<fn() -> MessageType>,
    #[cfg(feature = "testkit")]
    pub(super) sent_types: Vec<fn() -> MessageType>,
}

/// Another version of the message type `M`, to which a remote lookup falls back if the actor does
/// not accept `M`.
pub(in crate::remote) struct Downgrade<M> {
    pub(in crate::remote) type_name: TypeName,
    pub(in crate::remote) lookup: LookupFn<M>,
}

type LookupFn<M> = for<'a> fn(
    &'a dyn LookupTarget,
    &'a str,
) -> BoxFuture<'a, Result<ActorRef<M>, RemoteLookupError>>;

type AcceptFn<M> = fn(&ActorRef<M>, Channel) -> PublishedActor;

impl<M> fmt::Debug for Versions<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Versions")
            .field("accepted", &self.accepted.len())
            .field("downgrades", &self.downgrades.len())
            .finish()
    }
}

impl<M: RemoteMessage> Versions<M> {
    pub(in crate::remote) fn declared() -> Self {
        let mut versions = Self {
            accepted: Vec::new(),
            downgrades: Vec::new(),
            protocols: Vec::new(),
            routed_accepted: Vec::new(),
            routed_downgrades: Vec::new(),
            #[cfg(feature = "testkit")]
            accepted_types: Vec::new(),
            #[cfg(feature = "testkit")]
            sent_types: Vec::new(),
        };

        M::versions(&mut versions);
        versions
    }

    /// Accepts messages of version `Other` from nodes that look up an actor with that type.
    pub fn upgrade_from<Other: RemoteMessage>(&mut self)
    where
        M: From<Other>,
    {
        #[cfg(feature = "testkit")]
        self.accepted_types.push(MessageType::of::<Other>);
        self.accepted.push(|actor, channel| {
            let convert = |other: Other| Ok(M::from(other));
            PublishedActor::new(&adapt_ref(actor, convert), channel)
        });

        self.routed_accepted.push(|shard, channel| {
            let convert = |other: Routed<Other>| other.try_map(|other| Ok(M::from(other)));
            PublishedActor::new(&adapt_ref(shard, convert), channel)
        });
    }

    /// Lets nodes look up the actor with the message type of one of its protocols.
    #[doc(hidden)]
    pub fn accept_protocol<Protocol: RemoteMessage>(&mut self)
    where
        M: Accepts<Protocol>,
    {
        self.protocols
            .push(|actor, channel| PublishedActor::new(&actor.narrow::<Protocol>(), channel));
    }

    /// Sends messages as version `Other` to remote actors that are published with that type.
    ///
    /// A message that cannot be converted is refused with `Unprocessable`. If the actor accepts
    /// several declared versions, the one declared first is used, so declare the newest first.
    pub fn downgrade_to<Other>(&mut self)
    where
        Other: RemoteMessage + TryFrom<M, Error: fmt::Display>,
    {
        #[cfg(feature = "testkit")]
        self.sent_types.push(MessageType::of::<Other>);

        self.downgrades.push(Downgrade {
            type_name: TypeName::of::<Other>(),
            lookup: |peer, name| {
                Box::pin(async move {
                    let other: ActorRef<Other> = lookup(peer, name).await?;
                    Ok(other.for_version())
                })
            },
        });

        self.routed_downgrades.push(Downgrade {
            type_name: TypeName::of::<Other>(),
            lookup: |peer, name| {
                Box::pin(async move {
                    let other: ActorRef<Routed<Other>> = lookup(peer, name).await?;
                    Ok(adapt_ref(&other, |routed: Routed<M>| {
                        routed
                            .try_map(Other::try_from)
                            .map_err(|error| Failure::message(error.to_string()))
                    }))
                })
            },
        });
    }
}

#[cfg(feature = "remote")]
impl<M: RemoteMessage> ActorRef<M> {
    /// Returns a reference to the same actor that accepts version `N` and converts each message.
    ///
    /// A message that cannot be converted is refused with `Unprocessable`. Use this for references
    /// inside messages that are themselves converted between versions.
    #[must_use]
    pub fn for_version<N: RemoteMessage>(&self) -> ActorRef<N>
    where
        M: TryFrom<N, Error: fmt::Display>,
    {
        adapt_ref(self, |message| {
            M::try_from(message).map_err(|error| Failure::message(error.to_string()))
        })
    }
}

/// Returns a reference to `actor` that converts each message with `convert`.
fn adapt_ref<N: RemoteMessage, M: RemoteMessage>(
    actor: &ActorRef<M>,
    convert: fn(N) -> Result<M, Failure>,
) -> ActorRef<N> {
    let target = Arc::clone(actor.inner());
    // Reuse the actor's ID, so that repeated calls map to the same export.
    let adapter = Adapter::new(target.id(), target, convert, Arc::default());
    ActorRef::new(Arc::new(adapter))
}
