//! [`InboxMessage`]: the bytes of one row of the inbox.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use greenroom::codec::{self, CodecError};

use crate::entity::definition::{CommandTarget, DurableEntity};
use crate::entity::keys::{MAX_KEY_LEN, check_len, key_text};
use crate::sagas::check_size;
use crate::store::records::{Address, Destination, decode, digest, encode, encode_into};

/// The first byte of a row. The [`RecipientTag`] follows, and then the address and the payload in
/// postcard.
const FORMAT: u8 = 1;

/// The most bytes of a row, which is the most that a saga accepts on every store. `inbox.sql` has
/// the same number.
const MAX_ROW_SIZE: usize = 437_500;

/// A hash of the address, by which SQL can select the rows of a recipient.
pub(super) type RecipientTag = Vec<u8>;

const TAG_LEN: usize = 8;

/// A command, the start of a saga or a signal, encoded for the [`Inbox`](super::Inbox). It needs no
/// running node. Pass its [bytes](Self::as_bytes) to the SQL function `greenroom_send`.
///
/// ```
/// use greenroom::durable::InboxMessage;
/// use greenroom::prelude::*;
///
/// struct Account;
///
/// #[entity(name = "accounts", state = u64)]
/// impl Account {
///     #[message]
///     fn deposit(&self, cents: u64, ctx: &mut EntityContext<Self>) {
///         *ctx.state_mut() += cents;
///     }
/// }
///
/// let message = InboxMessage::entity::<Account>("alice").deposit(500)?;
/// // With sqlx: `query("SELECT greenroom_send($1)").bind(message.as_bytes())`.
/// # Ok::<_, Failure>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
#[must_use = "nothing is sent until its bytes are passed to `greenroom_send`"]
pub struct InboxMessage(Vec<u8>);

/// An [`InboxMessage`] for an entity of type `E` that lacks only its command. Call the method of
/// one of the entity's handlers on it.
#[must_use = "call the method of a handler to get the message"]
pub struct InboxCommand<E> {
    key: Result<String, CodecError>,
    entity: PhantomData<fn(E)>,
}

impl InboxMessage {
    /// Begins a message for the entity `key` of type `E`. Call the method of a handler on the
    /// result, which returns `Result<InboxMessage, CodecError>`.
    ///
    /// That fails if the key or the command cannot be encoded, or takes more than 437,500 bytes.
    pub fn entity<E: DurableEntity>(
        key: &(impl ToOwned<Owned = E::Key> + ?Sized),
    ) -> InboxCommand<E> {
        InboxCommand {
            key: key_text(&key.to_owned()),
            entity: PhantomData,
        }
    }

    /// Returns the argument for `greenroom_send`, whose SQL type is `bytea`.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn new(to: &Address, payload: Bytes) -> Result<Self, CodecError> {
        check_address(to)?;

        let mut row = [&[FORMAT], &tag_for(to)[..]].concat();
        encode_into(&(to, payload), &mut row);
        check_size("a message for the inbox", row.len(), MAX_ROW_SIZE)?;
        Ok(Self(row))
    }
}

impl<E: DurableEntity> CommandTarget<E> for InboxCommand<E> {
    type Call<R> = Result<InboxMessage, CodecError>;

    fn call_command<R>(self, command: E::Command) -> Self::Call<R> {
        let to = Address {
            destination: Destination::Entities(E::NAME.into()),
            key: self.key?.into(),
        };
        let payload = codec::encode(E::COMMAND_VERSION, &command);
        let payload = payload.map_err(|error| error.in_record("a message for the inbox"))?;
        InboxMessage::new(&to, payload.into())
    }
}

/// Returns the recipient and the payload of a `row`, which anyone may have written.
pub(super) fn decode_row(row: &[u8]) -> Result<(Address, Bytes), CodecError> {
    let invalid = || CodecError::new("pass the bytes of an `InboxMessage` to `greenroom_send`");
    let Some(([FORMAT, tag @ ..], content)) = row.split_first_chunk::<{ 1 + TAG_LEN }>() else {
        return Err(invalid());
    };

    let (to, payload): (Address, Bytes) = decode(content).map_err(|_| invalid())?;
    // An empty payload would stand for a message that has been discarded.
    if *tag != tag_for(&to) || payload.is_empty() {
        return Err(invalid());
    }

    check_address(&to)?;
    Ok((to, payload))
}

/// Returns what `substr(message, 2, 8)` does, even for an invalid row.
pub(super) fn tag_of(row: &[u8]) -> RecipientTag {
    row.iter().skip(1).take(TAG_LEN).copied().collect()
}

fn tag_for(to: &Address) -> [u8; TAG_LEN] {
    digest(&encode(to))[0].to_be_bytes()
}

/// Fails unless `to` is an entity or a saga of the application.
fn check_address(to: &Address) -> Result<(), CodecError> {
    check_len("key of a recipient", &to.key, MAX_KEY_LEN)?;

    match &to.destination {
        Destination::Entities(name) | Destination::Sagas(name) | Destination::Signals(name)
            if !name.starts_with("greenroom.") =>
        {
            check_len("name of a recipient", name, MAX_KEY_LEN)
        }
        _ => Err(CodecError::new(
            "the recipient belongs to the runtime, and takes no messages",
        )),
    }
}

impl fmt::Debug for InboxMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match decode_row(&self.0) {
            Ok((to, _)) => write!(f, "InboxMessage({to})"),
            Err(_) => f.write_str("InboxMessage(..)"),
        }
    }
}

impl<E> fmt::Debug for InboxCommand<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("InboxCommand").field(&self.key).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_of_format_1_keeps_its_bytes() {
        let to = Address::entity(&"a".into(), &"k".into());
        let row = InboxMessage::new(&to, Bytes::from_static(b"p")).unwrap();

        assert_eq!(
            row.as_bytes(),
            b"\x01\xad\x70\x4a\x25\x56\xc9\x0f\xd6\x00\x01a\x01k\x01p"
        );
        assert_eq!(decode_row(row.as_bytes()).unwrap(), (to, "p".into()));
    }
}
