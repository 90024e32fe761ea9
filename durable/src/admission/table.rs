//! [`AdmissionTable`]: the unanswered calls from one node to the entities of one type.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use greenroom_protocols::membership::MemberId;
use smallvec::SmallVec;
use smol_str::SmolStr;

use super::forecast::Forecast;
use super::mailbox::{Mailbox, SlowKeys};
use super::window::{Round, Window};

/// The part of the memory for calls that is closed to a busy type, and the further part that is
/// closed to a key which has calls already. That leaves room for the quiet ones.
const MEMORY_RESERVE: f64 = 0.125;

/// The number of keys with unanswered calls from which a type is busy, even if none of them waits.
const BUSY_KEY_COUNT: usize = 16;

/// A waiting call is refused if its wait and its latency are predicted to exceed its remaining time
/// by this factor. The first prediction of both is rough.
const HOPELESS_FACTOR: f64 = 1.25;

/// How many times the mean latency a call should have left when it is sent.
const LATENCY_MARGIN: f64 = 1.25;

/// The number of calls over which their latency is averaged.
const LATENCY_SAMPLES: u32 = 16;

/// What the calls with one window and one queue have in common. Each can be slow by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LaneId {
    pub(crate) owner: Option<MemberId>,
    /// The partition of the store.
    pub(crate) partition: usize,
    /// So that reads from memory do not wait for writes.
    pub(crate) handler: &'static str,
    /// So that patient callers do not build a queue which is too long for the others.
    pub(crate) timeout_class: u32,
}

impl LaneId {
    /// Returns 0 for a `timeout` below 8 s, and one more for each factor of four.
    pub(crate) fn timeout_class(timeout: Duration) -> u32 {
        (timeout.as_secs() / 2).max(1).ilog(4)
    }
}

/// One attempt of a call.
pub(crate) struct Arrival<'a> {
    pub(crate) lane: LaneId,
    pub(crate) key: &'a SmolStr,
    /// The time until its caller gives up.
    pub(crate) remaining: Duration,
    /// The fraction of the memory for calls that is in use, or 0 if this call has its part already.
    pub(crate) memory_use: f64,
}

pub(crate) enum Decision {
    Send(Slot),
    /// Its waiter is later among the [`Wakeups`], unless the ticket is cancelled first.
    Wait(Ticket),
    Refuse(Overload),
}

/// Why a call is refused. A duration is the wait that it would have had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overload {
    Owner(Duration),
    Key(Duration),
    Memory,
}

/// A call that has been sent. Pass it to [`AdmissionTable::release`].
#[derive(Debug)]
pub(crate) struct Slot {
    lane: usize,
    round: Round,
    sent_at: Duration,
}

/// How a call has ended that was sent.
#[derive(Debug, Clone, Copy)]
pub(crate) enum End {
    /// Its entity has handled it by this uptime.
    Answered(Duration),
    /// It has got an error.
    Failed,
    /// Its caller has left at this uptime. The owner may still have it, so it keeps its place until
    /// a probe ends.
    Abandoned(Duration),
}

/// A call that waits. Pass it to [`AdmissionTable::redeem`] or [`AdmissionTable::cancel`].
#[derive(Debug)]
pub(crate) struct Ticket {
    lane: usize,
    number: u64,
    /// The uptime at which the caller gives up.
    deadline: Duration,
}

/// What must happen after a transition.
pub(crate) struct Wakeups<W> {
    /// The waiters that must redeem their tickets.
    pub(crate) waiters: SmallVec<W, 2>,
    /// The lane that needs probes, until [`AdmissionTable::begin_probe`] returns `None`.
    pub(crate) prober: Option<usize>,
}

impl<W> Default for Wakeups<W> {
    fn default() -> Self {
        Self {
            waiters: SmallVec::new(),
            prober: None,
        }
    }
}

