//! Looks up a published actor on a peer, and negotiates the version of its messages.

use std::sync::Arc;

use futures::future::BoxFuture;
use thiserror::Error;

use super::directory_protocol::{DirectoryMsg, LookupFailure};
use super::remote_message::{RemoteMessage, TypeName};
use super::versions::Versions;
use crate::refs::{ActorRef, AskError, DEFAULT_TIMEOUT};
use crate::remote::association::Association;

/// The peer on which an actor is looked up.
pub(in crate::remote) trait LookupTarget: Sync {
    fn node_name(&self) -> &str;

    fn main_association(&self) -> &Arc<Association>;

    /// Returns the association of the control channel, after a bounded wait for its handshake.
    fn control_association(&self) -> BoxFuture<'_, &Arc<Association>>;
}

/// Looks up `name` on `peer`, and falls back to the other versions that `M` declares.
pub(in crate::remote) async fn lookup<M: RemoteMessage>(
    peer: &dyn LookupTarget,
    name: &str,
) -> Result<ActorRef<M>, RemoteLookupError> {
    let mut found = lookup_on(name, peer.main_association()).await?;
    if matches!(found, Err(LookupFailure::ControlChannelOnly)) {
        found = lookup_on(name, peer.control_association().await).await?;
    }

    if let Err(LookupFailure::TypeMismatch(type_names)) = &found {
        let mut downgrades = Versions::<M>::declared().downgrades.into_iter();
        let accepted = downgrades.find(|downgrade| type_names.contains(&downgrade.type_name));
        if let Some(downgrade) = accepted {
            return (downgrade.lookup)(peer, name).await;
        }
    }

    let node = peer.node_name().to_owned();
    let name = name.to_owned();
    found.map_err(|failure| match failure {
        LookupFailure::NotPublished | LookupFailure::ControlChannelOnly => {
            RemoteLookupError::NotFound { node, name }
        }
        LookupFailure::TypeMismatch(type_names) => RemoteLookupError::TypeMismatch {
            node,
            name,
            published: type_names
                .first()
                .map(TypeName::to_string)
                .unwrap_or_default(),
            wanted: TypeName::of::<M>().to_string(),
        },
    })
}

async fn lookup_on<M: RemoteMessage>(
    name: &str,
    association: &Arc<Association>,
) -> Result<Result<ActorRef<M>, LookupFailure>, AskError> {
    let directory: ActorRef<DirectoryMsg<ActorRef<M>>> = association.directory();
    let type_name = TypeName::of::<M>();
    let name = name.to_owned();
    let channel = association.config.channel;
    let request = |reply| DirectoryMsg::Lookup {
        name,
        type_name,
        channel,
        reply,
    };

    directory.ask(request).timeout(DEFAULT_TIMEOUT).await
}

/// The error of [`Peer::lookup`](crate::remote::Peer::lookup).
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RemoteLookupError {
    /// The peer has not published an actor under this name.
    #[error("node {node} has not published an actor named {name:?}")]
    NotFound {
        /// The name of the peer.
        node: String,
        /// The name that was looked up.
        name: String,
    },
    /// The actor has a different message type, or a version that is not declared as compatible.
    #[error(
        "actor {name:?} on node {node} has message type {published}, but {wanted} was requested; \
         declare one as a version of the other with `upgrade_from` or `downgrade_to`"
    )]
    TypeMismatch {
        /// The name of the peer.
        node: String,
        /// The name that was looked up.
        name: String,
        /// The name of the published actor's message type.
        published: String,
        /// The name of the requested message type.
        wanted: String,
    },
    /// The peer did not respond to the lookup.
    #[error("no response to the remote lookup: {0}")]
    NoResponse(#[from] AskError),
}
