//! Finds a member through which a node reaches a sharded actor of a type that it has not started.

use std::future::ready;
use std::sync::Arc;

use futures::{FutureExt, StreamExt, stream};
use serde::de::Error as _;
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::directory_protocol::DirectoryMsg;
use super::remote_message::TypeName;
use crate::dead_letters::Recipient;
use crate::id::ActorPath;
use crate::keyed::unescape_key;
use crate::refs::{ActorRef, DEFAULT_TIMEOUT};
use crate::remote::association::Association;
use crate::remote::association::codec_scope;
use crate::remote::association::forwarding::Forwarding;
use crate::remote::association::forwarding::sharded::FindRelay;
use crate::remote::association::hop::Hop;
use crate::remote::association::imports::ActorInfo;
use crate::remote::association::ref_counting::WireRef;
use crate::remote::association::target::Target;
use crate::remote::wire::Descriptor;

/// The number of members that are asked at once, so that a dead one does not delay the search.
const CONCURRENT_LOOKUPS: usize = 4;

/// Returns the prefix under which a router publishes the keys of `actor_type`. No actor's name has
/// a NUL, so it differs from the prefix of any type's shards.
pub(in crate::remote) fn key_prefix(actor_type: &str) -> String {
    format!("\0{actor_type}")
}

impl Association {
    /// Returns the way to the sharded actor at `path`, which the peer has sent with `relay`.
    ///
    /// A peer that is no member stays the relay. It may belong to another cluster, in which the
    /// same path is another actor.
    pub(super) fn route_to_sharded(
        &self,
        path: &str,
        relay: Hop,
        type_name: fn() -> TypeName,
    ) -> Target {
        let forwarding = self.config.forwarding.upgrade();
        let peer = self.config.peer_name.as_str();
        let forwarding = forwarding.filter(|forwarding| forwarding.members.contains(peer));
        let Some((forwarding, (parent, name))) = forwarding.zip(path.rsplit_once('/')) else {
            return Target::Direct(relay);
        };

        let actor_type = parent.rsplit_once('/').map_or(parent, |(_, last)| last);
        let published = format!("{}/{name}", key_prefix(actor_type));
        let fingerprint = relay.import.fingerprint;
        let find: FindRelay = Box::new(move |forwarding| {
            find_relay(forwarding, published.clone(), type_name, fingerprint).boxed()
        });

        let id = Forwarding::sharded_id(forwarding.type_secret(parent), &unescape_key(name));
        Target::Sharded(forwarding.sharded_route(id, relay, find))
    }
}

async fn find_relay(
    forwarding: Arc<Forwarding>,
    published: String,
    type_name: fn() -> TypeName,
    fingerprint: u64,
) -> Option<Hop> {
    let lookups = stream::iter(forwarding.members.names()).map(|member| {
        let association = forwarding.members.connect(member);
        look_up(association, published.clone(), type_name())
    });

    let relays = lookups.buffer_unordered(CONCURRENT_LOOKUPS);
    let has_type = |relay: &Hop| relay.import.fingerprint == fingerprint;
    relays
        .filter_map(|relay| ready(relay.filter(has_type)))
        .next()
        .await
}

async fn look_up(
    association: impl Future<Output = Option<Arc<Association>>>,
    name: String,
    type_name: TypeName,
) -> Option<Hop> {
    let association = association.await?;
    let directory: ActorRef<DirectoryMsg<Relay>> = association.directory();
    let request = |reply| DirectoryMsg::Lookup {
        name,
        type_name,
        channel: association.config.channel,
        reply,
    };

    let found = directory.ask(request).timeout(DEFAULT_TIMEOUT).await;
    Some(found.ok()?.ok()?.0)
}

/// A peer's reference to a sharded actor, of any message type.
struct Relay(Hop);

impl Serialize for Relay {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        Err(S::Error::custom("a relay cannot be serialized"))
    }
}

impl<'de> Deserialize<'de> for Relay {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let wire_ref = WireRef::deserialize(deserializer)?;
        let WireRef::SenderHosted(export_id, path, fingerprint) = &wire_ref else {
            return Err(D::Error::custom("a relay must be on the peer"));
        };

        let info = ActorInfo {
            fingerprint: *fingerprint,
            recipient: Recipient {
                path: ActorPath::root(path.split_once('/').map_or("", |(_, path)| path)),
                ..Recipient::unknown()
            },
            is_sharded: true,
        };

        let hop = codec_scope::try_with_current(|scope| {
            let descriptor = Descriptor::from(&wire_ref);
            if !scope.claim_descriptor(descriptor) {
                return Err(codec_scope::UNLISTED_DESCRIPTOR);
            }

            let introduction = scope.introductions.get(export_id);
            let hop = scope.association.import(*export_id, info, introduction);
            if hop.is_err() {
                scope.skipped.push(descriptor);
            }
            hop
        });

        hop.map(Self).map_err(D::Error::custom)
    }
}
