//! How an [`EntityActor`] finds the earlier uses of a request ID whose command starts work.

use super::EntityActor;
use crate::engine::Counter;
use crate::entity::activation::request_use::RequestUse;
use crate::entity::activation::run_user_code;
use crate::store::records::{EntityKeys, TraceKeys, digest, encode};
use crate::wire::{Command, Refusal};

impl EntityActor {
    /// Returns the use of the request `id`, whose trace the caller may then store. `known` is the
    /// result of [`read_use_early`](Self::read_use_early).
    pub(super) async fn begin_use(
        &mut self,
        id: &str,
        command: &[u8],
        known: Option<RequestUse>,
    ) -> Result<RequestUse, Refusal> {
        let hash = match known {
            Some(known) => known.hash(),
            None => self.hash_request(id, command)?,
        };

        let traces = TraceKeys::new(EntityKeys(&self.key), hash);
        if let Some(filter) = &mut self.requests {
            let is_new = filter.excludes_trace(traces.prefix());
            filter.insert_trace(traces.prefix());
            if is_new {
                return Ok(RequestUse::first(hash));
            }
        }
        if let Some(known) = known {
            return Ok(known);
        }

        self.host.request_filters.note_trace_lookup();
        self.host
            .engine
            .update(|engine| engine.count(Counter::RequestLookup));

        let found = self.read_use(hash);
        let page = self.read_requests().await;
        self.add_requests(page);
        found.await
    }

    /// Starts to read the use of `command` before its handler runs, if that is likely to save a
    /// round trip. The lookup of its request ID must have started.
    pub(super) fn read_use_early(
        &self,
        command: &Command,
    ) -> Option<impl Future<Output = Result<RequestUse, Refusal>> + use<>> {
        let id = command.request_id()?;
        if !self.host.request_filters.has_trace_lookups() {
            return None;
        }

        // The handler reports a command that cannot be decoded.
        let hash = self.hash_request(id, &command.payload).ok()?;
        Some(self.read_use(hash))
    }

    /// Starts to read the use that follows the stored traces of `hash`.
    ///
    /// A scan has only acknowledged writes. That suffices for an ID without a record, because a
    /// record expires only after its commit has been acknowledged.
    fn read_use(
        &self,
        hash: [u64; 2],
    ) -> impl Future<Output = Result<RequestUse, Refusal>> + use<> {
        let traces = TraceKeys::new(EntityKeys(&self.key), hash);
        let now = self.host.engine.wall_time();

        let latest = self.shard.scan(traces.valid_at(now), 1);
        async move { Ok(RequestUse::after(hash, &latest.await?)?) }
    }

    fn hash_request(&self, id: &str, command: &[u8]) -> Result<[u64; 2], Refusal> {
        let content = run_user_code(|| (self.host.canonical_command)(command))?;
        Ok(digest(&encode(&(id, digest(&content)))))
    }
}
