//! [`RemoteMessage`]: messages that another node knows by their name.

use std::fmt;

use postcard_schema::Schema;
use postcard_schema::key::Key;
use postcard_schema::schema::{DataModelType, NamedType};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::versions::Versions;
use crate::refs::{ActorRef, Reply};
use crate::remote::node::ActorSpec;

/// The messages of an actor that other nodes can write to.
///
/// `#[actor(remote = "shop/counter@1")]` writes it, and what it needs, for the messages of an
/// actor; by hand it is three derives and a name. Who derives them, also for a type within a
/// message, has `serde` and `postcard-schema` (0.2) among the dependencies:
///
/// ```
/// use greenroom::Reply;
/// use greenroom::remote::{RemoteMessage, Schema};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize, Schema)]
/// enum CounterMsg {
///     Add(u64),
///     Get(Reply<u64>),
/// }
///
/// impl RemoteMessage for CounterMsg {
///     const NAME: &'static str = "shop/counter@1";
/// }
/// ```
///
/// By their schema two nodes find that they mean different things by a name. So all that is in a
/// message has one, or it does not compile:
///
/// ```compile_fail,E0277
/// # use greenroom::remote::{RemoteMessage, Schema};
/// # use serde::{Deserialize, Serialize};
/// #[derive(Serialize, Deserialize)]
/// struct Amount(u64);
///
/// #[derive(Serialize, Deserialize, Schema)]
/// enum CounterMsg {
///     Add(Amount),
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no name by which other nodes know it",
    label = "these messages can't be sent to another node",
    note = "give its actor one, as in `#[actor(remote = \"shop/counter@1\")]`, or implement \
            `RemoteMessage`"
)]
pub trait RemoteMessage: Serialize + DeserializeOwned + Schema + Send + 'static {
    /// What it is called everywhere, whatever its type is named: a text of the program's own
    /// choice, the same in all nodes.
    const NAME: &'static str;

    /// Says which other versions of these messages the program knows. None unless written, or given
    /// to the macro as `accepts(..)` and `speaks(..)`: [`Versions`] has an example.
    fn versions(versions: &mut Versions<Self>)
    where
        Self: Sized,
    {
        let _ = versions;
    }
}

/// Of the name of messages, and of all that can be in them.
pub(in crate::remote) const fn fingerprint<M: RemoteMessage>() -> Key {
    const { Key::for_path::<M>(M::NAME) }
}

/// What one node has to say of a type of messages for another to know whether it means the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::remote) struct Kind {
    pub(in crate::remote) name: String,
    /// Of the name, and of all that can be in such a message.
    fingerprint: Key,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.name)?;
        let mut bytes = self.fingerprint.to_bytes().into_iter();
        bytes.try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl Kind {
    pub(in crate::remote) fn of<M: RemoteMessage>() -> Self {
        Self {
            name: M::NAME.to_owned(),
            fingerprint: fingerprint::<M>(),
        }
    }

    /// The same for what actors are made from.
    pub(in crate::remote) fn of_spec<S: ActorSpec>() -> Self {
        Self {
            name: S::NAME.to_owned(),
            fingerprint: Key::for_path::<S>(S::NAME),
        }
    }
}

/// Its messages are known by their name: they may hold such a reference themselves.
impl<M: RemoteMessage> Schema for ActorRef<M> {
    const SCHEMA: &'static NamedType = &NamedType {
        name: "ActorRef",
        ty: &DataModelType::NewtypeStruct(&NamedType {
            name: M::NAME,
            ty: &DataModelType::Unit,
        }),
    };
}

impl<R: Schema> Schema for Reply<R> {
    const SCHEMA: &'static NamedType = &NamedType {
        name: "Reply",
        ty: &DataModelType::NewtypeStruct(R::SCHEMA),
    };
}