/// Each `now` is an uptime. A `W` wakes a caller.
pub(crate) struct AdmissionTable<W> {
    lanes: Vec<Lane>,
    /// Has an entry while a key has unanswered calls.
    keys: HashMap<SmolStr, KeyCalls<W>>,
    slow_keys: SlowKeys,
    /// The tickets that have left their queues without a place, with the predicted waits.
    shed: BTreeMap<u64, Duration>,
    /// Numbers the tickets and the turns.
    next_number: u64,
    wakeups: Wakeups<W>,
}

struct Lane {
    id: LaneId,
    window: Window,
    /// The keys that have waiting calls, in the order in which each may send one.
    turns: BTreeMap<u64, SmolStr>,
    waiting: usize,
    /// The number of its slots and tickets. A lane without any can get another ID.
    open: usize,
    forecast: Forecast,
    /// The mean time from the sending of a call to its reply.
    latency: Duration,
    /// Whether its queue stands although its window has stopped doubling. Only then does it refuse.
    is_overloaded: bool,
    is_probed: bool,
}

struct KeyCalls<W> {
    /// The number of its slots and tickets.
    open: usize,
    /// All are in one lane, so that they keep their order.
    waiting: VecDeque<Waiter<W>>,
    /// That lane, and the key's number in its turns.
    turn: Option<(usize, u64)>,
    mailbox: Mailbox,
}

impl<W> KeyCalls<W> {
    /// Returns the number of calls that have left the queue.
    fn sent(&self) -> usize {
        self.open - self.waiting.len()
    }
}

struct Waiter<W> {
    number: u64,
    deadline: Duration,
    wake: W,
}

impl Lane {
    fn new(id: LaneId, now: Duration) -> Self {
        Self {
            id,
            window: Window::new(),
            turns: BTreeMap::new(),
            waiting: 0,
            open: 0,
            forecast: Forecast::new(now),
            latency: Duration::ZERO,
            is_overloaded: false,
            is_probed: false,
        }
    }

    fn forget_rate(&mut self, now: Duration) {
        self.forecast = Forecast::new(now);
        self.is_overloaded = false;
    }

    /// Returns the time that a call should have left if it is sent now. The lane must be
    /// overloaded.
    fn needed_time(&self) -> Duration {
        // The mean lags behind a window that has shrunk.
        let sent = self.open - self.waiting;
        let latency = self.latency.min(self.forecast.time_for(sent));
        latency.mul_f64(LATENCY_MARGIN)
    }

    /// Returns how long a call may wait that has `remaining` time, and needs some once it is sent.
    fn patience(&self, remaining: Duration) -> Duration {
        remaining.saturating_sub(self.latency.mul_f64(LATENCY_MARGIN))
    }

    /// Returns about as which number a new call is served whose key has `own` waiting ones.
    fn position(&self, own: usize) -> usize {
        let other_keys = self.turns.len() - own.min(1);
        let other_calls = (self.waiting - own).min(other_keys.saturating_mul(own + 1));
        own + 1 + other_calls
    }
}

impl<W> Default for AdmissionTable<W> {
    fn default() -> Self {
        Self {
            lanes: Vec::new(),
            keys: HashMap::new(),
            slow_keys: SlowKeys::default(),
            shed: BTreeMap::new(),
            next_number: 0,
            wakeups: Wakeups::default(),
        }
    }
}

