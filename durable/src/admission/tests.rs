//! Drives an [`AdmissionTable`] with random events. The tests in `durable/tests` measure its
//! decisions.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom_machine::SeededRng;
use greenroom_sim::{Coverage, for_seeds};
use greenroom_support::effort;
use smol_str::SmolStr;

use super::*;

/// Callers that may leave at any time. A waiter is the number of its call.
#[derive(Default)]
struct Callers {
    table: AdmissionTable<u64>,
    now: Duration,
    calls: BTreeMap<u64, (SmolStr, Stage)>,
    /// The lanes that need probes, and whether one is on its way.
    probers: BTreeMap<usize, bool>,
    coverage: Coverage,
}

enum Stage {
    Waiting(Ticket),
    Woken(Ticket),
    Sent(Slot),
}

impl Callers {
    fn arrive(&mut self, number: u64, rng: &mut SeededRng) {
        let key = SmolStr::from(rng.random_below(40).pow(2).div_ceil(100).to_string());
        let arrival = Arrival {
            lane: LaneId {
                owner: None,
                partition: rng.random_below(2) as usize,
                handler: "",
                timeout_class: 0,
            },
            key: &key,
            remaining: Duration::from_millis(rng.random_below(20_000)),
            memory_use: rng.random_below(80) as f64 / 100.0,
        };

        let stage = match self.table.arrive(self.now, arrival, || number) {
            Decision::Send(slot) => {
                let is_waiting = |(other, stage): &(_, Stage)| {
                    *other == key && matches!(stage, Stage::Waiting(_))
                };
                assert!(!self.calls.values().any(is_waiting), "a call has overtaken");
                Stage::Sent(slot)
            }
            Decision::Wait(ticket) => Stage::Waiting(ticket),
            Decision::Refuse(Overload::Owner(_)) => return self.coverage.add("owner", 1),
            Decision::Refuse(Overload::Key(_)) => return self.coverage.add("key", 1),
            Decision::Refuse(Overload::Memory) => return self.coverage.add("memory", 1),
        };
        self.calls.insert(number, (key, stage));
    }

    /// Takes the next step of the call `number`, or cancels it.
    fn advance(&mut self, number: u64, is_cancelled: bool) {
        let (key, stage) = self.calls.remove(&number).expect("the call is open");
        let next = match stage {
            Stage::Waiting(ticket) | Stage::Woken(ticket) if is_cancelled => {
                return self.table.cancel(&key, ticket);
            }
            Stage::Waiting(ticket) => Stage::Waiting(ticket),
            Stage::Woken(ticket) => match self.table.redeem(self.now, &key, ticket, self.now) {
                Ok(slot) => Stage::Sent(slot),
                Err(_) => return self.coverage.add("late", 1),
            },
            Stage::Sent(slot) => {
                let end = match is_cancelled {
                    true => End::Abandoned(self.now),
                    false => End::Answered(self.now),
                };
                return self.table.release(&key, slot, end);
            }
        };
        self.calls.insert(number, (key, next));
    }

    fn probe(&mut self, rng: &mut SeededRng) {
        let table = &mut self.table;
        self.probers.retain(|&lane, is_sent| {
            *is_sent = !*is_sent;
            if *is_sent {
                return table.begin_probe(lane).is_some();
            }

            match rng.random_below(400) {
                0..10 => table.on_probe_failed(self.now, lane),
                millis => table.on_probe_answered(self.now, lane, Duration::from_millis(millis)),
            }
            true
        });
    }

    fn wake(&mut self) {
        let Wakeups { waiters, prober } = self.table.take_wakeups();
        for number in waiters {
            let Some((key, Stage::Waiting(ticket))) = self.calls.remove(&number) else {
                panic!("call {number} was woken, but did not wait");
            };
            self.calls.insert(number, (key, Stage::Woken(ticket)));
        }

        if let Some(lane) = prober {
            let previous = self.probers.insert(lane, false);
            assert_eq!(previous, None, "a lane has one prober");
        }
    }

    fn runnable(&self) -> Vec<u64> {
        let calls = self.calls.iter();
        let runnable = calls.filter(|(_, (_, stage))| !matches!(stage, Stage::Waiting(_)));
        runnable.map(|(number, _)| *number).collect()
    }
}

#[test]
fn each_waiting_call_is_woken_and_nothing_is_left_of_it() {
    let mut coverage = Coverage::default();
    for_seeds(effort::seeds(0..10), |seed| {
        let rng = &mut SeededRng::new(seed);
        let mut callers = Callers::default();

        for number in 0..3_000 {
            callers.now += Duration::from_millis(rng.random_below(20));
            let open: Vec<_> = callers.calls.keys().copied().collect();
            let runnable = callers.runnable();
            let any = rng.random_below(1 << 20) as usize;
            match rng.random_below(100) {
                0..2 => callers.probe(rng),
                2..7 if !open.is_empty() => callers.advance(open[any % open.len()], true),
                7..50 if !runnable.is_empty() => {
                    callers.advance(runnable[any % runnable.len()], false);
                }
                _ => callers.arrive(number, rng),
            }

            callers.wake();
            assert!(callers.table.waiting() == 0 || !callers.probers.is_empty());
        }

        for _ in 0..1_000 {
            for number in callers.runnable() {
                callers.advance(number, false);
                callers.wake();
            }
            callers.probe(rng);
            callers.wake();
        }
        assert!(callers.calls.is_empty() && callers.table.is_empty());
        assert!(callers.probers.is_empty());
        coverage += callers.coverage;
    });

    if effort::IS_FULL {
        coverage.require([("owner", 1), ("key", 1), ("memory", 1), ("late", 1)]);
    }
}
