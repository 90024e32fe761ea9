//! [`Peers`]: the other replicas, as this one reaches them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::{Failure, TrySendError};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::LogId;
use tokio::time::sleep;

use super::letter::{Letter, Standing, Times};
use super::ways::Way;

/// Finds the replica of a node, if it can be reached.
pub(super) type Find =
    Arc<dyn Fn(NodeName) -> BoxFuture<'static, Result<Way, Failure>> + Send + Sync>;

/// What became of the search for a replica.
pub(super) enum Found {
    Here(Way),
    Nowhere,
    /// It keeps another log, which has the same name.
    Foreign,
    /// It waits for other times: while this one has a lease, it may vote for somebody else.
    Unlike(Times),
}

/// Before who was not found is looked for again.
const PAUSE: Duration = Duration::from_millis(100);

/// The other replicas, as this one reaches them.
pub(super) struct Peers {
    find: Find,
    log: LogId,
    pub(super) times: Times,
    /// Who keeps another log of this name.
    pub(super) foreign: BTreeSet<NodeName>,
    /// Who waits for other times.
    unlike: BTreeSet<NodeName>,
    /// None, while somebody looks for it.
    known: BTreeMap<NodeName, Option<Way>>,
    /// Who is to be looked for.
    missing: Vec<NodeName>,
}

impl Peers {
    pub(super) const fn new(find: Find, log: LogId, times: Times) -> Self {
        Self {
            find,
            log,
            times,
            foreign: BTreeSet::new(),
            unlike: BTreeSet::new(),
            known: BTreeMap::new(),
            missing: Vec::new(),
        }
    }

    /// Sends something, if there is a way and room. What can't be sent comes back, if it is there
    /// still.
    pub(super) fn send(&mut self, to: &NodeName, letter: Letter) -> Result<(), Option<Letter>> {
        let letter = match self.known.get(to) {
            Some(Some(way)) => {
                let peer = match letter.is_urgent() {
                    true => &way.urgent,
                    false => &way.letters,
                };
                match peer.try_tell(letter) {
                    Err(TrySendError::Stopped(letter)) => letter,
                    told => return told.map_err(TrySendError::into_message),
                }
            }
            Some(None) => return Err(Some(letter)),
            None => letter,
        };
        self.want(to);
        Err(Some(letter))
    }

    /// Somebody is to be looked for, if nobody looks for it, and no way leads there any more.
    pub(super) fn seek(&mut self, name: &NodeName) {
        let is_over = |way: &Way| way.letters.is_stopped() || way.urgent.is_stopped();
        let known = self.known.get(name);
        if known.is_none_or(|way| way.as_ref().is_some_and(is_over)) {
            self.want(name);
        }
    }

    fn want(&mut self, name: &NodeName) {
        self.known.insert(name.clone(), None);
        self.missing.push(name.clone());
    }

    /// The way to a replica, if it is known.
    pub(super) fn get(&self, name: &NodeName) -> Option<Way> {
        self.known.get(name)?.clone()
    }

    /// Somebody who could not be reached, and the search for it; what that finds is for
    /// [`found`](Self::found).
    pub(super) fn search(&mut self) -> Option<(NodeName, impl Future<Output = Found> + use<>)> {
        let name = self.missing.pop()?;
        let (find, wanted) = (Arc::clone(&self.find), name.clone());
        let (log, times) = (self.log, self.times);
        let search = async move {
            let mut found = Found::Nowhere;
            if let Ok(way) = find(wanted).await
                // Who has yet to begin is somebody else then.
                && let Ok(Standing::Founded(other)) = way.letters.ask(Letter::Introduce).await
            {
                let (other, _, other_times) = other.0;
                found = match other_times == times {
                    _ if other != log => Found::Foreign,
                    true => return Found::Here(way),
                    false => Found::Unlike(other_times),
                };
            }
            sleep(PAUSE).await;
            found
        };
        Some((name, search))
    }

    pub(super) fn found(&mut self, name: NodeName, found: Found) {
        self.foreign.remove(&name);
        self.known.remove(&name);
        match found {
            Found::Here(way) => {
                self.unlike.remove(&name);
                self.known.insert(name, Some(way));
            }
            Found::Nowhere => {}
            Found::Foreign => drop(self.foreign.insert(name)),
            Found::Unlike(theirs) => {
                let ours = self.times;
                if self.unlike.insert(name.clone()) {
                    tracing::error!(
                        %name, ?theirs, ?ours,
                        "a replica is left out: all need the same `election_min` and `drift`"
                    );
                }
            }
        }
    }
}
