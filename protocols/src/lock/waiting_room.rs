//! [`WaitingRoom`]: wakes this node's waiters when the replica shows that it is their turn.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use futures::future::{OptionFuture, select};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until};

use super::seen_leases::SeenLeases;
use super::table::{LockView, Locks};
use crate::replicated_log::ReplicatedLog;

/// The callers on this node that have a place in the queue of a lock. One task watches the replica
/// for all of them, for as long as there are any.
#[derive(Default)]
pub(super) struct WaitingRoom {
    pub(super) leases: SeenLeases,
    state: Mutex<State>,
    /// Notified when a waiter has come or gone.
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// By lock and ticket.
    waiters: BTreeMap<String, BTreeMap<u64, Sleeper>>,
    is_watched: bool,
}

/// A waiter, which wakes when this is dropped.
struct Sleeper {
    /// The epoch of the holder when it took its place. The local replica may be behind that.
    queued_in: u64,
    _wake: oneshot::Sender<()>,
}

/// Removes a waiter when it is dropped.
struct Visit<'a> {
    room: &'a WaitingRoom,
    name: &'a str,
    ticket: u64,
}

impl Drop for Visit<'_> {
    fn drop(&mut self) {
        let mut state = self.room.state.lock();
        if let Some(waiters) = state.waiters.get_mut(self.name)
            && waiters.remove(&self.ticket).is_some()
        {
            self.room.changed.notify_one();
        }
    }
}

impl WaitingRoom {
    /// Waits until `ticket`, which has found the holder of the epoch `queued_in`, should ask for
    /// the lock `name` again: it is reserved, its holder has expired, or the ticket has lost its
    /// place.
    pub(super) async fn wait(
        self: &Arc<Self>,
        log: &ReplicatedLog<Locks>,
        name: &str,
        ticket: u64,
        queued_in: u64,
    ) {
        let (_wake, woken) = oneshot::channel();
        let was_watched = {
            let mut state = self.state.lock();
            let waiters = state.waiters.entry(name.to_owned()).or_default();
            waiters.insert(ticket, Sleeper { queued_in, _wake });
            std::mem::replace(&mut state.is_watched, true)
        };

        let _visit = Visit {
            room: self,
            name,
            ticket,
        };
        if was_watched {
            self.changed.notify_one();
        } else {
            log.system().spawn_task(Arc::clone(self).watch(log.clone()));
        }

        let _ = woken.await;
    }

    async fn watch(self: Arc<Self>, log: ReplicatedLog<Locks>) {
        while let Some(firsts) = self.first_waiters() {
            let applied = log.applied();
            let views = log.read_local(|locks| {
                let view =
                    |(name, ticket): (String, u64)| (locks.view(&name, ticket), name, ticket);
                firsts.into_iter().map(view).collect::<Vec<_>>()
            });

            let Ok(views) = views.await else {
                // Their next proposal tells them what is wrong.
                self.state.lock().waiters.clear();
                continue;
            };

            let expiries = views
                .into_iter()
                .filter_map(|(view, name, ticket)| self.wake(&name, ticket, &view));
            let expired = OptionFuture::from(expiries.min().map(sleep_until));
            let expired = async {
                if expired.await.is_none() {
                    std::future::pending::<()>().await;
                }
            };
            select(
                select(applied, pin!(self.changed.notified())),
                pin!(expired),
            )
            .await;
        }
    }

    /// Returns each lock with its first waiter, or ends the watch if there is none.
    fn first_waiters(&self) -> Option<Vec<(String, u64)>> {
        let mut state = self.state.lock();
        state.waiters.retain(|_, waiters| !waiters.is_empty());
        state.is_watched = !state.waiters.is_empty();

        let first = |(name, waiters): (&String, &BTreeMap<u64, _>)| {
            Some((name.clone(), *waiters.keys().next()?))
        };
        let firsts = state.waiters.iter().filter_map(first);
        state.is_watched.then(|| firsts.collect())
    }

    /// Wakes the waiters of the lock `name` that `view` concerns. It was read for the ticket
    /// `first`. Returns when the lease of the holder expires, if that is still to come.
    fn wake(&self, name: &str, first: u64, view: &LockView) -> Option<Instant> {
        let mut state = self.state.lock();
        let waiters = state.waiters.get_mut(name)?;
        let is_news = |sleeper: &Sleeper| view.epoch > sleeper.queued_in;
        let count = waiters.len();

        let ticket = view.holder.map(|holder| holder.ticket);
        if !view.is_queued && waiters.get(&first).is_some_and(is_news) {
            // The waiters of a node lose their places together.
            waiters.retain(|_, sleeper| !is_news(sleeper));
        } else if let Some(ticket) = ticket.filter(|own| waiters.get(own).is_some_and(is_news)) {
            waiters.remove(&ticket);
        }

        if let Some(holder) = view.holder {
            self.leases.observe(name, holder);
        }

        let mut expires_at = self.leases.expires_at(name);
        if expires_at.take_if(|time| *time <= Instant::now()).is_some() {
            // One is enough to end the lease. The next is woken if that one fails.
            waiters.pop_first();
        }

        if waiters.len() < count && waiters.is_empty() {
            self.changed.notify_one();
        }
        expires_at
    }
}
