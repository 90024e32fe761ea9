//! Injecting and clearing faults in a [`World`].

use std::hash::Hash;

use super::{Fault, Schedule};
use crate::clock::Clock;
use crate::node::{Node, NodeId};
use crate::world::{SimEvent, World};

impl<N: Node> World<N> {
    /// Returns the nodes on which a [custom fault](Fault::Custom) called `name` is active.
    pub fn active_custom(&self, name: &str) -> impl Iterator<Item = NodeId> {
        self.faults.iter().filter_map(move |fault| match fault {
            Fault::Custom(fault_name, node) if *fault_name == name => Some(*node),
            _ => None,
        })
    }

    /// Injects `fault`, which stays active until it is [cleared](Self::clear).
    ///
    /// A fault that is injected several times must be cleared as many times. A fault on a node that
    /// does not exist has no effect.
    pub fn inject(&mut self, fault: Fault) {
        fault.hash(&mut self.trace);
        if !fault.is_counted_on_trigger() {
            self.coverage.add(fault.name(), 1);
        }

        let now = self.now;
        match &fault {
            Fault::Crash(node) | Fault::Removal(node) => self.crash(*node),
            Fault::Wipe(node) => {
                self.crash(*node);
                if let Some(slot) = self.slots.get_mut(node.index()) {
                    slot.disk = None;
                }
            }
            Fault::Pause(node) => self.pause(*node),
            Fault::ConnectionReset(a, b) => self.reset(*a, *b),
            Fault::BitRot(node) => self.inject_bit_rot(*node),
            Fault::ClockJump(node, offset) => {
                self.set_clock(*node, |clock| clock.jump(now, *offset))
            }
            Fault::ClockDrift(node, drift_ppm) => {
                self.set_clock(*node, |clock| clock.set_drift(now, *drift_ppm))
            }
            _ => {}
        }

        if !fault.is_instantaneous() {
            self.faults.push(fault);
        }
    }

    /// Clears one injection of `fault`. Does nothing if the fault is not active or is a
    /// [`Removal`](Fault::Removal).
    pub fn clear(&mut self, fault: &Fault) {
        if matches!(fault, Fault::Removal(_)) {
            return;
        }
        let Some(position) = self.faults.iter().position(|active| active == fault) else {
            return;
        };

        self.faults.remove(position);
        fault.hash(&mut self.trace);

        match fault {
            Fault::Crash(node) | Fault::Wipe(node) => self.restart(*node),
            Fault::Pause(node) => self.resume(*node),
            Fault::ClockDrift(node, _) => {
                // The most recent of the node's other drifts takes over.
                let now = self.now;
                let remaining_drift = self.faults.iter().rev().find_map(|fault| match fault {
                    Fault::ClockDrift(target, drift) if target == node => Some(*drift),
                    _ => None,
                });
                self.set_clock(*node, |clock| {
                    clock.set_drift(now, remaining_drift.unwrap_or(0))
                });
            }
            _ => self.release_blocked(),
        }
    }

    /// [Clears](Self::clear) all active faults except node removals, which are permanent. Faults
    /// scheduled for later with [`apply_schedule`](Self::apply_schedule) are still injected.
    pub fn heal(&mut self) {
        for fault in self.faults.clone() {
            self.clear(&fault);
        }
    }

    /// Schedules the faults in `schedule`, with times relative to now.
    pub fn apply_schedule(&mut self, schedule: &Schedule) {
        for scheduled in schedule {
            let start = self.now + scheduled.at;
            let end = start.saturating_add(scheduled.duration);
            self.queue
                .schedule(start, SimEvent::InjectFault(scheduled.fault.clone()));
            self.queue
                .schedule(end, SimEvent::ClearFault(scheduled.fault.clone()));
        }
    }

    /// Removes one active instance of `fault`, a fault that fires only once, and counts it in the
    /// coverage. Returns whether it was active.
    pub(crate) fn take_one_shot(&mut self, fault: &Fault) -> bool {
        let Some(position) = self.faults.iter().position(|active| active == fault) else {
            return false;
        };

        self.faults.remove(position);
        self.coverage.add(fault.name(), 1);
        true
    }

    fn set_clock(&mut self, node: NodeId, set: impl FnOnce(&mut Clock)) {
        if let Some(slot) = self.slots.get_mut(node.index()) {
            set(slot.clock.get_or_insert_default());
            self.schedule_wake(node);
        }
    }
}
