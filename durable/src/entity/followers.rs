//! [`Followers`]: the polls that wait at an entity, and the limits on them and on their answers.
//!
//! # Design
//!
//! A reply to another node cannot tell that its caller has given up, and takes one of the
//! connection's slots for asks until it is dropped. So an entity keeps only the last poll of each
//! node, and the polls of a node can take only a part of those slots.

use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;

use crate::runtime::waiting_polls::WaitingPolls;
use crate::wire::{Refusal, Response, Updates};

/// Below the limit of a remote message, so that a subscription works alike from every node.
const MAX_UPDATES_SIZE: usize = 4_000_000;

/// The most bytes that the encoding of a response adds to each event.
const EVENT_OVERHEAD: usize = 5;

/// The polls that wait for the next change of one entity.
#[derive(Default)]
pub(crate) struct Followers {
    polls: Vec<WaitingPoll>,
}

struct WaitingPoll {
    session: u64,
    reply: Response<Updates>,
    /// Counts the poll in [`WaitingPolls`].
    _count: Arc<()>,
}

impl Followers {
    pub(crate) const fn is_empty(&self) -> bool {
        self.polls.is_empty()
    }

    pub(crate) fn add(&mut self, polls: &WaitingPolls, session: u64, reply: Response<Updates>) {
        let is_stale = |poll: &mut WaitingPoll| poll.session == session || !poll.reply.is_awaited();
        // A delayed poll can replace a later one, whose node must then ask again.
        for poll in self.polls.extract_if(.., is_stale) {
            poll.reply.send(Ok(Updates::Events(Vec::new())));
        }

        match polls.admit(session) {
            Ok(count) => self.polls.push(WaitingPoll {
                session,
                reply,
                _count: count,
            }),
            Err(refusal) => reply.send(Err(refusal)),
        }
    }

    pub(crate) fn take(&mut self) -> impl Iterator<Item = Response<Updates>> + use<> {
        take(&mut self.polls).into_iter().map(|poll| poll.reply)
    }
}

/// Returns as much of `updates` as fits into one message. The subscriber asks for the rest.
pub(crate) fn fit_message(mut updates: Updates, name: &str, key: &str) -> Result<Updates, Refusal> {
    let too_large = |what, size, remedy| {
        Err(Refusal::failed(format_args!(
            "{what} of {name}/{key} takes {size} bytes, but the limit for a subscriber is \
             {MAX_UPDATES_SIZE}; {remedy}"
        )))
    };

    match &mut updates {
        Updates::State(_, state) if state.len() > MAX_UPDATES_SIZE => {
            let remedy = "split the entity, or read its history instead";
            return too_large("the state", state.len(), remedy);
        }
        Updates::Events(events) => {
            if let Some(event) = events.first()
                && event.len() > MAX_UPDATES_SIZE
            {
                let remedy = "store large values elsewhere, and subscribe again";
                return too_large("the next event", event.len(), remedy);
            }

            let fitting = count_fitting(events);
            events.truncate(fitting);
        }
        Updates::State(..) | Updates::Missed | Updates::Jump(_) => {}
    }

    Ok(updates)
}

/// Returns how many of the first `events` fit into one message.
fn count_fitting(events: &[Bytes]) -> usize {
    let mut size = 0;
    for (index, event) in events.iter().enumerate() {
        size += event.len() + EVENT_OVERHEAD;
        if size > MAX_UPDATES_SIZE + EVENT_OVERHEAD {
            return index;
        }
    }
    events.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_of_events_is_cut_to_the_size_of_a_message() {
        let fit = |sizes: &[usize]| {
            let events = sizes.iter().map(|&size| vec![0; size].into()).collect();
            match fit_message(Updates::Events(events), "logs", "a")? {
                Updates::Events(events) => Ok::<_, Refusal>(events.len()),
                other => panic!("expected events, got {other:?}"),
            }
        };

        assert_eq!(fit(&[]), Ok(0));
        assert_eq!(fit(&[1_000_000, 2_000_000, 1_000_000, 1]), Ok(2));
        assert_eq!(fit(&[MAX_UPDATES_SIZE, 1]), Ok(1));

        let refusal = fit(&[MAX_UPDATES_SIZE + 1]).unwrap_err();
        assert!(refusal.text().contains("logs/a takes 4000001 bytes"));
    }
}
