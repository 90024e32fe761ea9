//! [`Subscription`]: follows the changes of one entity.
//!
//! # Design
//!
//! The subscriber has the position and asks for what follows it (long polling). So the entity keeps
//! nothing that a move or a crash could lose, and a slow subscriber holds up nobody.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use greenroom::codec;

use super::client::{CommandError, DEFAULT_TIMEOUT, EntityRef};
use super::entity::DurableEntity;
use super::wire::{Request, Updates};

/// The time after which a subscriber checks that its entity is still available.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);

/// The durable changes of one entity, across passivation, moves and crashes. Created by
/// [`EntityRef::subscribe`].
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
    /// again if the entity or the subscriber's next event has been deleted. An entity without
    /// events sends its latest state after each change, and may skip states in between.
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
    /// Waits for the next update.
    ///
    /// # Errors
    ///
    /// Fails if the entity cannot be loaded, or has been unavailable for 35 s at most. The next
    /// call continues at the same position.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no update is lost.
    pub async fn next(&mut self) -> Result<Update<E::State, E::Event>, CommandError> {
        let mut waits = self.revision.is_some();
        loop {
            if let Some(event) = self.events.front() {
                let event = codec::decode(event, E::EVENT_VERSION, E::migrate_event);
                let event = event.map_err(CommandError::Response)?;
                self.events.pop_front();
                return Ok(Update::Event(event));
            }
            let timeout = if waits { POLL_TIMEOUT } else { DEFAULT_TIMEOUT };
            let (target, revision) = (&self.entity.target, self.revision);
            let poll = target.call(E::NAME, timeout, |_, _, it| {
                Request::Follow(revision, waits, it)
            });
            match poll.await {
                Ok(Updates::State(revision, state)) => {
                    let state = codec::decode(&state, E::STATE_VERSION, E::migrate_state);
                    let state = state.map_err(CommandError::Response)?;
                    self.revision = Some(revision);
                    return Ok(Update::State(state));
                }
                Ok(Updates::Events(events)) => {
                    self.revision = revision.map(|it| it + events.len() as u64);
                    (self.events, waits) = (events.into(), true);
                }
                Ok(Updates::Missed) => (self.revision, waits) = (None, false),
                Err(CommandError::Unknown(_) | CommandError::Unavailable(_)) if waits => {
                    waits = false
                }
                Err(error) => return Err(error),
            }
        }
    }
}

impl<E: DurableEntity> fmt::Debug for Subscription<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Subscription").field(&self.entity).finish()
    }
}
