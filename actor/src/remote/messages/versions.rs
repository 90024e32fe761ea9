//! [`Versions`]: other versions of the messages of an actor, so that nodes are upgraded one at a
//! time.

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;

use super::directory::PublishedActor;
use super::lookup::{LookupTarget, RemoteLookupError, lookup};
use super::remote_message::{RemoteMessage, TypeName};
use crate::failure::Failure;
use crate::refs::{ActorRef, Adapter};
use crate::remote::connection::Channel;

/// Other versions of the messages of an actor that a program knows, so that the nodes of a cluster
/// are upgraded one at a time: see [`RemoteMessage::versions`].
///
/// ```
/// use greenroom::prelude::*;
///
/// /// What nodes of the last release say.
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
/// #[actor(remote = "shop/counter@2", accepts(v1::CounterMsg), speaks(v1::CounterMsg))]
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
///                 let n = n.try_into().map_err(|_| "too much for the last release")?;
///                 Ok(Self::Add(n, reply.adapt(|sum: u32| sum.into())))
///             }
///             CounterMsg::Reset => Err("the last release can't reset"),
///         }
///     }
/// }
/// ```
pub struct Versions<M> {
    pub(in crate::remote) accepted: Vec<fn(&ActorRef<M>, Channel) -> PublishedActor>,
    pub(in crate::remote) downgrades: Vec<Downgrade<M>>,
}

/// A version in which an actor of another node can be written to.
pub(in crate::remote) struct Downgrade<M> {
    pub(in crate::remote) type_name: TypeName,
    pub(in crate::remote) lookup: LookupFn<M>,
}

type LookupFn<M> = for<'a> fn(
    &'a dyn LookupTarget,
    &'a str,
) -> BoxFuture<'a, Result<ActorRef<M>, RemoteLookupError>>;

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
        };
        M::versions(&mut versions);
        versions
    }

    /// Takes messages of another version: from nodes that look an actor up by it.
    pub fn accept<Other: RemoteMessage>(&mut self)
    where
        M: From<Other>,
    {
        self.accepted.push(|actor, channel| {
            PublishedActor::new(
                &adapt_ref(actor, |other: Other| Ok(M::from(other))),
                channel,
            )
        });
    }

    /// Writes messages of another version: to actors that are published with it. One that can't be
    /// converted is refused to its sender, as `Policy`. Of several that an actor takes it is the
    /// one that was named first: so begin with the newest.
    pub fn speak<Other>(&mut self)
    where
        Other: RemoteMessage + TryFrom<M, Error: fmt::Display>,
    {
        self.downgrades.push(Downgrade {
            type_name: TypeName::of::<Other>(),
            lookup: |peer, name| {
                Box::pin(async move {
                    let other: ActorRef<Other> = lookup(peer, name).await?;
                    Ok(other.for_version())
                })
            },
        });
    }
}

impl<M: RemoteMessage> ActorRef<M> {
    /// A reference to the same actor for messages of another version, each of which is converted;
    /// one that can't be is refused, as `Policy`. For references in messages that are converted
    /// themselves.
    #[must_use]
    pub fn for_version<N: RemoteMessage>(&self) -> ActorRef<N>
    where
        M: TryFrom<N, Error: fmt::Display>,
    {
        adapt_ref(self, |message| {
            let converted = M::try_from(message);
            converted.map_err(|error| Failure::message(error.to_string()))
        })
    }
}

/// A reference to the same actor that takes other messages.
fn adapt_ref<N: RemoteMessage, M: RemoteMessage>(
    actor: &ActorRef<M>,
    convert: fn(N) -> Result<M, Failure>,
) -> ActorRef<N> {
    let target = Arc::clone(actor.inner());
    // It is the same actor, however often this is asked for.
    let adapter = Adapter::new(target.id(), target, convert, Arc::default());
    ActorRef::new(Arc::new(adapter))
}
