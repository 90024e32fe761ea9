//! Resolves the references that are received from the peer.

use std::sync::Arc;

use bytes::Bytes;

use super::any_ref::AnyRef;
use super::forwarding::introductions::{Introduction, Origin};
use super::hop::Hop;
use super::imports::{ActorInfo, Import};
use super::target::Target;
use super::{Association, MAX_ACTORS, TOO_MANY_ACTORS};
use crate::dead_letters::Recipient;
use crate::remote::wire::{ExportId, Header, Packet};
use crate::signal::StopReason;

/// What a received reference stands for.
pub(in crate::remote) enum Received {
    Local(AnyRef),
    Remote(Target),
}

impl Association {
    /// Counts a received reference to the peer's export `export_id`.
    pub(in crate::remote) fn import(
        self: &Arc<Self>,
        export_id: ExportId,
        info: ActorInfo,
        introduction: Option<&Introduction>,
    ) -> Result<Hop, &'static str> {
        let origin = match introduction {
            Some(Introduction::Own(key)) => self.host().map(|host| Origin {
                host,
                number: export_id.number,
                key: *key,
            }),
            Some(Introduction::Forwarded(_)) | None => None,
        };

        let mut imports = self.imports.lock();
        if let Some(existing) = imports.record_ref_received(&export_id) {
            return Ok(Hop::counted(self, existing));
        }

        if imports.len() >= MAX_ACTORS && export_id != ExportId::DIRECTORY {
            return Err(TOO_MANY_ACTORS);
        }

        let id = imports
            .id_of_same_actor(export_id.number, &info.recipient.path)
            .unwrap_or_else(|| self.environment.next_id());
        let import = Arc::new(Import::new(id, export_id, info, origin));
        imports.insert(&import);
        drop(imports);

        // The actor may have terminated since the peer encoded the reference.
        self.send(Packet::new(Header::Watch(export_id), Bytes::new()));
        Ok(Hop::counted(self, import))
    }

    /// Returns the actor behind the peer's export `hop`.
    pub(in crate::remote) fn resolve(
        self: &Arc<Self>,
        hop: Hop,
        introduction: Option<&Introduction>,
    ) -> Received {
        match introduction {
            Some(Introduction::Forwarded(origin)) => self.resolve_forwarded(origin, hop),
            Some(Introduction::Own(_)) => {
                Received::Remote(Target::Direct(self.prefer_claimed(hop)))
            }
            None => Received::Remote(Target::Direct(hop)),
        }
    }

    /// The peer may have sent `hop` before it got this node's claim of the same actor. Two exports
    /// would not keep their messages in order.
    fn prefer_claimed(self: &Arc<Self>, hop: Hop) -> Hop {
        let claimed = self.imports.lock().share_older(&hop.import);
        claimed.map_or(hop, |import| Hop::counted(self, import))
    }

    fn resolve_forwarded(self: &Arc<Self>, origin: &Origin, relay: Hop) -> Received {
        let forwarding = self.config.forwarding.upgrade();
        let Some(forwarding) = forwarding.filter(|_| self.supports_forwarding()) else {
            return Received::Remote(Target::Direct(relay));
        };

        if origin.host.process.name != forwarding.process.name {
            return Received::Remote(forwarding.resolve(origin, relay));
        }

        let fingerprint = relay.import.fingerprint;
        match forwarding
            .grants
            .redeem(origin.number, fingerprint, origin.key)
        {
            Some((_, actor)) => Received::Local(actor),
            None => self.terminated_actor(origin.number),
        }
    }

    /// Returns the local actor that the peer has sent back.
    pub(in crate::remote) fn returned_actor(self: &Arc<Self>, export_id: &ExportId) -> Received {
        let actor = self.exports.lock().actor(export_id);
        actor.map_or_else(|| self.terminated_actor(export_id.number), Received::Local)
    }

    /// Counts a reference that the peer has sent back as received.
    pub(in crate::remote) fn record_ref_returned(self: &Arc<Self>, export_id: ExportId) {
        self.exports.lock().record_ref_returned(&export_id);
        self.release_export(export_id);
    }

    /// Returns a stopped reference for the local actor `number`, which has terminated, so that the
    /// message is still delivered. It equals the references that this node still has to that actor.
    /// A forged number gives one that equals no other.
    fn terminated_actor(self: &Arc<Self>, number: u64) -> Received {
        let forwarding = self.config.forwarding.upgrade();
        let known = forwarding.and_then(|forwarding| forwarding.grants.stopped_actor(number));

        let mut recipient = Recipient::unknown();
        let id = match known {
            Some((id, path)) => {
                recipient.path = path;
                id
            }
            None => self.environment.next_id(),
        };

        let import = Import::new(id, ExportId::NULL, ActorInfo::untyped(recipient), None);
        import.terminate(&StopReason::Stopped);
        Received::Remote(Target::Direct(Hop::counted(self, Arc::new(import))))
    }
}
