//! An event-sourced counter that ignores repeated increments.

use std::collections::VecDeque;

use greenroom::prelude::*;
use greenroom_protocols::event_sourcing::{EventSourced, Journaled};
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

#[actor(pub, remote = "counter-service/counter@1")]
impl Counter {
    #[started]
    async fn recover(&mut self) -> ActorResult {
        Ok(self.0.recover().await?)
    }

    /// Adds 1 and replies with the new value. A repeated key gets the reply of its first use.
    #[message]
    async fn increment(
        &mut self,
        idempotency_key: Option<String>,
        reply: Reply<u64>,
    ) -> ActorResult {
        let mut recent = self.0.state()?.recent.iter();
        let earlier = recent.find(|(key, _)| Some(key) == idempotency_key.as_ref());
        reply.send(match earlier {
            Some(&(_, value)) => value,
            None => self.0.append(Incremented { idempotency_key }).await?.value,
        });
        Ok(())
    }

    #[message]
    fn value(&mut self, reply: Reply<u64>) -> ActorResult {
        reply.send(self.0.state()?.value);
        Ok(())
    }
}
