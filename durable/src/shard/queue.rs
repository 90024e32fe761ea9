//! [`Route`] and [`Pending`]: a message or a timer in the queue of a shard, as it is dispatched.

use std::sync::Arc;

use crate::store::records::{Address, Body, Position, Queued};
use crate::wall_time::WallTime;

/// The start of the reserved keys that stand for projections.
pub(crate) const PROJECTION_KEY_PREFIX: &str = "greenroom.projection.";

/// The type and the key of the entity that sends the messages of the inbox.
pub(crate) const INBOX_SENDER: &str = "greenroom.inbox";

/// The identity of a channel, which has the messages from one sender to one recipient, or one
/// timer.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Route {
    pub(crate) shard: u32,
    pub(crate) sender: Arc<str>,
    pub(crate) to: Address,
    pub(crate) timer: Option<Position>,
}

#[derive(Debug, Clone)]
pub(crate) struct Pending {
    pub(crate) position: Position,
    pub(crate) since: WallTime,
    pub(crate) size: usize,
    pub(crate) body: Option<Arc<Body>>,
}

/// Converts an entry of the queue for the dispatcher, if it is a message or a timer.
pub(crate) fn dispatchable(
    shard: u32,
    position: Position,
    entry: Queued,
) -> Option<(Route, Pending)> {
    let Queued::Message {
        sender,
        to,
        since,
        body,
    } = entry
    else {
        return None;
    };

    let pending = Pending {
        position,
        since,
        size: body.size() + sender.len(),
        body: Some(body),
    };
    let route = Route {
        shard,
        sender,
        to,
        timer: position.is_timer().then_some(position),
    };
    Some((route, pending))
}

pub(crate) fn is_projection(sender: &str) -> bool {
    sender.starts_with(PROJECTION_KEY_PREFIX)
}

/// Returns the name of the projection for which the key `sender` stands.
pub(crate) fn projection_of(sender: &str) -> Option<&str> {
    let numbered = sender.strip_prefix(PROJECTION_KEY_PREFIX)?;
    let (name, _number) = numbered.rsplit_once('.')?;
    Some(name)
}
