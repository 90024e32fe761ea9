//! Finds cycles of local actors that await each other's asks, and refuses one ask of each.
//!
//! # Design
//!
//! An ask joins the wait-for graph only if its reply is late, so most asks pay nothing. It then
//! searches the graph. Each ask is added before it searches, so the last one of a cycle finds it.
//!
//! An edge shows only that an actor has polled an ask once. The actor may since have stored the
//! ask, or moved it to a task. So a timer wakes the asks, and refuses one only if the actors of the
//! cycle have polled them all again. The delay also lets a short `select!` end the cycle itself.
//!
//! The refused ask is one whose message is still queued, so it is safe to retry. A system's timers
//! fire in turn, so a second check of the same cycle finds it broken.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::delivery_traits::WatcherId;
use super::error::AskError;
use super::wait::WaitTarget;
use crate::time::{TimerCallback, instant_after};

/// The time between the rounds of a check. It takes two rounds, and an ask joins the graph within
/// 20 ms, so a cycle ends after about 50 ms.
const ROUND: Duration = Duration::from_millis(15);

/// Starts a check if `wait`, which has just joined the graph, closes a cycle.
pub(super) fn check(wait: &Arc<WaitTarget>) {
    // The common case, which needs no allocation.
    if wait.blocker().wait_targets().is_empty() {
        return;
    }

    if Search::run(wait, &is_blocked).is_some() {
        Round::schedule(wait, BTreeMap::new());
    }
}

fn is_blocked(wait: &Arc<WaitTarget>) -> bool {
    let ask = wait.ask.as_ref();
    ask.is_some_and(|ask| ask.depends_on_running_hook())
}

/// The next round of the check of the cycles that pass through `start`.
struct Round {
    start: Weak<WaitTarget>,
    /// The asks that the previous round has woken, by address.
    woken: BTreeMap<usize, Woken>,
}

struct Woken {
    /// Keeps the address from being reused.
    _wait: Weak<WaitTarget>,
    polls_before: u32,
}

impl Round {
    fn schedule(start: &Arc<WaitTarget>, woken: BTreeMap<usize, Woken>) {
        let round = Self {
            start: Arc::downgrade(start),
            woken,
        };

        let driver = &start.actor.environment().timer_driver;
        driver.schedule(instant_after(ROUND), Arc::new(round));
    }

    /// Returns whether the waiting actor has polled the ask since the previous round.
    fn is_confirmed(&self, wait: &Arc<WaitTarget>) -> bool {
        let woken = self.woken.get(&Arc::as_ptr(wait).addr());
        woken.is_some_and(|woken| woken.polls_before != wait.polls())
    }
}

impl TimerCallback for Round {
    fn fire(self: Arc<Self>) {
        let Some(start) = self.start.upgrade() else {
            return;
        };

        // A handler that joins several asks can be part of several cycles.
        let is_deadlocked = |wait: &Arc<WaitTarget>| self.is_confirmed(wait) && is_blocked(wait);
        while let Some(search) = Search::run(&start, &is_deadlocked) {
            let is_broken = refuse_one(&search.cycle());
            if !is_broken {
                break;
            }
        }

        // An actor may return to an ask at any time, so the check lasts as long as the cycle.
        if let Some(search) = Search::run(&start, &is_blocked) {
            Self::schedule(&start, search.wake_callers());
        }
    }
}

/// Refuses the first ask of `cycle` that is still queued, and returns whether there is one.
fn refuse_one(cycle: &[&WaitTarget]) -> bool {
    // Each ask was sent by the target of the one before it.
    let mut callers: Vec<_> = cycle.iter().map(|wait| wait.blocker().path()).collect();
    callers.rotate_right(1);

    for ask in cycle.iter().filter_map(|wait| wait.ask.as_ref()) {
        let is_refused = ask.refuse(AskError::Cycle(Arc::new(callers.clone())));
        if is_refused {
            return true;
        }

        callers.rotate_left(1);
    }

    false
}

/// The result of a breadth-first search that has led back to the wait at which it started.
struct Search {
    /// The waits that were reached, beginning with the start.
    steps: Vec<Step>,
    /// The index of the step that leads back to the start.
    last: usize,
}

struct Step {
    wait: Arc<WaitTarget>,
    /// The index of the step that has led here, or `None` for the start.
    previous: Option<usize>,
}

impl Search {
    /// Follows the waits for which `counts` is true. Returns `None` if none leads back to `start`.
    fn run(start: &Arc<WaitTarget>, counts: &dyn Fn(&Arc<WaitTarget>) -> bool) -> Option<Self> {
        if !counts(start) {
            return None;
        }

        // Asks can cross systems, and ids are unique only within one.
        let target_of =
            |wait: &WaitTarget| WatcherId::new(wait.actor.environment(), wait.blocker().owner_id());

        let mut steps = vec![Step {
            wait: Arc::clone(start),
            previous: None,
        }];
        let mut visited = BTreeSet::new();
        let mut last = None;

        for index in 0.. {
            let Some(Step { wait, .. }) = steps.get(index) else {
                break;
            };

            let is_new = visited.insert(target_of(wait));
            if !is_new {
                continue;
            }

            for wait in wait.blocker().wait_targets() {
                if Arc::ptr_eq(&wait, start) {
                    last = Some(index);
                } else if !visited.contains(&target_of(&wait)) && counts(&wait) {
                    let previous = Some(index);
                    steps.push(Step { wait, previous });
                }
            }
        }

        Some(Self { steps, last: last? })
    }

    /// Returns the waits of the shortest cycle, beginning with the start.
    fn cycle(&self) -> Vec<&WaitTarget> {
        let indexes = std::iter::successors(Some(self.last), |&index| self.steps[index].previous);
        let mut cycle: Vec<_> = indexes.map(|index| &*self.steps[index].wait).collect();
        cycle.reverse();
        cycle
    }

    /// Wakes the callers of all asks that were reached, and returns those asks by address.
    fn wake_callers(&self) -> BTreeMap<usize, Woken> {
        let mut woken = BTreeMap::new();
        for Step { wait, .. } in &self.steps {
            let entry = Woken {
                _wait: Arc::downgrade(wait),
                polls_before: wait.polls(),
            };
            woken.insert(Arc::as_ptr(wait).addr(), entry);

            if let Some(ask) = &wait.ask {
                ask.wake_caller();
            }
        }

        woken
    }
}
