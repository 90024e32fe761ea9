//! [`ShareTable`]: what a node shares, and the sessions with its peers.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::time::{Instant, timeout_at};

use super::error::ShareError;
use crate::remote::association::AssociationConfig;
use crate::remote::connection::Channel;
use crate::remote::link::peer_state::PeerState;
use crate::sync::Mutex;
use crate::watch_channel;

/// The time from a peer's connection until it has left or is lost.
#[derive(Clone)]
pub(super) struct Session {
    pub(super) peer: String,
    /// Later sessions have higher numbers.
    pub(super) number: u64,
    /// Closes when the session ends.
    end: watch_channel::Receiver<()>,
}

impl Session {
    pub(super) async fn ended(&self) {
        let _ = self.end.clone().changed().await;
    }
}

/// Held by each exchange that a new share waits for, until it has started or failed.
pub(super) type Starting = Arc<watch_channel::Sender<()>>;

/// Completes once a share has started its exchanges with the peers that were connected.
#[derive(Clone)]
pub(super) struct Started {
    /// Closes with the last [`Starting`].
    done: watch_channel::Receiver<()>,
    /// A peer that is silent until then is no longer waited for.
    deadline: Instant,
}

impl Started {
    pub(super) async fn wait(mut self) {
        let _ = timeout_at(self.deadline, self.done.changed()).await;
    }
}

/// A share with its types erased.
pub(super) trait AnyShare: Send + Sync {
    /// Lets peers find the share.
    fn publish(self: Arc<Self>);

    /// Starts an exchange with the peer of `session`, unless there is one.
    fn connect(self: Arc<Self>, session: &Session, starting: Option<Starting>);
}

/// The shares of one node, and its current sessions.
#[derive(Default)]
pub(in crate::remote::node) struct ShareTable(Mutex<State>);

#[derive(Default)]
struct State {
    shares: BTreeMap<String, Entry>,
    /// The shares that last as long as the node. The others belong to their topics.
    kept: Vec<Arc<dyn AnyShare>>,
    sessions: BTreeMap<String, Session>,
    last_session: u64,
}

struct Entry {
    share: Weak<dyn AnyShare>,
    /// The address of what is shared.
    subject: usize,
    started: Started,
}

impl ShareTable {
    /// Returns the start of the share of `subject`, or `None` if `name` is free.
    pub(super) fn find(&self, name: &str, subject: usize) -> Result<Option<Started>, ShareError> {
        self.0.lock().find(name, subject)
    }

    /// Adds `share`, and connects it to all peers. If another thread was first, this returns the
    /// start of its share. Otherwise it calls `keep`, which must keep `share` alive.
    pub(super) fn insert(
        &self,
        name: &str,
        subject: usize,
        share: &Arc<dyn AnyShare>,
        deadline: Instant,
        keep: &dyn Fn(),
    ) -> Result<Started, ShareError> {
        let (starting, done) = watch_channel::channel(());
        let starting = Arc::new(starting);
        let started = Started { done, deadline };

        let sessions: Vec<_> = {
            let mut state = self.0.lock();
            if let Some(started) = state.find(name, subject)? {
                return Ok(started);
            }

            let entry = Entry {
                share: Arc::downgrade(share),
                subject,
                started: started.clone(),
            };
            state.shares.insert(name.to_owned(), entry);
            state.sessions.values().cloned().collect()
        };

        keep();

        // Before the lookups, so that of two nodes that start together, one finds the other.
        Arc::clone(share).publish();
        for session in &sessions {
            Arc::clone(share).connect(session, Some(Arc::clone(&starting)));
        }

        Ok(started)
    }

    pub(super) fn keep(&self, share: Arc<dyn AnyShare>) {
        self.0.lock().kept.push(share);
    }

    /// Frees the name of a share that was dropped, unless a new one has taken it. `unpublish` runs
    /// under the lock for that reason, and the caller drops its result.
    pub(super) fn remove<T>(&self, name: &str, unpublish: impl FnOnce() -> T) -> Option<T> {
        let mut state = self.0.lock();
        if state.shares.get(name)?.share.strong_count() > 0 {
            return None;
        }

        state.shares.remove(name);
        Some(unpublish())
    }

    pub(super) fn session(&self, peer: &str) -> Option<Session> {
        self.0.lock().sessions.get(peer).cloned()
    }

    fn start_session(&self, peer: &str) -> OpenSession {
        let (sender, end) = watch_channel::channel(());

        let mut state = self.0.lock();
        state.last_session += 1;
        let session = Session {
            peer: peer.to_owned(),
            number: state.last_session,
            end,
        };
        state.sessions.insert(peer.to_owned(), session.clone());

        let entries = state.shares.values();
        let shares: Vec<_> = entries.filter_map(|entry| entry.share.upgrade()).collect();
        drop(state);

        for share in shares {
            share.connect(&session, None);
        }

        OpenSession {
            number: session.number,
            _end: sender,
        }
    }

    fn end_session(&self, peer: &str, session: &OpenSession) {
        // The peer may have returned on a new link already.
        let sessions = &mut self.0.lock().sessions;
        let current = sessions.get(peer);
        if current.is_some_and(|current| current.number == session.number) {
            sessions.remove(peer);
        }
    }
}

impl State {
    fn find(&self, name: &str, subject: usize) -> Result<Option<Started>, ShareError> {
        match self.shares.get(name) {
            None => Ok(None),
            Some(entry) if entry.share.strong_count() == 0 => Ok(None),
            Some(entry) if entry.subject == subject => Ok(Some(entry.started.clone())),
            Some(_) => Err(ShareError::NameTaken(name.to_owned())),
        }
    }
}

/// Dropping this ends a session.
struct OpenSession {
    number: u64,
    _end: watch_channel::Sender<()>,
}

/// Starts and ends sessions as the state of one link changes.
pub(in crate::remote::node) struct SessionTracker {
    table: Weak<ShareTable>,
    peer: String,
    channel: Channel,
    session: Mutex<Option<OpenSession>>,
}

impl SessionTracker {
    pub(in crate::remote::node) fn new(table: &Arc<ShareTable>, link: &AssociationConfig) -> Self {
        Self {
            table: Arc::downgrade(table),
            peer: link.peer_name.to_string(),
            channel: link.channel,
            session: Mutex::default(),
        }
    }

    pub(in crate::remote::node) fn set_state(&self, state: &PeerState) {
        let table = self.table.upgrade();
        let Some(table) = table.filter(|_| self.channel == Channel::Main) else {
            return;
        };

        // Only the link's task calls this, so the lock need not be held meanwhile.
        let session = self.session.lock().take();
        let session = match session {
            None if *state == PeerState::Connected => Some(table.start_session(&self.peer)),
            Some(session) if state.is_terminal() => {
                table.end_session(&self.peer, &session);
                None
            }
            unchanged => unchanged,
        };
        *self.session.lock() = session;
    }
}