// The calls.
impl<W> AdmissionTable<W> {
    /// Decides on an attempt. `waiter` is called if it must wait.
    pub(crate) fn arrive(
        &mut self,
        now: Duration,
        arrival: Arrival<'_>,
        waiter: impl FnOnce() -> W,
    ) -> Decision {
        let Arrival { key, remaining, .. } = arrival;
        let has_many_keys = self.keys.len() >= BUSY_KEY_COUNT;
        let calls = self.keys.get_mut(key);
        let index = match calls.as_ref().and_then(|calls| calls.turn) {
            Some((index, _)) => index,
            None => find_lane(&mut self.lanes, arrival.lane, now),
        };

        let lane = &mut self.lanes[index];
        if !lane.is_probed {
            lane.window.decay(now);
        }
        let must_wait = lane.waiting > 0 || !lane.window.has_room();

        let reserves = u8::from(must_wait || has_many_keys) + u8::from(calls.is_some());
        if arrival.memory_use >= 1.0 - MEMORY_RESERVE * f64::from(reserves) {
            return Decision::Refuse(Overload::Memory);
        }

        let own = calls.as_ref().map_or(0, |calls| calls.waiting.len());
        let patience = lane.patience(remaining);
        if lane.waiting > 0
            && lane.is_overloaded
            && let Err(wait) = lane.forecast.admit(now, lane.position(own), patience)
        {
            return Decision::Refuse(Overload::Owner(wait));
        }

        if let Some(calls) = calls {
            let position = calls.sent() + 1;
            let admitted = calls.mailbox.admit(now, position, remaining);
            let slow_keys = &mut self.slow_keys;
            let admitted = admitted.and_then(|()| slow_keys.admit(now, key, position, remaining));
            if let Err(wait) = admitted {
                return Decision::Refuse(Overload::Key(wait));
            }
            calls.open += 1;
        } else {
            let calls = KeyCalls {
                open: 1,
                waiting: VecDeque::new(),
                turn: None,
                mailbox: Mailbox::default(),
            };
            self.keys.insert(key.clone(), calls);
        }

        lane.open += 1;
        if must_wait {
            let deadline = now.saturating_add(remaining);
            Decision::Wait(self.enqueue(now, index, key, deadline, waiter()))
        } else {
            let round = lane.window.send();
            Decision::Send(Slot {
                lane: index,
                round,
                sent_at: now,
            })
        }
    }

    /// Ends the wait of a call that was woken at `woken_at`.
    pub(crate) fn redeem(
        &mut self,
        now: Duration,
        key: &str,
        ticket: Ticket,
        woken_at: Duration,
    ) -> Result<Slot, Overload> {
        let lane = &mut self.lanes[ticket.lane];
        lane.window.on_scheduled(now.saturating_sub(woken_at));

        // A call that is sent too late costs as much as any other, and has an unknown outcome.
        let remaining = ticket.deadline.saturating_sub(now);
        let is_late = lane.is_overloaded && remaining <= lane.needed_time();
        let shed = self.shed.get(&ticket.number).copied();
        if let Some(wait) = shed.or_else(|| is_late.then_some(lane.latency)) {
            self.cancel(key, ticket);
            return Err(Overload::Owner(wait));
        }

        lane.window.cancel_reservation();
        let round = lane.window.send();

        Ok(Slot {
            lane: ticket.lane,
            round,
            sent_at: now,
        })
    }

    /// Forgets a call that waits, or has been woken.
    #[expect(clippy::needless_pass_by_value, reason = "a ticket is used once")]
    pub(crate) fn cancel(&mut self, key: &str, ticket: Ticket) {
        let was_shed = self.shed.remove(&ticket.number).is_some();
        if !was_shed && self.dequeue(key, ticket.number).is_none() {
            self.lanes[ticket.lane].window.cancel_reservation();
        }
        self.close(key, ticket.lane);
    }

    /// Forgets a call that was sent.
    #[expect(clippy::needless_pass_by_value, reason = "a slot is used once")]
    pub(crate) fn release(&mut self, key: &str, slot: Slot, end: End) {
        let lane = &mut self.lanes[slot.lane];
        let calls = self.keys.get_mut(key).expect("an open call has its key");
        let others = calls.sent() - 1;

        match end {
            End::Answered(now) => {
                let latency = now.saturating_sub(slot.sent_at);
                lane.latency = (lane.latency * (LATENCY_SAMPLES - 1) + latency) / LATENCY_SAMPLES;
                lane.window.release(slot.round);

                calls.mailbox.on_answered(now, latency, others);
                if let Some(service_time) = calls.mailbox.service_time() {
                    self.slow_keys.on_answered(key, service_time);
                }
                self.on_served(now, slot.lane);
            }
            End::Failed => lane.window.release(slot.round),
            End::Abandoned(now) => {
                if let Some(service_time) = calls.mailbox.service_time().filter(|_| others > 0) {
                    self.slow_keys.add(now, key, service_time);
                }
            }
        }

        self.close(key, slot.lane);
    }

