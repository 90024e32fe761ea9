//! [`LinkCommand`]: the commands that a link task receives.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom_machine::NodeGeneration;

use super::imports::Import;
use crate::remote::connection::Connection;
use crate::remote::session::{FailureDetector, Hello};
use crate::remote::wire::Packet;

/// A function that opens a connection to the peer.
pub(in crate::remote) type Dialer =
    Box<dyn Fn() -> BoxFuture<'static, io::Result<Connection>> + Send + Sync>;

/// A command from the local node to the task that drives a link.
pub(in crate::remote) enum LinkCommand {
    Send(Packet),
    /// This imported (remote) actor has a new batch of messages for the link to send.
    BatchReady(Arc<Import>),
    /// Sends an actor's termination packet, which was held back so that it would not overtake
    /// earlier messages that were still being sent in fragments.
    SendDeferred(Packet),
    /// Sets the function with which the link opens connections from now on.
    SetDialer(Dialer),
    SetDetector(FailureDetector),
    /// The local node has opened a connection.
    Dialed(Box<Connection>),
    /// The peer has opened a connection and sent this `Hello`.
    Accepted(Box<(Connection, Hello)>),
    /// Declares the peer lost, unless it has restarted and reconnected with a later node generation
    /// than the one given.
    MarkDown(NodeGeneration),
    /// Leaves gracefully. The node has already `waited` this long for the peer on another link.
    Leave {
        waited: Duration,
    },
}
