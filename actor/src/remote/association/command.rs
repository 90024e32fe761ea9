//! [`Happens`]: what a link is told.

use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use greenroom_machine::NodeGeneration;

use super::imports::Import;
use crate::remote::connection::Connection;
use crate::remote::session::Hello;
use crate::remote::wire::Packet;

/// Opens a connection.
pub(in crate::remote) type Dialer =
    Box<dyn Fn() -> BoxFuture<'static, io::Result<Connection>> + Send + Sync>;

/// What a link is told from this side.
pub(in crate::remote) enum LinkCommand {
    Send(Packet),
    /// Messages were written to that actor, which are to be sent.
    BatchReady(Arc<Import>),
    /// What had to wait for long ones is to be sent.
    SendDeferred(Packet),
    /// How this node opens connections, from now on.
    SetDialer(Dialer),
    /// This node has opened a connection.
    Dialed(Box<Connection>),
    /// The other node has, and begun with that.
    Accepted(Box<(Connection, Hello)>),
    /// Somebody who knows says that the other node is lost, in this life or an earlier one.
    MarkDown(NodeGeneration),
    Leave,
}