    /// Counts a call as ended, and passes its place on.
    fn close(&mut self, key: &str, lane: usize) {
        self.lanes[lane].open -= 1;
        self.fill_window(lane);

        let calls = self.keys.get_mut(key).expect("an open call has its key");
        calls.open -= 1;
        if calls.open == 0 {
            self.keys.remove(key);
        }
    }

    pub(crate) fn take_wakeups(&mut self) -> Wakeups<W> {
        std::mem::take(&mut self.wakeups)
    }

    pub(crate) fn waiting(&self) -> usize {
        self.lanes.iter().map(|lane| lane.waiting).sum()
    }

    /// Returns whether a call to `handler` is open or queued, or has a place reserved.
    pub(crate) fn holds_calls_to(&self, handler: &str) -> bool {
        let mut lanes = self.lanes.iter().filter(|lane| lane.id.handler == handler);
        lanes.any(|lane| lane.open + lane.waiting + lane.window.reserved() > 0)
    }
}

// The queues.
impl<W> AdmissionTable<W> {
    fn enqueue(
        &mut self,
        now: Duration,
        index: usize,
        key: &SmolStr,
        deadline: Duration,
        wake: W,
    ) -> Ticket {
        let number = self.next_number;
        self.next_number += 1;

        let lane = &mut self.lanes[index];
        if lane.waiting == 0 {
            lane.forget_rate(now);
        }
        lane.waiting += 1;
        if !lane.is_probed {
            lane.is_probed = true;
            self.wakeups.prober = Some(index);
        }

        let calls = self.keys.get_mut(key).expect("an open call has its key");
        if calls.turn.is_none() {
            calls.turn = Some((index, number));
            lane.turns.insert(number, key.clone());
            calls.waiting.reserve_exact(1);
        }
        calls.waiting.push_back(Waiter {
            number,
            deadline,
            wake,
        });

        Ticket {
            lane: index,
            number,
            deadline,
        }
    }

    /// Removes the waiter `number` from the queue, if it is still there.
    fn dequeue(&mut self, key: &str, number: u64) -> Option<W> {
        let calls = self.keys.get_mut(key)?;
        let (index, turn) = calls.turn?;
        let waiting = &mut calls.waiting;
        let position = waiting.binary_search_by_key(&number, |waiter| waiter.number);
        let waiter = waiting.remove(position.ok()?)?;

        let lane = &mut self.lanes[index];
        lane.waiting -= 1;
        if waiting.is_empty() {
            lane.turns.remove(&turn);
            calls.turn = None;
        }
        Some(waiter.wake)
    }

    /// Reserves the free places of a lane for the first calls of the keys whose turn it is.
    fn fill_window(&mut self, index: usize) {
        let lane = &mut self.lanes[index];
        while lane.window.has_room()
            && let Some((_, key)) = lane.turns.pop_first()
        {
            let calls = self.keys.get_mut(&key).expect("an open call has its key");
            let waiter = calls.waiting.pop_front();
            let waiter = waiter.expect("a key with a turn has a waiting call");
            self.wakeups.waiters.push(waiter.wake);
            lane.waiting -= 1;
            lane.window.reserve();

            calls.turn = None;
            if !calls.waiting.is_empty() {
                calls.turn = Some((index, self.next_number));
                lane.turns.insert(self.next_number, key);
                self.next_number += 1;
            }
        }
    }

