//! Looks up a published actor on a peer, and negotiates the version of its messages.

use std::sync::Arc;

use futures::future::BoxFuture;
use thiserror::Error;

use super::directory::{DirectoryMsg, LookupFailure};
use super::remote_message::{RemoteMessage, TypeName};
use super::versions::Versions;
use crate::refs::{ActorRef, AskError};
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
        if let Some(downgrade) =
            downgrades.find(|downgrade| type_names.contains(&downgrade.type_name))
        {
            return (downgrade.lookup)(peer, name).await;
        }
    }
    let (node, name) = (peer.node_name().to_owned(), name.to_owned());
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
    let (type_name, name) = (TypeName::of::<M>(), name.to_owned());
    let channel = association.config.channel;
    let request = |reply| DirectoryMsg::Lookup {
        name,
        type_name,
        channel,
        reply,
    };
    directory.ask(request).await
}

/// Why an actor of another node was not found.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RemoteLookupError {
    /// Nothing is published there under that name.
    #[error("the node {node} has published nothing as {name:?}")]
    NotFound {
        /// The node.
        node: String,
        /// The name.
        name: String,
    },
    /// It takes other messages, or another version of the same.
    #[error(
        "the node {node} has published {name:?} for messages {published}, and this node means \
         {wanted}; declare one as a version of the other with `accepts` or `speaks`"
    )]
    TypeMismatch {
        /// The node.
        node: String,
        /// The name.
        name: String,
        /// What the messages are called there.
        published: String,
        /// What was looked for.
        wanted: String,
    },
    /// The node did not answer.
    #[error("the other node did not answer: {0}")]
    NoResponse(#[from] AskError),
}
