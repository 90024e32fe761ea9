//! [`RemoteMessage`]: message types that have a stable name across nodes.

use std::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::versions::Versions;
use crate::remote::association::any_ref::Narrowing;

/// A message type that can be sent to an actor on another node.
///
/// `#[actor(remote = "shop/counter@1")]` implements this trait and the serde traits for an actor's
/// messages. To implement it by hand, derive the serde traits and provide a name. A message can
/// contain any type that the [codec](crate::codec) supports.
///
/// ```
/// use greenroom::Reply;
/// use greenroom::remote::RemoteMessage;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// enum CounterMsg {
///     Add(u64),
///     Get(Reply<u64>),
/// }
///
/// impl RemoteMessage for CounterMsg {
///     const NAME: &'static str = "shop/counter@1";
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a remote message type",
    label = "this type cannot be sent to another node",
    note = "name the actor's messages, as in `#[actor(remote = \"shop/counter@1\")]`, or implement \
            `RemoteMessage`"
)]
pub trait RemoteMessage: Serialize + DeserializeOwned + Send + 'static {
    /// The name that identifies this message type on the wire, independently of its Rust name. It
    /// can be any string, but must be the same on all nodes.
    const NAME: &'static str;

    /// Whether senders recover from the loss of these messages, for example by retransmitting them.
    /// If so, a message that is lost on its way to another node, or on a node that publishes or
    /// shards actors of this type, is logged at DEBUG instead of WARN.
    /// It is still a [dead letter](crate::DeadLetter). A node that shuts down also does not wait
    /// for the replies to those that it has forwarded to the next owner of a shard.
    /// Default: `false`.
    const IS_LOSS_TOLERANT: bool = false;

    /// The conversions of a reference to those of the protocols that other nodes may use.
    #[doc(hidden)]
    const NARROWINGS: &'static [Narrowing] = &[];

    /// Declares the other versions of this message type that the program supports. The macro
    /// implements it from `upgrade_from(..)` and `downgrade_to(..)`; see [`Versions`] for an
    /// example. Default: no other versions.
    fn versions(versions: &mut Versions<Self>)
    where
        Self: Sized,
    {
        let _ = versions;
    }

    /// Returns whether this message is *local*, that is, not part of the wire format. A reference
    /// to a sharded actor then refuses it with `Unprocessable`, even while the actor is on this
    /// node. Default: `false`.
    ///
    /// `#[message(local)]` implements this method. In a hand-written type, it must return `true`
    /// for the variants with `#[serde(skip)]`. That attribute is what keeps peers from sending
    /// them, and their fields need not be serializable.
    ///
    /// ```
    /// use greenroom::remote::RemoteMessage;
    /// use greenroom::{Failure, Reply};
    /// use serde::{Deserialize, Serialize};
    ///
    /// #[derive(Serialize, Deserialize)]
    /// enum OrderMsg {
    ///     IsPaid(Reply<bool>),
    ///     #[serde(skip)]
    ///     Charged(Result<u64, Failure>),
    /// }
    ///
    /// impl RemoteMessage for OrderMsg {
    ///     const NAME: &'static str = "shop/order@1";
    ///
    ///     fn is_local(&self) -> bool {
    ///         matches!(self, Self::Charged(_))
    ///     }
    /// }
    /// ```
    fn is_local(&self) -> bool {
        false
    }
}

/// Returns the FNV-1a hash of the message type's name, which each reference carries.
pub(in crate::remote) fn fingerprint<M: RemoteMessage>() -> u64 {
    M::NAME.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    })
}

/// The name of a message type, which nodes compare to check that they mean the same type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::remote) struct TypeName {
    pub(in crate::remote) name: String,
}

impl fmt::Display for TypeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl TypeName {
    pub(in crate::remote) fn of<M: RemoteMessage>() -> Self {
        Self {
            name: M::NAME.to_owned(),
        }
    }
}
