//! Lets the schema test decode messages with references and replies (feature `testkit`).

use std::fmt;
use std::sync::{Arc, Weak};

use tokio::sync::mpsc::unbounded_channel;

use super::remote_message::RemoteMessage;
use super::versions::Versions;
use crate::codec;
use crate::codec::reflection::{Embedded, MessageType, StoredType};
use crate::remote::association::codec_scope::{self, CodecScope};
use crate::remote::association::ref_counting::WireRef;
use crate::remote::association::{Association, AssociationConfig};
use crate::remote::connection::Channel;
use crate::remote::wire::{Descriptor, ExportId};
use crate::system::System;

const STOPPED_ACTOR: WireRef = WireRef::ReceiverHosted(ExportId::NULL);

impl MessageType {
    /// Returns the type of `M`, with its other versions.
    #[must_use]
    pub fn of<M: RemoteMessage>() -> Self {
        let versions = Versions::<M>::declared();
        Self {
            name: M::NAME.to_owned(),
            body: StoredType::of::<M>(),
            accepted: versions.accepted_types,
            sent: versions.sent_types,
        }
    }
}

pub(super) fn note_embedded(embedded: Embedded) {
    codec_scope::with_current(|scope| scope.embedded = Some(embedded));
}

/// A peer without a connection, from which messages can be decoded.
pub struct DetachedPeer {
    association: Arc<Association>,
    /// The encoding of a reference of any type.
    pub actor_ref: Vec<u8>,
}

impl Default for DetachedPeer {
    fn default() -> Self {
        let config = AssociationConfig {
            peer_name: "schema".parse().expect("valid node name"),
            channel: Channel::Main,
            is_trusted: false,
            forwarding: Weak::new(),
        };
        let (commands, _) = unbounded_channel();

        Self {
            association: Association::new(System::new("schema").environment(), config, commands),
            actor_ref: codec::canonical(&STOPPED_ACTOR).expect("a reference is serializable"),
        }
    }
}

impl DetachedPeer {
    /// Runs `decode` for a message of `len` bytes. Returns the reference or reply at which it
    /// failed, if any.
    pub fn receive(&self, len: usize, decode: &mut dyn FnMut()) -> Option<Embedded> {
        let mut scope = CodecScope::new(&self.association);
        let max_refs = len / self.actor_ref.len();
        scope
            .descriptors
            .resize(max_refs, Descriptor::from(&STOPPED_ACTOR));

        scope.inspect(decode).embedded
    }
}

impl fmt::Debug for DetachedPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DetachedPeer").finish_non_exhaustive()
    }
}
