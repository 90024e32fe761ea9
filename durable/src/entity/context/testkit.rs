//! The methods of [`EntityContext`] with which a test calls a handler directly.

use std::mem::take;
use std::time::SystemTime;

use greenroom::codec;
use parking_lot::MutexGuard;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::task_changes::is_current;
use super::{Changes, EntityContext, Scope};
use crate::entity::definition::DurableEntity;
use crate::sagas::SagaName;
use crate::schedule::Tick;
use crate::store::records::{Address, Body, Destination, Position};
use crate::wall_time::WallTime;

/// Unit tests (feature `testkit`). See `docs/entities/entities.md#testing` for an example.
///
/// The context records what handlers do until a test takes it. Unlike in a running entity, an `Err`
/// undoes nothing, and a call to another entity fails.
///
/// # Panics
///
/// Each `take` method panics if a handler has made an invalid change.
#[expect(clippy::missing_panics_doc, reason = "the block documents them")]
#[cfg(feature = "testkit")]
impl<E: DurableEntity> EntityContext<E> {
    /// Creates the context of the entity `key`, with the default state, at the Unix epoch.
    pub fn for_test(key: &(impl ToOwned<Owned = E::Key> + ?Sized)) -> Self {
        Self {
            key: key.to_owned(),
            state: E::State::default(),
            scope: Scope::default(),
        }
    }

    /// Applies `events` without recording them.
    #[must_use]
    pub fn given(mut self, events: impl IntoIterator<Item = E::Event>) -> Self {
        for event in events {
            E::apply(&mut self.state, &event);
        }
        self
    }

    /// Replaces the state.
    #[must_use]
    pub fn with_state(mut self, state: E::State) -> Self {
        self.state = state;
        self
    }

    /// Sets the result of [`now`](Self::now).
    pub fn set_time(&mut self, now: SystemTime) {
        self.scope.now = WallTime::from(now);
    }

    /// Sets the result of [`tick`](Self::tick) to a tick of the timer `name` that is due now.
    pub fn set_tick(&mut self, name: &str) {
        let name = name.to_owned();
        let due = self.now();
        let missed = 0;
        self.scope.tick = Some(Box::new(Tick { name, due, missed }));
    }

    /// Removes and returns the persisted events.
    pub fn take_events(&mut self) -> Vec<E::Event> {
        let events = take(&mut self.valid_changes().events);
        events
            .iter()
            .map(|event| decode(event, E::EVENT_VERSION))
            .collect()
    }

    /// Returns whether a handler has deleted the entity, and lets the next one create it again.
    pub fn take_deletion(&mut self) -> bool {
        take(&mut self.valid_changes().is_deleted)
    }

    /// Removes and returns the messages for entities of type `T`, with their recipients.
    pub fn take_messages<T: DurableEntity>(&mut self) -> Vec<(T::Key, T::Command)> {
        let messages = self.take_sent(&Destination::Entities(T::NAME.into()));
        let decode = |(to, body): (Address, Body)| {
            let key = codec::decode_key(&to.key).expect("the key was checked");
            (key, decode(&body.payload, T::COMMAND_VERSION))
        };
        messages.into_iter().map(decode).collect()
    }

    /// Removes and returns the IDs and inputs with which the sagas `name` were started.
    #[expect(clippy::needless_pass_by_value, reason = "the name is a constant")]
    pub fn take_sagas<I: Serialize + DeserializeOwned, O>(
        &mut self,
        name: SagaName<I, O>,
    ) -> Vec<(String, I)> {
        let starts = self.take_sent(&Destination::Sagas(name.as_str().into()));
        let decode =
            |(to, body): (Address, Body)| (to.key.as_ref().to_owned(), decode(&body.payload, 1));
        starts.into_iter().map(decode).collect()
    }

    /// Removes and returns the name, first tick and command of each timer that was set and not
    /// cancelled. [`has_timer`](Self::has_timer) still reports them.
    pub fn take_timers(&mut self) -> Vec<(String, SystemTime, E::Command)> {
        let changed = take(&mut self.valid_changes().timers);

        let mut set = Vec::new();
        for (name, timer) in changed {
            self.scope.timers.remove(&name);
            if let Some(Body {
                payload,
                timer: Some(timer),
                ..
            }) = timer.map(|timer| timer.body)
            {
                let position = Position::first_at(timer.scheduled);
                self.scope.timers.insert(name.clone(), position);
                let command = decode(&payload, E::COMMAND_VERSION);
                set.push((name, SystemTime::from(timer.scheduled), command));
            }
        }
        set
    }

    /// Removes and returns the name, if any, and the arguments of each task that was started and
    /// not cancelled. [`has_task`](Self::has_task) still reports them, so end one with
    /// [`cancel_task`](Self::cancel_task). To test an outcome, call its handler.
    pub fn take_tasks(&mut self) -> Vec<(Option<String>, E::Command)> {
        let changes = self.valid_changes().task_changes.take().unwrap_or_default();

        let names = changes.names.iter();
        let moved = names.map(|(name, index)| (name.clone(), index.map(|_| Position::FIRST)));
        self.scope.pending_tasks.apply(&moved.collect());

        let mut started = Vec::new();
        for (index, task) in changes.started.into_iter().enumerate() {
            if is_current(&changes.names, &task, index) {
                let command = decode(&task.payload, E::COMMAND_VERSION);
                let name = Some(task.summary.name).filter(|name| !name.is_empty());
                started.push((name, command));
            }
        }
        started
    }

    fn take_sent(&self, destination: &Destination) -> Vec<(Address, Body)> {
        let messages = &mut self.valid_changes().messages;
        messages
            .extract_if(.., |message| message.to.destination == *destination)
            .map(|message| (message.to, message.body))
            .collect()
    }

    fn valid_changes(&self) -> MutexGuard<'_, Changes> {
        let changes = self.scope.changes.lock();
        if let Some(error) = &changes.error {
            panic!("the command would fail: {error:#}");
        }
        changes
    }
}

fn decode<T: Serialize + DeserializeOwned>(record: &[u8], version: u32) -> T {
    let value = codec::decode(record, version, |other| other.unsupported());
    value.unwrap_or_else(|error| panic!("{error}"))
}
