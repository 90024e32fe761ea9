//! [`InboxSender`]: the entity type that sends the messages of the inbox.

use bytes::Bytes;
use greenroom::Failure;
use greenroom::codec::{self, CodecError};
use serde::{Deserialize, Serialize};

use super::row::Row;
use crate::entity::context::EntityContext;
use crate::entity::definition::{DurableEntity, NoEvents, Output};
use crate::shard::queue::INBOX_SENDER;
use crate::store::records::{Address, Destination};

/// It has no state. Its actors serve the requests about parked messages, and refuse invalid rows.
pub(super) struct InboxSender;

/// A row that cannot be decoded. As a command that always fails, it is kept and parked.
#[derive(Serialize, Deserialize)]
pub(super) struct InvalidRow {
    error: String,
    message: Bytes,
}

impl InvalidRow {
    /// Returns the recipient and the payload that stand for `row`.
    pub(super) fn wrap(row: &Row, error: &CodecError) -> Result<(Address, Bytes), CodecError> {
        // A recipient of its own, so that it holds up no other row.
        let to = Address {
            destination: Destination::Entities(InboxSender::NAME.into()),
            key: format!("row-{}", row.id.number).into(),
        };
        let command = Self {
            error: error.to_string(),
            message: Bytes::copy_from_slice(&row.message),
        };
        Ok((
            to,
            codec::encode(InboxSender::COMMAND_VERSION, &command)?.into(),
        ))
    }
}

impl DurableEntity for InboxSender {
    const NAME: &'static str = INBOX_SENDER;

    type Key = String;
    type State = ();
    type Event = NoEvents;
    type ProjectedState = !;
    type Command = InvalidRow;

    fn apply((): &mut (), _: &NoEvents) {}

    fn describe(_: &InvalidRow) -> &'static str {
        "InvalidRow"
    }

    async fn dispatch(
        &mut self,
        row: InvalidRow,
        _: &mut EntityContext<Self>,
    ) -> Result<Output, Failure> {
        Err(Failure::message(format!(
            "a row of the inbox with {} bytes cannot be decoded: {}",
            row.message.len(),
            row.error
        )))
    }
}
