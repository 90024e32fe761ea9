//! [`ModelHarness`]: checks every result of the state machine against a reference model.

use std::time::Duration;

use super::super::config::{BulkheadConfig, QueueOrder};
use super::super::state_machine::{AcquireOutcome, BulkheadCore, PollOutcome, RawPermit};
use super::super::wait_queue::{Slot, Ticket};

/// One step of a test run. A step that does not apply in the current state is a no-op.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Acquire(usize, u8),
    Release(usize),
    Poll(usize),
    Cancel(usize),
    Resize(usize),
    Tick(u64),
}

/// The ticket or permit that a caller holds.
#[derive(Debug, Clone)]
enum Claim {
    None,
    Ticket(Ticket),
    Permit(RawPermit),
}

/// The state of a caller in the reference model.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum CallerState {
    Idle,
    Queued,
    Granted,
    Displaced,
    Running,
}

/// The state machine, its callers, and a reference model that uses linear searches.
#[derive(Debug, Clone)]
pub(super) struct ModelHarness {
    pub(super) core: BulkheadCore,
    claims: Vec<Claim>,
    config: BulkheadConfig,
    now: u64,
    states: Vec<CallerState>,
    /// The caller, priority and deadline of each waiter, in arrival order.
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

    /// Applies `step` to the state machine and the model and compares them. Returns whether the
    /// step had an effect.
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
                panic!("caller {caller} should acquire the free permit, got {outcome:?}");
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
                "`can_enqueue` must be false when the queue is full"
            );
            assert!(
                matches!(outcome, AcquireOutcome::Rejected),
                "expected a rejection, got {outcome:?}"
            );

            return true;
        }

        assert!(
            can_enqueue,
            "`can_enqueue` must be true when the caller can be queued"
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
            deadline,
            displaced,
        } = outcome
        else {
            panic!("caller {caller} should be queued, got {outcome:?}");
        };

        // Check before storing the new ticket, because it may reuse the displaced waiter's slot.
        assert_eq!(displaced.map(|slot| self.holder(slot)), victim);
        if let Some(victim) = victim {
            self.states[victim] = CallerState::Displaced;
        }

        let deadline_ms = self.now + self.config.max_wait.unwrap().as_millis() as u64;
        assert_eq!(deadline, millis(deadline_ms));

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
            panic!("running caller {caller} should hold a permit");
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
                        assert!(self.now < deadline_ms, "waiter must time out at deadline");
                        self.claims[caller] = Claim::Ticket(ticket);
                        return false;
                    }
                    PollOutcome::TimedOut => {
                        assert!(self.now >= deadline_ms, "waiter must not time out early");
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

    /// Grants a permit in the model to the oldest (FIFO) or newest (LIFO) waiter of the highest
    /// priority.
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

    /// Returns the caller whose ticket refers to `slot`, ignoring displaced callers.
    fn holder(&self, slot: Slot) -> usize {
        let holds = |caller: &usize| {
            matches!(&self.claims[*caller], Claim::Ticket(ticket) if ticket.slot() == slot)
                && self.states[*caller] != CallerState::Displaced
        };
        let mut holders = (0..self.claims.len()).filter(holds);
        let holder = holders.next().expect("a woken slot belongs to a caller");
        assert_eq!(holders.next(), None, "{slot:?} must have only one holder");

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
            "no permit may be free while callers are queued"
        );

        let owned = self.queue.len() + self.count(CallerState::Granted);
        assert_eq!(core.waiters.slots_in_use(), owned, "slots must not leak");
    }

    /// Cancels every waiter, releases every permit and checks that the state machine is empty.
    pub(super) fn drain(&mut self) {
        for caller in 0..self.claims.len() {
            self.step(Step::Cancel(caller));
            self.step(Step::Release(caller));
        }

        let core = &self.core;
        let remaining = (core.in_use(), core.granted(), core.queued());
        assert_eq!(remaining, (0, 0, 0), "no permits or waiters may remain");
    }

    /// Returns a key that identifies the state for deduplication. It omits values that only
    /// increase, such as the absolute time.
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

        let BulkheadConfig { max_concurrent, .. } = self.config;
        let free_list = self.core.waiters.free_list();
        format!(
            "{max_concurrent} {:?} {queue:?} {slots:?} {free_list:?}",
            self.states
        )
    }
}
