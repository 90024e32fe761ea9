//! [`ImportTable`]: actors of the other node of which this one knows.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::abroad::Import;
use crate::remote::messages::references::TypedActorId;
use crate::remote::wire::{ExportId, ReleaseCounts};

/// Actors of the other node of which this one knows.
#[derive(Default)]
pub(in crate::remote) struct ImportTable {
    entries: BTreeMap<ExportId, ImportEntry>,
    ids_by_actor: BTreeMap<TypedActorId, ExportId>,
}

struct ImportEntry {
    id: TypedActorId,
    actor: Arc<Import>,
    /// How many references there are.
    ref_count: usize,
    /// What the other side is to be told when the last one is gone.
    release_counts: ReleaseCounts,
}

impl ImportTable {
    pub(in crate::remote) fn get(&self, export_id: &ExportId) -> Option<Arc<Import>> {
        self.entries
            .get(export_id)
            .map(|entry| Arc::clone(&entry.actor))
    }

    /// The actor of a reference that has come in, if it is known.
    pub(in crate::remote) fn record_ref_received(
        &mut self,
        export_id: &ExportId,
    ) -> Option<Arc<Import>> {
        let entry = self.entries.get_mut(export_id)?;
        entry.ref_count += 1;
        entry.release_counts.received += 1;
        Some(Arc::clone(&entry.actor))
    }

    /// There is one more reference to an actor.
    pub(in crate::remote) fn add_ref(&mut self, actor: &Import) {
        if let Some(entry) = self.entries.get_mut(&actor.export_id) {
            entry.ref_count += 1;
        }
    }

    /// One that was not known.
    pub(in crate::remote) fn insert(&mut self, id: TypedActorId, actor: &Arc<Import>) {
        let entry = ImportEntry {
            id,
            actor: Arc::clone(actor),
            ref_count: 1,
            release_counts: ReleaseCounts {
                received: 1,
                sent_back: 0,
            },
        };
        self.ids_by_actor.insert(id, actor.export_id);
        self.entries.insert(actor.export_id, entry);
    }

    /// The handle of an actor whose reference is written home.
    pub(in crate::remote) fn record_ref_sent_back(
        &mut self,
        id: &TypedActorId,
    ) -> Option<ExportId> {
        let export_id = *self.ids_by_actor.get(id)?;
        self.entries.get_mut(&export_id)?.release_counts.sent_back += 1;
        Some(export_id)
    }

    /// A reference was written home that nobody reads.
    pub(in crate::remote) fn rollback_sent_ref(&mut self, export_id: &ExportId) {
        if let Some(entry) = self.entries.get_mut(export_id) {
            entry.release_counts.sent_back -= 1;
        }
    }

    /// A reference was dropped.
    pub(in crate::remote) fn drop_ref(&mut self, actor: &Arc<Import>) {
        let entry = self.entries.get_mut(&actor.export_id);
        if let Some(entry) = entry.filter(|entry| Arc::ptr_eq(&entry.actor, actor)) {
            entry.ref_count -= 1;
        }
    }

    /// What the other side is to be told of an actor to which there is no reference any more. It is
    /// known until that side says that nothing is left on the way: with another reference that
    /// comes meanwhile its places go on where they were.
    pub(in crate::remote) fn take_release_counts(
        &mut self,
        export_id: &ExportId,
    ) -> Option<ReleaseCounts> {
        let entry = self.entries.get_mut(export_id)?;
        // The directory is always there.
        let is_unreferenced = entry.ref_count == 0 && *export_id != ExportId::DIRECTORY;
        let counts = is_unreferenced.then(|| std::mem::take(&mut entry.release_counts))?;
        (counts != ReleaseCounts::default()).then_some(counts)
    }

    pub(in crate::remote) fn remove(&mut self, export_id: &ExportId) -> Option<Arc<Import>> {
        let entry = self.entries.remove(export_id)?;
        self.ids_by_actor.remove(&entry.id);
        Some(entry.actor)
    }

    pub(in crate::remote) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(in crate::remote) fn to_vec(&self) -> Vec<Arc<Import>> {
        let entries = self.entries.values();
        entries.map(|entry| Arc::clone(&entry.actor)).collect()
    }

    pub(in crate::remote) fn remove_all(&mut self) -> Vec<Arc<Import>> {
        self.ids_by_actor.clear();
        let entries = std::mem::take(&mut self.entries).into_values();
        entries.map(|entry| entry.actor).collect()
    }
}
