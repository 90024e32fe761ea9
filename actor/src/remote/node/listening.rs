//! Who comes to a node.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::dialing::Cause;
use super::{GREETING, Shared};
use crate::remote::link::connection::{Connection, Track};
use crate::remote::link::happens::Happens;
use crate::remote::session::{Frame, Refusal};
use crate::remote::transport::{Handshake, Listener, Opened};

/// How many connections may be without a name at a time. Of more the oldest is closed: a node says
/// who it is within milliseconds, and whoever only occupies places keeps nobody out.
const STRANGERS: usize = 512;

/// Takes the connections of other nodes until the node is gone.
pub(super) async fn listen(node: Weak<Shared>, mut listener: Box<dyn Listener>) {
    let mut strangers: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        let (handshake, host) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                // Such as too many open files, which may be over soon.
                tracing::warn!(%error, "a connection can't be taken");
                sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let Some(node) = node.upgrade() else { return };
        strangers.retain(|stranger| !stranger.is_finished());
        if strangers.len() >= STRANGERS {
            strangers.pop_front().inspect(AbortHandle::abort);
        }
        let system = node.system.clone();
        let stranger = system.spawn_task(async move {
            match timeout(GREETING, welcome(&node, handshake, &host)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) if is_disconnect(&error) => {
                    tracing::debug!(host, %error, "connection closed during the handshake")
                }
                Ok(Err(error)) => node.warn(&host, Cause::Handshake, &error),
                Err(_) => node.warn(&host, Cause::NoAnswer, &"the inbound handshake timed out"),
            }
        });
        strangers.push_back(stranger.abort_handle());
    }
}

/// Health checks, and peers that are already connected, close the connection early.
fn is_disconnect(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)
}

async fn welcome(node: &Arc<Shared>, handshake: Handshake, host: &str) -> io::Result<()> {
    let Opened { stream, vouches } = handshake.await?;
    let opened = Connection::open(stream, host, &node.me.name, &node.instance, Track::Main).await?;
    let (mut connection, name, track) = opened;
    let refusal = match vouches(&name) {
        Err(_) => Some(Refusal::Unproven(name.clone())),
        Ok(()) if name == node.me.name => None,
        Ok(()) => (!node.peers.lock().has_room_for(&name)).then_some(Refusal::Full),
    };
    if let Some(refusal) = refusal {
        node.warn(name.as_str(), Cause::Refused, &refusal);
        return connection.refuse(refusal).await;
    }
    // Who has opened it begins; where it does not, it has another connection to this node.
    let Some(Frame::Hello(hello)) = connection.next(false).await? else {
        return Err(io::Error::other("it does not begin with a hello"));
    };
    if name == node.me.name && !node.system.is_running() {
        // The caller is the successor of this process.
        return Ok(());
    }
    if let Some(refusal) = node
        .check_inbound(&name, &connection.instance, &hello)
        .await
    {
        node.warn(name.as_str(), Cause::Refused, &refusal);
        return connection.refuse(refusal).await;
    }
    let called = Happens::Called(Box::new((connection, hello)));
    node.join(&name, track, None, called)
        .map_err(io::Error::other)?;
    Ok(())
}
