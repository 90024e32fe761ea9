//! [`Introductions`]: what a message says about the hosts and grants of its references.
//!
//! They precede the message, next to its descriptors. A node thus never takes an address from the
//! data of a program, and a grant never shows up in it.

use std::collections::BTreeMap;
use std::sync::Arc;

use greenroom_machine::{NodeGeneration, NodeName};
use serde::{Deserialize, Serialize};

use super::grants::{GrantKey, GrantedActor};
use crate::remote::association::any_ref::Exportable;
use crate::remote::wire::ExportId;

/// The maximum length of a host's name, and of each of its addresses, in bytes.
const MAX_TEXT_LEN: usize = 512;

/// One run of a node. Its actors end with it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::remote) struct Process {
    pub(in crate::remote) name: String,
    generation: u64,
    nonce: u64,
}

impl Process {
    pub(in crate::remote) fn new(name: &NodeName, generation: NodeGeneration) -> Self {
        Self {
            name: name.to_string(),
            generation: generation.number(),
            nonce: generation.nonce(),
        }
    }
}

/// The node on which an actor runs, and where to find it.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::remote) struct Host {
    pub(in crate::remote) process: Process,
    /// The address at which a peer has reached the host, if it differs from `listens_on`.
    dialed: Option<String>,
    listens_on: String,
}

impl Host {
    pub(super) fn new(process: Process, dialed: Option<String>, listens_on: String) -> Self {
        Self {
            process,
            dialed: dialed.filter(|dialed| *dialed != listens_on),
            listens_on,
        }
    }

    /// Returns the addresses to dial, the most promising first.
    pub(in crate::remote) fn addresses(&self) -> impl Iterator<Item = &String> {
        self.dialed.iter().chain([&self.listens_on])
    }

    fn is_within_limits(&self) -> bool {
        let mut texts = self.addresses().chain([&self.process.name]);
        texts.all(|text| text.len() <= MAX_TEXT_LEN)
    }
}

/// Names an actor on any node, and allows its holder to claim it.
#[derive(Clone)]
pub(in crate::remote) struct Origin {
    pub(in crate::remote) host: Arc<Host>,
    pub(in crate::remote) number: u64,
    pub(in crate::remote) key: GrantKey,
}

/// What an export stands for.
#[derive(Clone)]
pub(in crate::remote) enum Introduction {
    /// An actor of the sending node.
    Own(GrantKey),
    /// An actor of another node, to which the export is a relay.
    Forwarded(Origin),
}

impl Introduction {
    pub(in crate::remote) fn of(actor: &dyn Exportable, granted: &GrantedActor) -> Self {
        origin_of(actor).map_or_else(|| Self::Own(granted.key_for(actor)), Self::Forwarded)
    }
}

/// Returns the origin that allows as much as `actor`, if that was received from a peer with one.
fn origin_of(actor: &dyn Exportable) -> Option<Origin> {
    let import = actor.remote_target()?.import();
    let mut origin = import.origin.clone()?;

    if actor.fingerprint() != import.fingerprint {
        origin.key = origin.key.narrow(actor.fingerprint())?;
    }

    Some(origin)
}

/// The introductions of one message.
#[derive(Default)]
pub(in crate::remote) struct Introductions(BTreeMap<ExportId, Introduction>);

/// The wire form of [`Introductions`], which lists each host once.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::remote) struct WireIntroductions {
    hosts: Vec<Host>,
    exports: Vec<(ExportId, WireIntroduction)>,
}

#[derive(Serialize, Deserialize)]
enum WireIntroduction {
    Own(GrantKey),
    /// The index of the host, the actor's number there, and the key.
    Forwarded(usize, u64, GrantKey),
}

impl Introductions {
    pub(in crate::remote) fn insert(&mut self, export_id: ExportId, introduction: Introduction) {
        self.0.insert(export_id, introduction);
    }

    pub(in crate::remote) fn get(&self, export_id: &ExportId) -> Option<&Introduction> {
        self.0.get(export_id)
    }

    pub(in crate::remote) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(in crate::remote) fn to_wire(&self) -> WireIntroductions {
        let mut wire = WireIntroductions::default();
        let mut indexes = BTreeMap::new();

        for (export_id, introduction) in &self.0 {
            let introduction = match introduction {
                Introduction::Own(key) => WireIntroduction::Own(*key),
                Introduction::Forwarded(Origin { host, number, key }) => {
                    let index = indexes.entry(&host.process).or_insert_with(|| {
                        wire.hosts.push(Host::clone(host));
                        wire.hosts.len() - 1
                    });
                    WireIntroduction::Forwarded(*index, *number, *key)
                }
            };
            wire.exports.push((*export_id, introduction));
        }

        wire
    }

    /// Returns `None` if a host is missing or too long.
    pub(in crate::remote) fn from_wire(wire: WireIntroductions) -> Option<Self> {
        if !wire.hosts.iter().all(Host::is_within_limits) {
            return None;
        }

        let hosts: Vec<_> = wire.hosts.into_iter().map(Arc::new).collect();
        let entries = wire.exports.into_iter().map(|(export_id, introduction)| {
            let introduction = match introduction {
                WireIntroduction::Own(key) => Introduction::Own(key),
                WireIntroduction::Forwarded(index, number, key) => {
                    let host = Arc::clone(hosts.get(index)?);
                    Introduction::Forwarded(Origin { host, number, key })
                }
            };
            Some((export_id, introduction))
        });

        entries.collect::<Option<_>>().map(Self)
    }
}
