//! [`Handoff`]: finds a moment at which all actors of a moving shard can stop.
//!
//! # Design
//!
//! A store fences a whole shard, so the next owner cannot start any actor while one still runs
//! here. The shard is therefore paused: its messages are held, and the running handlers finish.
//! That does not end if a handler is slow, or asks an actor whose shard is paused too. So the
//! pause is short. After it, only the actors that were busy stay blocked, the others work on, and
//! the shard is paused again once the busy ones have stopped.
//!
//! This polls, because a notification at the end of each handler would slow down all actors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use greenroom_resilience::logging;
use tokio::time::{Instant, sleep};

use super::host::Host;
use super::router::Router;
use crate::keyed::unescape_key;
use crate::signal::StopReason;
use crate::tree::{ActorState, AnyCell, flag};

/// The longest first pause of a shard. Each further one can be twice as long as the previous one,
/// so that a shard in which slow handlers overlap still moves.
const FIRST_PAUSE: Duration = Duration::from_millis(50);

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The state of the attempt to release a shard.
#[derive(Default)]
pub(super) struct Handoff {
    listing: Listing,
    /// The actors of the shard that have not terminated.
    residents: BTreeMap<String, Resident>,
    /// The keys that were busy at the end of the last pause, and get no messages.
    blocked: BTreeSet<String>,
    /// The blocked keys that then took longer than a first pause to stop.
    slow: BTreeSet<String>,
    /// The end of the current pause.
    paused_until: Option<Instant>,
    pauses: u32,
}

/// The progress of the search for the actors that existed before the handoff began.
#[derive(Default, PartialEq, Eq)]
enum Listing {
    #[default]
    Due,
    Started,
    Done,
}

/// An actor of the moving shard.
struct Resident {
    cell: Arc<dyn AnyCell>,
    /// When the actor was first asked to stop.
    stopping_since: Option<Instant>,
    /// When it was last seen in a handler.
    active_at: Instant,
}

impl Resident {
    fn has_messages(&self) -> bool {
        let (len, _) = self.cell.len_and_capacity();
        len > 0
    }

    /// Returns whether the actor is handling a message, or is about to. A stash does not count.
    fn is_busy(&self) -> bool {
        self.cell.load() > 0 && (self.cell.header().stats.is_active() || self.has_messages())
    }

    /// Takes the next step to stop an actor that gets no messages.
    fn stop(&mut self, handoff_timeout: Duration, now: Instant) {
        let header = self.cell.header();
        let since = self.stopping_since.unwrap_or(now);

        let limit = if header.stats.is_active() || self.has_messages() {
            handoff_timeout
        } else {
            // Without a message to handle, it waits for its tasks or its stop hooks.
            let after_last_handler = header.stop_grace() + (self.active_at.max(since) - since);
            after_last_handler.max(handoff_timeout)
        };

        if header.stats.is_active() {
            self.active_at = now;
        }

        self.stop_within(limit, now);
    }

    /// Asks the actor to passivate, and stops it once it has. Kills it if that has not succeeded
    /// within `limit` of the first request.
    fn stop_within(&mut self, limit: Duration, now: Instant) {
        let cell = &self.cell;
        let header = self.cell.header();
        let since = *self.stopping_since.get_or_insert(now);
        let is_passivated = header.stats.state() == ActorState::Passivated;

        if now - since >= limit && !header.has_flag(flag::KILL) {
            logging::warn!(
                actor = %cell.path(), ?limit,
                "killing an actor that did not stop in time while its shard is moving"
            );
            Arc::clone(cell).kill();
        } else if is_passivated && !self.has_messages() {
            if !header.has_flag(flag::STOP) {
                header.set_flags(flag::STOP_TO_MOVE);
            }
            Arc::clone(cell).stop();
        } else if header.set_flags(flag::MOVE) == 0 {
            // A new instance does not inherit the request.
            cell.wake();
        }
    }
}

impl Handoff {
    /// Returns whether the actor `key` may get a message.
    pub(super) fn admits(&self, key: &str) -> bool {
        self.paused_until.is_none() && !self.blocked.contains(key)
    }

    pub(super) fn add(&mut self, key: &str, cell: Arc<dyn AnyCell>) {
        let is_known = self
            .residents
            .get(key)
            .is_some_and(|resident| resident.cell.id() == cell.id());
        if is_known {
            return;
        }

        let resident = Resident {
            cell,
            stopping_since: None,
            active_at: Instant::now(),
        };
        self.residents.insert(key.to_owned(), resident);
    }

    /// Waits for the blocked actors. Returns `true` once the shard should be paused.
    fn wait_for_blocked(&mut self, handoff_timeout: Duration, now: Instant) -> bool {
        let is_any_running = self
            .blocked
            .iter()
            .any(|key| self.residents.contains_key(key));
        if !is_any_running {
            return true;
        }

        let mut is_asking = false;
        for key in &self.blocked {
            let Some(resident) = self.residents.get_mut(key) else {
                continue;
            };

            resident.stop(handoff_timeout, now);
            is_asking |= !resident.cell.wait_targets().is_empty();

            let is_slow = resident
                .stopping_since
                .is_some_and(|since| now - since > FIRST_PAUSE);
            if is_slow {
                self.slow.insert(key.clone());
            }
        }

        // An actor that has stopped resumes, so that it does not wait for the others. A slow one
        // would spoil the next pause, and resumes only if one of them may be waiting for it.
        self.blocked.retain(|key| {
            self.residents.contains_key(key) || (self.slow.contains(key) && !is_asking)
        });
        self.slow.retain(|key| self.blocked.contains(key));

        false
    }

