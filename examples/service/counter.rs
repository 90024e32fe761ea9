//! An event-sourced counter that ignores repeated increments.

use std::collections::VecDeque;
use std::time::UNIX_EPOCH;

use greenroom::cluster::timers::Tick;
use greenroom::event_sourcing::{EventError, EventSourced, Journaled};
use greenroom::prelude::*;
use serde::{Deserialize, Serialize};

/// How many idempotency keys each counter remembers. A retry must arrive within that many
/// increments.
const REMEMBERED_KEYS: usize = 1024;

#[derive(Default, Serialize, Deserialize)]
pub struct Count {
    value: u64,
    /// The latest idempotency keys, each with the value that its increment produced.
    recent: VecDeque<(String, u64)>,
}

#[derive(Serialize, Deserialize)]
pub struct Incremented {
    idempotency_key: Option<String>,
}

impl EventSourced for Count {
    type Event = Incremented;

    fn apply(&mut self, event: &Incremented) {
        self.value += 1;
        if let Some(key) = &event.idempotency_key {
            self.recent.push_front((key.clone(), self.value));
            self.recent.truncate(REMEMBERED_KEYS);
        }
    }
}

/// There is one such actor per counter, on one node at a time.
pub struct Counter(pub Journaled<Count>);

impl Counter {
    /// Adds 1 and returns the new value. A repeated key gets the result of its first use.
    async fn add_once(&mut self, idempotency_key: Option<String>) -> Result<u64, EventError> {
        let mut recent = self.0.state()?.recent.iter();
        match recent.find(|(key, _)| Some(key) == idempotency_key.as_ref()) {
            Some(&(_, value)) => Ok(value),
            None => Ok(self.0.append(Incremented { idempotency_key }).await?.value),
        }
    }
}

#[actor(pub, remote = "counter-service/counter@1")]
impl Counter {
    #[started]
    async fn recover(&mut self) -> ActorResult {
        Ok(self.0.recover().await?)
    }

    #[message]
    async fn increment(&mut self, key: Option<String>, reply: Reply<u64>) -> ActorResult {
        reply.send(self.add_once(key).await?);
        Ok(())
    }

    /// Adds 1 when a timer fires. A tick can arrive twice, so it needs an idempotency key too.
    #[message]
    async fn tick(&mut self, tick: Tick, done: Reply<()>) -> ActorResult {
        let due = tick.due.duration_since(UNIX_EPOCH)?.as_millis();
        self.add_once(Some(format!("timer {} at {due}", tick.id)))
            .await?;
        done.send(());
        Ok(())
    }

    #[message]
    fn value(&mut self, reply: Reply<u64>) -> ActorResult {
        reply.send(self.0.state()?.value);
        Ok(())
    }
}