    /// Counts an answer toward the rate of a lane. The rate of sending would follow the window.
    fn on_served(&mut self, now: Duration, index: usize) {
        let lane = &mut self.lanes[index];
        if lane.waiting == 0 {
            return;
        }

        lane.forecast.on_served(now, lane.waiting);
        let was_overloaded = lane.is_overloaded;
        lane.is_overloaded = lane.forecast.is_standing() && lane.window.is_steady();

        if lane.is_overloaded && !was_overloaded {
            self.shed_hopeless(now, index);
        }
    }

    /// Refuses the calls that have joined a queue before its rate was known, and cannot be served
    /// in time. Their callers learn that early, and new calls need not count them.
    fn shed_hopeless(&mut self, now: Duration, index: usize) {
        let lane = &self.lanes[index];
        let queues = lane.turns.values();
        let queues = queues.map(|key| (key, self.keys[key].waiting.iter()));
        let mut queues: VecDeque<_> = queues.collect();

        // Visits the calls in the order in which they would be served.
        let mut hopeless = Vec::new();
        let mut position = 1;
        while let Some((key, mut waiters)) = queues.pop_front() {
            let Some(waiter) = waiters.next() else {
                continue;
            };

            let wait = lane.forecast.time_for(position);
            let remaining = waiter.deadline.saturating_sub(now);
            if (wait + lane.needed_time()).div_f64(HOPELESS_FACTOR) > remaining {
                hopeless.push((key.clone(), waiter.number, wait));
            } else {
                position += 1;
            }
            queues.push_back((key, waiters));
        }

        for (key, number, wait) in hopeless {
            let waiter = self.dequeue(&key, number);
            self.wakeups.waiters.extend(waiter);
            self.shed.insert(number, wait);
        }
    }
}

// The probes.
impl<W> AdmissionTable<W> {
    /// Returns the key whose shard the next probe of a lane must go to, or `None` if no call waits.
    pub(crate) fn begin_probe(&mut self, index: usize) -> Option<SmolStr> {
        let lane = &mut self.lanes[index];
        let Some((_, key)) = lane.turns.first_key_value() else {
            lane.is_probed = false;
            self.keys.shrink_to(2 * self.keys.len());
            return None;
        };

        lane.window.begin_probe();
        Some(key.clone())
    }

    pub(crate) fn on_probe_answered(&mut self, now: Duration, index: usize, latency: Duration) {
        self.lanes[index].window.on_probe_answered(now, latency);
        self.fill_window(index);
    }

    /// An outage is no overload, so the calls wait for its end.
    pub(crate) fn on_probe_failed(&mut self, now: Duration, index: usize) {
        let lane = &mut self.lanes[index];
        lane.window.on_probe_failed();
        lane.forget_rate(now);
        self.fill_window(index);
    }

    /// Returns whether the queue of `ticket` is being served, only too slowly.
    pub(crate) fn is_overloaded(&self, ticket: &Ticket) -> bool {
        self.lanes[ticket.lane].is_overloaded
    }

    /// Returns whether the table holds nothing of any call.
    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        let is_empty = |lane: &Lane| lane.open + lane.waiting == 0;
        self.keys.is_empty() && self.shed.is_empty() && self.lanes.iter().all(is_empty)
    }
}

/// Returns the index of the lane `id`. A new one replaces a lane that has long been unused.
fn find_lane(lanes: &mut Vec<Lane>, id: LaneId, now: Duration) -> usize {
    if let Some(index) = lanes.iter().position(|lane| lane.id == id) {
        return index;
    }

    let is_unused = |lane: &Lane| lane.open == 0 && !lane.is_probed && lane.window.is_stale(now);
    if let Some(index) = lanes.iter().position(is_unused) {
        lanes[index] = Lane::new(id, now);
        return index;
    }

    lanes.push(Lane::new(id, now));
    lanes.len() - 1
}
