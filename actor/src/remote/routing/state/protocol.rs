//! [`StateMsg`]: what nodes ask each other about the states of sharded actors.

use serde::{Deserialize, Serialize};

use super::loss_log::{Loss, Stamp};
use crate::refs::Reply;
use crate::remote::association::codec_scope::Message;
use crate::remote::messages::remote_message::RemoteMessage;

/// The most keys in one message. At 1 KiB each, they stay far below the size limit of a message.
pub(super) const MAX_KEYS: usize = 256;

/// A request to a node that hosts a type whose actors have states of type `S`.
#[derive(Serialize, Deserialize)]
#[serde(bound = "S: Message")]
pub(super) enum StateMsg<S> {
    /// Lists the keys that have a state. The reply is `None` if the node has nothing for `claim`.
    List {
        claim: Claim,
        after: Option<String>,
        reply: Reply<Option<Page>>,
    },
    /// Removes the state of a key. There is no reply if it has none.
    Take {
        claim: Claim,
        key: String,
        reply: Reply<S>,
    },
    /// Ends the transfer. `lost` has some of the keys whose states were taken, but did not arrive.
    Close {
        claim: Claim,
        lost: Vec<String>,
        reply: Reply<()>,
    },
    /// Waits for losses. The reply is `None` if the node does not own the shard.
    Poll {
        shard: u32,
        after: Stamp,
        reply: Reply<Option<Vec<Loss>>>,
    },
}

/// The name does not depend on `S`, which a node that only watches the actors does not know.
impl<S: Message> RemoteMessage for StateMsg<S> {
    const NAME: &'static str = "greenroom/shard-state@1";
    // A request that fails is repeated, or reported as the loss of a state.
    const IS_LOSS_TOLERANT: bool = true;
}

/// The ownership for which a node asks for the states of a shard.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) shard: u32,
    pub(super) epoch: u64,
}

/// A part of the keys of a shard, in ascending order.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Page {
    pub(super) keys: Vec<String>,
    pub(super) is_last: bool,
    /// The shard's earlier losses, on the first page.
    pub(super) losses: Vec<Loss>,
}

/// Returns the name under which a node accepts the requests about `actor_type`.
pub(super) fn endpoint_name(actor_type: &str) -> String {
    format!("{actor_type}/state")
}
