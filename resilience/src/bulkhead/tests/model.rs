//! [`ModelHarness`]: callers at a machine, and a naive model that says what each must be told.

use std::time::Duration;

use super::super::config::{BulkheadConfig, QueueOrder};
use super::super::state::{AcquireOutcome, BulkheadCore, PollOutcome, RawPermit};
use super::super::wait_queue::{Slot, Ticket};

/// What a caller may do. Each does nothing where it makes no sense.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Acquire(usize, u8),
    Release(usize),
    Poll(usize),
    Cancel(usize),
    Resize(usize),
    Tick(u64),
}

/// What a caller holds of the machine.
#[derive(Debug, Clone)]
enum Claim {
    None,
    Ticket(Ticket),
    Permit(RawPermit),
}

/// Where a caller stands by the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum CallerState {
    Idle,
    Queued,
    Granted,
    Displaced,
    Running,
}

/// The machine, those that use it, and the model: plain lists, searched from end to end.
#[derive(Debug, Clone)]
pub(super) struct ModelHarness {
    pub(super) core: BulkheadCore,
    claims: Vec<Claim>,
    config: BulkheadConfig,
    now: u64,
    states: Vec<CallerState>,
    /// Caller, priority and end of the wait of those that are queued, in the order of arrival.
    queue: Vec<(usize, u8, u64)>,
}

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

impl ModelHarness {
    pub(super) fn new(config: &BulkheadConfig, callers: usize) -> Self {
        Self {
            core: BulkheadCore::new(config),
            claims: vec![Claim::None; callers],
            config: config.clone(),
            now: 0,
            states: vec![CallerState::Idle; callers],
            queue: Vec::new(),
        }
    }

    /// Takes a step in both and compares. Says whether the step made sense.
    pub(super) fn step(&mut self, step: Step) -> bool {
        let applied = match step {
            Step::Acquire(caller, priority) => self.acquire(caller, priority),
            Step::Release(caller) => self.release(caller),
            Step::Poll(caller) => self.poll(caller),
            Step::Cancel(caller) => self.cancel(caller),
            Step::Resize(max_concurrent) => {
                let changed = max_concurrent != self.config.max_concurrent;
                let woken = self.core.resize(max_concurrent);
                self.config.max_concurrent = max_concurrent;
                let expected: Vec<usize> = std::iter::from_fn(|| self.grant()).collect();
                let woken: Vec<usize> = woken.into_iter().map(|slot| self.holder(slot)).collect();
                assert_eq!(woken, expected);
                changed
            }
            Step::Tick(ticks) => {
                self.now += ticks;
                !self.queue.is_empty()
            }
        };
        self.assert_matches_model();
        applied
    }

    fn acquire(&mut self, caller: usize, priority: u8) -> bool {
        if self.states[caller] != CallerState::Idle {
            return false;
        }
        let can_enqueue = self.core.can_enqueue(priority);
        let outcome = self.core.acquire_or_enqueue(priority, millis(self.now));
        if self.allocated() < self.config.max_concurrent {
            let AcquireOutcome::Acquired(permit) = outcome else {
                panic!("a place is free, and caller {caller} got {outcome:?}");
            };
            self.claims[caller] = Claim::Permit(permit);
            self.states[caller] = CallerState::Running;
            return true;
        }
        let lowest = self.queue.iter().map(|waiter| waiter.1).min();
        let full = self.queue.len() >= self.config.max_queued;
        if full && lowest.is_none_or(|lowest| lowest >= priority) {
            assert!(
                !can_enqueue,
                "the machine says there is room and there is none"
            );
            assert!(
                matches!(outcome, AcquireOutcome::Rejected),
                "let in: {outcome:?}"
            );
            return true;
        }
        assert!(
            can_enqueue,
            "the machine says there is no room and there is"
        );
        let victim = full.then(|| {
            let index = self
                .queue
                .iter()
                .rposition(|waiter| Some(waiter.1) == lowest);
            self.queue.remove(index.unwrap()).0
        });
        let AcquireOutcome::Queued {
            ticket,
            deadline: until,
            displaced,
        } = outcome
        else {
            panic!("there is room, and caller {caller} got {outcome:?}");
        };
        // Before the newcomer is known: it may have been given the very slot.
        assert_eq!(displaced.map(|slot| self.holder(slot)), victim);
        if let Some(victim) = victim {
            self.states[victim] = CallerState::Displaced;
        }
        let deadline_ms = self.now + self.config.max_wait.unwrap().as_millis() as u64;
        assert_eq!(until, millis(deadline_ms));
        self.queue.push((caller, priority, deadline_ms));
        self.claims[caller] = Claim::Ticket(ticket);
        self.states[caller] = CallerState::Queued;
        true
    }

    fn release(&mut self, caller: usize) -> bool {
        if self.states[caller] != CallerState::Running {
            return false;
        }
        let Claim::Permit(permit) = self.take_claim(caller) else {
            panic!("caller {caller} is inside without a permit");
        };
        let woken = self.core.release(permit);
        self.states[caller] = CallerState::Idle;
        let expected = self.grant();
        assert_eq!(woken.map(|slot| self.holder(slot)), expected);
        true
    }