    /// Stops the actors of the paused shard, or ends the pause.
    fn stop_residents(&mut self, handoff_timeout: Duration, now: Instant) {
        // The idle actors keep their state unless this pause is likely to succeed.
        let is_quiet = !self.residents.values().any(Resident::is_busy);

        if self.paused_until.is_some_and(|until| until <= now) {
            self.blocked = self
                .residents
                .iter()
                .filter(|(_, resident)| resident.is_busy() || resident.stopping_since.is_some())
                .map(|(key, _)| key)
                .chain(&self.slow)
                .cloned()
                .collect();
            self.paused_until = None;
        } else if is_quiet {
            for resident in self.residents.values_mut() {
                resident.stop(handoff_timeout, now);
            }
        }
    }
}

impl Host {
    /// Advances the handoff. Returns `true` once the shard has no actors and can be released.
    fn advance_handoff(&mut self, router: &Router) -> bool {
        // States that are still on their way here must move on with the shard.
        let is_ready =
            |handoff: &mut Box<Handoff>| handoff.listing == Listing::Done && !self.awaits_states;
        let Some(mut handoff) = self.handoff.take_if(is_ready) else {
            return false;
        };

        let timeout = router.config.handoff_timeout;
        let now = Instant::now();
        handoff.residents.retain(|key, resident| {
            let reason = resident.cell.header().stop_reason();
            // Any other actor has reported its loss itself.
            if matches!(reason, Some(StopReason::Abandoned)) {
                router.lose_state(key);
            }
            reason.is_none()
        });

        let forced_limit = *router.forced_handoff_limit.lock();
        let should_pause = handoff.paused_until.is_none()
            && (forced_limit.is_some() || handoff.wait_for_blocked(timeout, now));
        if should_pause {
            let longest = FIRST_PAUSE.saturating_mul(1 << handoff.pauses.min(16));
            // Of two shards that wait for each other, one must resume first.
            let jitter = 0.5 + router.environment().jitter() / 2.0;
            handoff.paused_until = Some(now + longest.min(timeout).mul_f64(jitter));
            handoff.pauses += 1;

            for (key, resident) in &handoff.residents {
                self.recall(router, key, &resident.cell);
            }
        }

        let is_done = handoff.paused_until.is_some() && handoff.residents.is_empty();
        if let Some(limit) = forced_limit {
            // The pause does not end, because each further message could block another actor.
            for resident in handoff.residents.values_mut() {
                resident.stop_within(limit, now);
            }
        } else if handoff.paused_until.is_some() {
            handoff.stop_residents(timeout, now);
        }

        self.handoff = Some(handoff);
        is_done
    }
}

impl Router {
    pub(super) async fn run_handoffs(self: Arc<Self>) -> Option<Vec<(u32, u64)>> {
        while !self.is_closed() {
            let moving: Vec<u32> = self.moving.lock().iter().copied().collect();
            if moving.is_empty() {
                self.moving_changed.notified().await;
                continue;
            }

            self.list_residents(&moving);
            let released: Vec<_> = moving
                .into_iter()
                .filter_map(|shard| self.advance(shard))
                .collect();
            if !released.is_empty() {
                return Some(released);
            }

            sleep(POLL_INTERVAL).await;
        }

        None
    }

    /// Finds the actors of the handoffs that have just begun, in one pass for all of them.
    fn list_residents(&self, moving: &[u32]) {
        let with_handoff = |shard: u32, change: &mut dyn FnMut(&mut Handoff)| {
            let mut shard = self.shards[shard as usize].lock();
            if let Some(host) = &mut shard.host
                && let Some(handoff) = &mut host.handoff
            {
                change(handoff);
            }
        };

        let mut found = BTreeMap::<u32, Vec<_>>::new();
        for &shard in moving {
            with_handoff(shard, &mut |handoff| {
                if handoff.listing == Listing::Due {
                    handoff.listing = Listing::Started;
                    found.insert(shard, Vec::new());
                }
            });
        }

        if found.is_empty() {
            return;
        }

        for cell in self.cells() {
            let key = unescape_key(&cell.header().name).into_owned();
            if let Some(cells) = found.get_mut(&self.shard_of(&key)) {
                cells.push((key, cell));
            }
        }

        for (shard, mut cells) in found {
            with_handoff(shard, &mut |handoff| {
                if handoff.listing == Listing::Started {
                    // An actor that a message has added since is the newer one.
                    cells.retain(|(key, _)| !handoff.residents.contains_key(key));
                    for (key, cell) in cells.drain(..) {
                        handoff.add(&key, cell);
                    }

                    handoff.listing = Listing::Done;
                }
            });
        }
    }

    /// Advances the handoff of a shard. Returns the shard and its epoch if that has released it.
    fn advance(self: &Arc<Self>, number: u32) -> Option<(u32, u64)> {
        let mut shard = self.shards[number as usize].lock();
        let host = shard.host.as_mut().filter(|host| host.handoff.is_some());
        let Some(host) = host else {
            self.moving.lock().remove(&number);
            return None;
        };

        let is_empty = host.advance_handoff(self);
        let epoch = host.epoch;

        // This node's marker must not find the shard released, and queue up behind itself.
        let is_done = is_empty && shard.link.is_none();
        if is_done {
            shard.release();
        }

        shard.wake_pump(self);
        drop(shard);

        if is_done {
            self.release_states(number, epoch);
        }
        is_done.then_some((number, epoch))
    }
}
