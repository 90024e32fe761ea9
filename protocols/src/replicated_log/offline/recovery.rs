//! The part of a replicated log in disaster recovery.
//!
//! # Design
//!
//! Recovery keeps a replica's snapshot and entries, moves it to a new Raft group, and appends one
//! configuration entry. The term of that entry is the token floor of the new cluster ID, and no
//! leader is ever elected in it. Leadership epochs are terms, so they rise. Each replica also tells
//! its state machine the floor when it applies the entry, so recovery needs none of the user's
//! types.
//!
//! The lost cluster may have had a log that the backup lacks. So a log that is created later starts
//! above the floor too, and its first entry has the same effect on the state machine.
//!
//! The new group ID is the original one XOR the cluster ID. Any replica can therefore derive the
//! original ID from a term, and uses it as the scope of leadership epochs. Otherwise, a
//! `FenceGuard` that outlives the old cluster would reject the new leader.

use std::collections::BTreeMap;

use bytes::Bytes;
use greenroom_machine::NodeName;
use greenroom_protocols_core::Epoch;
use greenroom_protocols_core::raft::{
    Configuration, ConfigurationError, Entry, Event, GroupId, MemberKind, Payload, ReplicaId,
};
use greenroom_protocols_core::sharding::stable_hash;

use crate::journal::{
    OWNER_INDEX, OWNER_KEYSPACE, OfflineStore, WriteBatch, cluster_id_of, token_floor,
};
use crate::replicated_log::error::StartError;
use crate::replicated_log::raft::journal::{Retention, StoredReplica, describe_replica};

/// Returns the floor to which a state machine raises its tokens before it applies `entry`, if that
/// is the entry that a recovery appends, or the first one of a log in a recovered cluster.
pub(crate) fn raised_token_floor(entry: &Entry<Bytes>) -> Option<u64> {
    let floor = token_floor(cluster_id_of(entry.id.term));
    let is_recovery = entry.id.term == floor && matches!(entry.payload, Payload::Configuration(_));
    let is_first = entry.id.index == 1;

    (floor > 0 && (is_recovery || is_first)).then_some(floor)
}

/// Converts between the ID of the group that runs in `term` and the log's original group ID.
pub(crate) fn toggle_cluster_id(group: GroupId, term: u64) -> GroupId {
    GroupId(group.0 ^ u64::from(cluster_id_of(term)))
}

/// Gives the epoch in `event` the scope that it had before any recovery.
pub(crate) fn with_original_scope(event: Event) -> Event {
    match event {
        Event::BecameLeader(epoch) => {
            let scope = toggle_cluster_id(*epoch.scope(), epoch.number());
            Event::BecameLeader(Epoch::new(scope, epoch.number()))
        }
        event => event,
    }
}

/// The verified journal of a replica that is not running.
#[doc(hidden)]
#[expect(missing_debug_implementations, reason = "no user sees this type")]
pub struct StoppedReplica(pub(crate) StoredReplica);

impl StoppedReplica {
    /// Reads the journal `name`. Returns `None` if its first start was still waiting for peers.
    #[doc(hidden)]
    pub fn read(store: &mut OfflineStore<'_>, name: &str) -> Result<Option<Self>, StartError> {
        Ok(StoredReplica::read(store, name, Retention::AfterSnapshot)?.map(Self))
    }

    #[doc(hidden)]
    #[must_use]
    pub fn log(&self) -> &str {
        &self.0.log
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn node(&self) -> &NodeName {
        &self.0.state.replica.node
    }

    #[doc(hidden)]
    #[must_use]
    pub fn last_index(&self) -> u64 {
        self.0.last_entry().index
    }

    #[doc(hidden)]
    #[must_use]
    pub fn cluster_id(&self) -> u8 {
        cluster_id_of(self.0.state.hard_state.term)
    }

    /// Returns the write that makes this the replica on `node` of a new group of `members`.
    #[doc(hidden)]
    pub fn recover(
        self,
        cluster_id: u8,
        node: &NodeName,
        members: &BTreeMap<NodeName, MemberKind>,
    ) -> Result<WriteBatch, ConfigurationError> {
        let state = &self.0.state;
        let last = self.0.last_entry();
        let term = token_floor(cluster_id);
        let original = toggle_cluster_id(state.group, state.hard_state.term);
        let group = toggle_cluster_id(original, term);

        // Each member derives the same IDs if it starts from the same entries.
        let journal_id = stable_hash(&format!("{:x}/{}/{}", group.0, last.term, last.index));
        let replica = |node: &NodeName| ReplicaId {
            node: node.clone(),
            journal_id,
        };
        let members =
            Configuration::new(members.iter().map(|(node, kind)| (replica(node), *kind)))?;

        let owner = describe_replica(&self.0.log, node);
        let mut batch = self.0.move_to_group(group, replica(node), members, term);
        batch.put(OWNER_KEYSPACE, OWNER_INDEX, owner.into_bytes());

        Ok(batch)
    }
}
