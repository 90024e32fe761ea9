//! [`WaitingPolls`]: limits the polls of each other node that wait at the entities of this one.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::wire::Refusal;

/// The most polls of one node that wait on this one. It leaves half of the 100,000 pending asks of
/// a connection to commands.
const MAX_WAITING_POLLS: usize = 50_000;

/// The number of polls that wait on this node, as a reference count for each session.
#[derive(Default)]
pub(crate) struct WaitingPolls(Mutex<BTreeMap<u64, Weak<()>>>);

impl WaitingPolls {
    /// Counts a poll of `session` until the result is dropped.
    pub(crate) fn admit(&self, session: u64) -> Result<Arc<()>, Refusal> {
        let mut sessions = self.0.lock();
        match sessions.get(&session).and_then(Weak::upgrade) {
            Some(count) if Arc::strong_count(&count) <= MAX_WAITING_POLLS => Ok(count),
            Some(_) => Err(Refusal::Overloaded(format!(
                "the subscriber's node already follows {MAX_WAITING_POLLS} entities on the \
                 entity's node; subscribe to fewer, add nodes, or use a projection"
            ))),
            None => {
                sessions.retain(|_, count| count.strong_count() > 0);

                let count = Arc::new(());
                sessions.insert(session, Arc::downgrade(&count));
                Ok(count)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_can_have_a_limited_number_of_waiting_polls() {
        let polls = WaitingPolls::default();
        let admit = |_| polls.admit(1).unwrap();
        let mut admitted: Vec<_> = (0..MAX_WAITING_POLLS).map(admit).collect();
        assert!(matches!(polls.admit(1), Err(Refusal::Overloaded(_))));
        assert!(polls.admit(2).is_ok());

        admitted.pop();
        assert!(polls.admit(1).is_ok());

        drop(admitted);
        assert!(polls.admit(3).is_ok());
        assert_eq!(polls.0.lock().len(), 1);
    }
}