    fn poll(&mut self, caller: usize) -> bool {
        let ticket = match self.take_claim(caller) {
            Claim::Ticket(ticket) => ticket,
            other => {
                self.claims[caller] = other;
                return false;
            }
        };
        let outcome = self.core.poll(ticket, millis(self.now));
        let index = self.queue.iter().position(|waiter| waiter.0 == caller);
        match (self.states[caller], outcome) {
            (CallerState::Granted, PollOutcome::Granted(permit)) => {
                self.claims[caller] = Claim::Permit(permit);
                self.states[caller] = CallerState::Running;
            }
            (CallerState::Displaced, PollOutcome::Displaced) => {
                self.states[caller] = CallerState::Idle
            }
            (CallerState::Queued, outcome) => {
                let deadline_ms = self.queue[index.unwrap()].2;
                match outcome {
                    PollOutcome::Pending(ticket) => {
                        assert!(self.now < deadline_ms, "it waits after its end");
                        self.claims[caller] = Claim::Ticket(ticket);
                        return false;
                    }
                    PollOutcome::TimedOut => {
                        assert!(self.now >= deadline_ms, "its time was not up");
                        self.queue.remove(index.unwrap());
                        self.states[caller] = CallerState::Idle;
                    }
                    outcome => panic!("caller {caller} is queued and got {outcome:?}"),
                }
            }
            (state, outcome) => panic!("caller {caller} is {state:?} and got {outcome:?}"),
        }
        true
    }

    fn cancel(&mut self, caller: usize) -> bool {
        let ticket = match self.take_claim(caller) {
            Claim::Ticket(ticket) => ticket,
            other => {
                self.claims[caller] = other;
                return false;
            }
        };
        let (_, woken) = self.core.cancel_wait(ticket);
        self.queue.retain(|waiter| waiter.0 != caller);
        let granted = self.states[caller] == CallerState::Granted;
        self.states[caller] = CallerState::Idle;
        let expected = if granted { self.grant() } else { None };
        assert_eq!(woken.map(|slot| self.holder(slot)), expected);
        true
    }

    fn take_claim(&mut self, caller: usize) -> Claim {
        std::mem::replace(&mut self.claims[caller], Claim::None)
    }

    /// The model's grant: the first or last to come of the highest class.
    fn grant(&mut self) -> Option<usize> {
        if self.allocated() >= self.config.max_concurrent {
            return None;
        }
        let highest = self.queue.iter().map(|waiter| waiter.1).max()?;
        let index = match self.config.order {
            QueueOrder::Fifo => self.queue.iter().position(|waiter| waiter.1 == highest),
            QueueOrder::Lifo => self.queue.iter().rposition(|waiter| waiter.1 == highest),
        };
        let (caller, ..) = self.queue.remove(index?);
        self.states[caller] = CallerState::Granted;
        Some(caller)
    }

    /// Whose slot it is, by tickets that were not displaced.
    fn holder(&self, slot: Slot) -> usize {
        let holds = |caller: &usize| {
            matches!(&self.claims[*caller], Claim::Ticket(ticket) if ticket.slot() == slot)
                && self.states[*caller] != CallerState::Displaced
        };
        let mut holders = (0..self.claims.len()).filter(holds);
        let holder = holders.next().expect("a slot that is woken has a holder");
        assert_eq!(holders.next(), None, "{slot:?} has two holders");
        holder
    }

    fn count(&self, state: CallerState) -> usize {
        self.states.iter().filter(|other| **other == state).count()
    }

    fn allocated(&self) -> usize {
        self.count(CallerState::Running) + self.count(CallerState::Granted)
    }

    fn assert_matches_model(&self) {
        let core = &self.core;
        assert_eq!(core.in_use(), self.count(CallerState::Running));
        assert_eq!(core.granted(), self.count(CallerState::Granted));
        assert_eq!(core.queued(), self.queue.len());
        assert_eq!(core.limit(), self.config.max_concurrent);
        assert!(
            self.queue.is_empty() || self.allocated() >= self.config.max_concurrent,
            "somebody waits while a place is free"
        );
        let owned = self.queue.len() + self.count(CallerState::Granted);
        assert_eq!(core.waiters.slots_in_use(), owned, "a slot was lost");
    }

    /// Everybody goes away; the machine must be as new.
    pub(super) fn drain(&mut self) {
        for caller in 0..self.claims.len() {
            self.step(Step::Cancel(caller));
            self.step(Step::Release(caller));
        }
        let core = &self.core;
        let remaining = (core.in_use(), core.granted(), core.queued());
        assert_eq!(remaining, (0, 0, 0), "something was left behind");
    }

    /// All that decides what can happen from here on, without numbers that only grow.
    pub(super) fn state_key(&self) -> String {
        let queue: Vec<_> = self
            .queue
            .iter()
            .map(|(caller, priority, deadline_ms)| {
                (caller, priority, deadline_ms.saturating_sub(self.now))
            })
            .collect();
        let slots: Vec<_> = self
            .claims
            .iter()
            .map(|claim| match claim {
                Claim::Ticket(ticket) => Some(ticket.slot().0),
                Claim::None | Claim::Permit(_) => None,
            })
            .collect();
        let BulkheadConfig {
            max_concurrent: places,
            ..
        } = self.config;
        let free_list = self.core.waiters.free_list();
        format!(
            "{places} {:?} {queue:?} {slots:?} {free_list:?}",
            self.states
        )
    }
}
