//! Inbound connections: the accept loop and the accepting side of the handshake.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use greenroom_resilience::logging;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::dialer::FailureCause;
use super::{HANDSHAKE_TIMEOUT, Shared};
use crate::remote::association::command::LinkCommand;
use crate::remote::connection::{Channel, Connection, WaitFor};
use crate::remote::session::{Frame, HandshakeRefusal};
use crate::remote::transport::{Handshake, Listener, OpenedStream};

/// The maximum number of concurrent inbound handshakes. Beyond it, the oldest is aborted. A real
/// peer identifies itself within milliseconds, so idle connections cannot lock peers out.
const MAX_PENDING_HANDSHAKES: usize = 512;

/// Accepts connections from peers until the node is dropped.
pub(super) async fn listen(node: Weak<Shared>, mut listener: Box<dyn Listener>) {
    let mut handshakes: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        let (handshake, host) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                // The error may be transient, such as too many open files.
                logging::warn!(%error, "failed to accept a connection; retrying in 100 ms");
                sleep(Duration::from_millis(100)).await;
                continue;
            }
        };

        let Some(node) = node.upgrade() else { return };

        handshakes.retain(|task| !task.is_finished());
        if handshakes.len() >= MAX_PENDING_HANDSHAKES
            && let Some(oldest) = handshakes.pop_front()
        {
            oldest.abort();
        }

        let system = node.system.clone();
        let task = system.spawn_task(async move {
            match timeout(HANDSHAKE_TIMEOUT, handle_inbound(&node, handshake, &host)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) if is_disconnect(&error) => {
                    logging::debug!(host, %error, "connection closed during the handshake")
                }
                Ok(Err(error)) => node.warn(&host, FailureCause::Handshake, &error),
                Err(_) => node.warn(
                    &host,
                    FailureCause::NoResponse,
                    &"the inbound handshake timed out",
                ),
            }
        });

        handshakes.push_back(task.abort_handle());
    }
}

/// Returns `true` if the other side closed the connection. Health checks, and peers that are
/// already connected, do so during the handshake.
fn is_disconnect(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(
        error.kind(),
        BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
    )
}

async fn handle_inbound(node: &Arc<Shared>, handshake: Handshake, host: &str) -> io::Result<()> {
    let OpenedStream {
        stream,
        verify_name,
    } = handshake.await?;

    let (mut connection, name, channel) = Connection::open(
        stream,
        host,
        &node.identity.name,
        &node.instance,
        Channel::Main,
    )
    .await?;

    if let Err(error) = verify_name(&name) {
        let refusal = HandshakeRefusal::CertificateMismatch(name.clone());
        let reason = format!("{refusal}: {error}");
        node.warn(name.as_str(), FailureCause::Refused, &reason);
        return connection.refuse(refusal).await;
    }

    // A process with this node's name never becomes a peer, so it needs no room.
    let has_room = name == node.identity.name || node.peers.lock().make_room_for(&name);
    if !has_room {
        let refusal = HandshakeRefusal::TooManyPeers;
        node.warn(name.as_str(), FailureCause::Refused, &refusal);
        return connection.refuse(refusal).await;
    }

    // The dialing node sends `Hello` first, unless it already has a connection to this node.
    let Some(Frame::Hello(hello)) = connection.next_frame(WaitFor::Frame).await? else {
        return Err(io::Error::other("the peer's first frame was not `Hello`"));
    };

    if name == node.identity.name && !node.system.is_running() {
        // The caller is the successor of this process.
        return Ok(());
    }

    if let Some(refusal) = node
        .check_inbound(&name, &connection.peer_instance, &hello)
        .await
    {
        node.warn(name.as_str(), FailureCause::Refused, &refusal);
        return connection.refuse(refusal).await;
    }

    let command = LinkCommand::Accepted(Box::new((connection, hello)));

    node.add_connection(&name, channel, None, command)
        .map_err(io::Error::other)?;
    Ok(())
}
