//! [`Happens`]: what a link is told.

use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use greenroom_machine::NodeEpoch;

use super::connection::Connection;
use crate::remote::proxy::abroad::Abroad;
use crate::remote::session::Hello;
use crate::remote::wire::Parcel;

/// Opens a connection.
pub(in crate::remote) type Dial =
    Box<dyn Fn() -> BoxFuture<'static, io::Result<Connection>> + Send + Sync>;

/// What a link is told from this side.
pub(in crate::remote) enum Happens {
    Send(Parcel),
    /// Messages were written to that actor, which are to be sent.
    Written(Arc<Abroad>),
    /// What had to wait for long ones is to be sent.
    Behind(Parcel),
    /// How this node opens connections, from now on.
    CanDial(Dial),
    /// This node has opened a connection.
    Dialled(Box<Connection>),
    /// The other node has, and begun with that.
    Called(Box<(Connection, Hello)>),
    /// Somebody who knows says that the other node is lost, in this life or an earlier one.
    Lose(NodeEpoch),
    Leave,
}
