//! [`RemoteMessage`]: messages that another node knows by their name.

use std::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::versions::Versions;

/// The messages of an actor that other nodes can write to.
///
/// `#[actor(remote = "shop/counter@1")]` writes it, and what it needs, for the messages of an
/// actor. By hand it takes the serde derives and a name. Any type that the
/// [codec](crate::codec) supports can be part of a message.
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
    message = "`{Self}` has no name by which other nodes know it",
    label = "these messages can't be sent to another node",
    note = "give its actor one, as in `#[actor(remote = \"shop/counter@1\")]`, or implement \
            `RemoteMessage`"
)]
pub trait RemoteMessage: Serialize + DeserializeOwned + Send + 'static {
    /// What it is called everywhere, whatever its type is named: a text of the program's own
    /// choice, the same in all nodes.
    const NAME: &'static str;

    /// Whether senders recover from the loss of these messages, for example by retransmitting them.
    /// If so, a message that is lost on its way to another node is logged at DEBUG instead of WARN.
    /// It is still a [dead letter](crate::DeadLetter). Default: `false`.
    const IS_LOSS_TOLERANT: bool = false;

    /// Says which other versions of these messages the program knows. None unless written, or given
    /// to the macro as `accepts(..)` and `speaks(..)`: [`Versions`] has an example.
    fn versions(versions: &mut Versions<Self>)
    where
        Self: Sized,
    {
        let _ = versions;
    }
}

/// Returns the FNV-1a hash of the message type's name, which each reference carries.
pub(in crate::remote) fn fingerprint<M: RemoteMessage>() -> u64 {
    M::NAME.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    })
}

/// What one node has to say of a type of messages for another to know whether it means the same.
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
