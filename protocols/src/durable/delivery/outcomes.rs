//! How an outcome joins the queue: as a message, or for an entity of the same shard like a timer.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::durable::attempt::TaskError;
use crate::durable::runtime::hosted_type::HostedType;
use crate::durable::shard::commit::Commit;
use crate::durable::shard::state::Ownership;
use crate::durable::store::records::{Address, Body, Position, Queued};

impl HostedType {
    /// Adds a message from `sender` to `commit`.
    pub(crate) fn enqueue_reply(
        &self,
        commit: &mut Commit,
        ownership: Ownership,
        sender: Arc<str>,
        to: Address,
        body: Body,
    ) {
        let position = Position {
            due: 0,
            id: self.next_id(ownership),
        };
        let (since, body) = (self.wall_time(), Arc::new(body));
        commit.enqueue_message(
            ownership.shard,
            position,
            Queued::Message {
                sender,
                to,
                since,
                body,
            },
        );
    }

    /// Adds an outcome for `entity` to `commit`. It is retried and parked by itself.
    pub(crate) fn enqueue_outcome(
        &self,
        commit: &mut Commit,
        ownership: Ownership,
        entity: &Arc<str>,
        body: Arc<Body>,
    ) {
        let since = self.wall_time().max(1);
        self.latest_outcome.fetch_max(since, Ordering::Relaxed);
        let position = Position {
            due: since,
            id: self.next_id(ownership),
        };
        let (sender, to) = (Arc::clone(entity), Address::entity(&self.name, entity));
        commit.enqueue_message(
            ownership.shard,
            position,
            Queued::Message {
                sender,
                to,
                since,
                body,
            },
        );
    }

    /// Tells `sender` that its `message` gets no answer, if it waits for one.
    pub(crate) fn enqueue_error(
        &self,
        commit: &mut Commit,
        ownership: Ownership,
        sender: &Arc<str>,
        message: &Body,
        error: TaskError,
    ) {
        if let Some(callback) = &message.callback {
            let body = callback.body(Err(error), None, message.cause.as_deref().copied());
            self.enqueue_outcome(commit, ownership, sender, Arc::new(body));
        }
    }
}
