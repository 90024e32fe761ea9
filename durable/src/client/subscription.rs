//! [`Subscription`]: follows the changes of one entity.
//!
//! # Design
//!
//! The subscriber has the position and asks for what follows it (long polling). So the entity keeps
//! nothing that a move or a crash could lose, and a slow subscriber holds up nobody. The
//! subscribers of a node share their requests (`polls`).

use std::collections::VecDeque;
use std::fmt;

use bytes::Bytes;
use greenroom::codec;
use greenroom_resilience::deadline::Deadline;
use tokio::time::timeout;

use super::calls::EntityRef;
use crate::entity::definition::DurableEntity;
use crate::entity::instance::unmigrated;
use crate::error::CommandError;
use crate::runtime::resend::Target;
use crate::wire::Updates;

/// The durable changes of one entity, across passivation, moves and crashes. Created by
/// [`EntityRef::subscribe`].
///
/// The first state includes every command that had replied before the call of [`next`](Self::next).
/// Subscribers delay neither a shutdown nor a handoff. Those on one node share at most four
/// requests at a time for each entity, so their number does not matter to its mailbox.
///
/// # Limits
///
/// The encoded state or one event can have 4,000,000 bytes. A node can follow 50,000 entities on
/// each node, including itself. An entity whose subscribers have left counts until it changes or is
/// passivated. Commands are not affected by these limits.
pub struct Subscription<E> {
    entity: EntityRef<E>,
    /// The revision after the last event in `events`.
    revision: Option<u64>,
    events: VecDeque<Bytes>,
}

/// An item of a [`Subscription`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Update<State, Event> {
    /// The whole state, which replaces all earlier updates. It is the first update, and follows
    /// again if the entity or the subscriber's next event has been deleted, a restore has lost the
    /// subscriber's revision, or an operator rebuilds the entity while the subscriber waits. An
    /// entity without events sends its latest state after each change, and may skip states in
    /// between.
    State(State),
    /// The event that follows the previous update.
    Event(Event),
}

impl<E: DurableEntity> EntityRef<E> {
    /// Returns a subscription to the entity, which starts at its first [`Subscription::next`].
    #[must_use]
    pub fn subscribe(&self) -> Subscription<E> {
        Subscription {
            entity: self.clone(),
            revision: None,
            events: VecDeque::new(),
        }
    }
}

impl<E: DurableEntity> Subscription<E> {
    /// Continues after the [`revision`](Self::revision) of an earlier subscription to the same
    /// entity, from any node. If the events that follow it have been deleted, the entity has not
    /// reached it, or a restore has lost it, the next update is the whole state.
    pub fn resume_after(&mut self, revision: u64) {
        self.revision = Some(revision);
        self.events.clear();
    }

    /// Returns the position in the entity's changes up to which updates have been returned, or
    /// `None` while the subscription waits for the whole state. It is `Some` after each update.
    #[must_use]
    pub fn revision(&self) -> Option<u64> {
        self.revision.map(|last| last - self.events.len() as u64)
    }

    /// Waits for the next update.
    ///
    /// # Errors
    ///
    /// Fails if the entity cannot be loaded, or has been unavailable for 35 s at most, or if the
    /// [`Deadline`] of the current task passes. Fails with [`CommandError::Failed`] if the update
    /// is too large, and with [`CommandError::Overloaded`] if this node follows too many entities;
    /// see the [limits](Self#limits). The next call continues at the same
    /// position.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no update is lost.
    pub async fn next(&mut self) -> Result<Update<E::State, E::Event>, CommandError> {
        loop {
            if let Some(event) = self.events.front() {
                let event = codec::decode(event, E::EVENT_VERSION, E::migrate_event);
                let event = event.map_err(CommandError::Response)?;
                self.events.pop_front();
                return Ok(Update::Event(event));
            }

            match self.poll().await? {
                Updates::State(revision, state) => {
                    let state = match codec::decode(&state, E::STATE_VERSION, E::migrate_state) {
                        Ok(state) => state,
                        Err(error) => {
                            unmigrated(&state, error.clone()).map_err(CommandError::Response)?;
                            let state = self.replay(revision).await?;
                            state.ok_or(CommandError::Response(error))?
                        }
                    };

                    self.revision = Some(revision);
                    return Ok(Update::State(state));
                }
                Updates::Events(events) => {
                    self.revision = self.revision.map(|last| last + events.len() as u64);
                    self.events = events.into();
                }
                Updates::Missed => self.revision = None,
                Updates::Jump(floor) => self.revision = Some(floor),
            }
        }
    }

    async fn poll(&self) -> Result<Updates, CommandError> {
        let Target { runtime, key } = &self.entity.target;
        let key = key.clone().map_err(CommandError::Invalid)?;
        let runtime = runtime.as_ref();
        let runtime = runtime.ok_or_else(|| unavailable("a unit test has no other entities"))?;

        before_deadline(runtime.poll_entity((E::NAME, key.into()), self.revision)).await
    }

    /// Computes the state at `revision` from the history, if that is complete. During an upgrade,
    /// the entity's node can have another version of the state.
    async fn replay(&self, revision: u64) -> Result<Option<E::State>, CommandError> {
        let Target {
            runtime: Some(runtime),
            key: Ok(key),
        } = &self.entity.target
        else {
            return Ok(None);
        };

        let mut state = E::State::default();
        let mut apply = |event: &[u8]| {
            let event = codec::decode(event, E::EVENT_VERSION, E::migrate_event)?;
            E::apply(&mut state, &event);
            Ok(())
        };

        let replay = runtime.replay(E::NAME, key, revision, &mut apply);
        let is_complete = before_deadline(replay).await?;
        Ok(is_complete.then_some(state))
    }
}

fn unavailable(text: &str) -> CommandError {
    CommandError::Unavailable(text.to_owned())
}

async fn before_deadline<T>(
    future: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    let Some(deadline) = Deadline::current() else {
        return future.await;
    };

    let answer = timeout(deadline.remaining(), future).await;
    answer.map_err(|_| unavailable("the deadline has passed before the next update"))?
}

impl<E: DurableEntity> fmt::Debug for Subscription<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Subscription").field(&self.entity).finish()
    }
}
