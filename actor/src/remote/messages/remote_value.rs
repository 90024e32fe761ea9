//! The check that `#[actor(remote = ..)]` applies to the types in its messages.
//!
//! # Design
//!
//! A type that is not serializable fails several bounds in the code that serde derives, and each
//! error lists the types that would do. Generated code therefore checks all types in one constant,
//! and names them elsewhere only through [`Checked`]. If the constant does not compile, the
//! compiler cannot resolve those names, and reports nothing about them.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// An argument or a reply of a remote message.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be sent to another node, because it is not serializable",
    label = "a remote message needs `Serialize` and `Deserialize` for this type",
    note = "derive both traits, or keep the message on this node with `#[message(local)]`",
    note = "an `ActorRef` is serializable if its actor or protocol has a `remote` name"
)]
pub trait RemoteValue {
    /// An item to name in order to require this trait.
    const CHECK: () = ();
}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned> RemoteValue for T {}

/// A name for a type that depends on the constant `IS_VALID`.
pub trait Checked<const IS_VALID: bool> {
    /// The type itself.
    type Same;
}

impl<T> Checked<true> for T {
    type Same = Self;
}
