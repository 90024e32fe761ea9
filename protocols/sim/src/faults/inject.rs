//! How faults begin and end in a [`World`].

use std::hash::Hash;

use super::{Fault, Schedule};
use crate::clock::Clock;
use crate::node::{Node, NodeId};
use crate::world::{SimEvent, World};

impl<N: Node> World<N> {
    /// The nodes for which an [own fault](Fault::Own) of this name lasts.
    pub fn active_custom(&self, name: &str) -> impl Iterator<Item = NodeId> {
        self.faults.iter().filter_map(move |fault| match fault {
            Fault::Custom(fault_name, node) if *fault_name == name => Some(*node),
            _ => None,
        })
    }

    /// Lets something go wrong from now on, until it is [lifted](Self::lift).
    ///
    /// The same fault can be injected several times, and then has to be lifted as often. Nodes that
    /// don't exist are no error: nothing happens to them.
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

    /// Ends a fault that was injected; if it was not, or is over, nothing happens, nor if it is a
    /// [`Removal`](Fault::Removal).
    pub fn clear(&mut self, fault: &Fault) {
        let position = self.faults.iter().position(|active| active == fault);
        let Some(position) = position.filter(|_| !matches!(fault, Fault::Removal(_))) else {
            return;
        };
        self.faults.remove(position);
        fault.hash(&mut self.trace);
        match fault {
            Fault::Crash(node) | Fault::Wipe(node) => self.restart(*node),
            Fault::Pause(node) => self.resume(*node),
            Fault::ClockDrift(node, _) => {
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

    /// [Lifts](Self::lift) all faults. What was planned by [`follow`](Self::follow) and has not
    /// begun begins all the same.
    pub fn heal(&mut self) {
        for fault in self.faults.clone() {
            self.clear(&fault);
        }
    }

    /// Lets the faults of this schedule happen, whose times are counted from now.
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

    /// Uses up a fault that strikes once.
    pub(crate) fn take_one_shot(&mut self, fault: &Fault) -> bool {
        let position = self.faults.iter().position(|active| active == fault);
        if let Some(position) = position {
            self.faults.remove(position);
            self.coverage.add(fault.name(), 1);
        }
        position.is_some()
    }

    fn set_clock(&mut self, node: NodeId, set: impl FnOnce(&mut Clock)) {
        if let Some(slot) = self.slots.get_mut(node.index()) {
            set(slot.clock.get_or_insert_default());
            self.schedule_wake(node);
        }
    }
}
