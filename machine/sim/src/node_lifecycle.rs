//! The lifecycle of the nodes of a [`World`]: boot, crash, restart, pause and resume.

use crate::node::{Boot, Node, NodeId, Received};
use crate::world::{NodeSlot, NodeState, SimEvent, World};

impl<N: Node> World<N> {
    /// Adds a node and returns its ID. `boot` creates the node's state machine, now and on every
    /// restart.
    ///
    /// # Panics
    ///
    /// Panics if the world already has 2^32 nodes.
    pub fn add(&mut self, boot: impl FnMut(Boot<N::Record>) -> N + 'static) -> NodeId {
        let node = NodeId(u32::try_from(self.slots.len()).expect("fewer than 2^32 nodes"));
        let mut boot: Box<dyn FnMut(Boot<N::Record>) -> N> = Box::new(boot);
        let machine = boot(Boot {
            node,
            boot_count: 1,
            now: self.now,
            seed: self.rng.next_u64(),
            disk: Vec::new(),
        });

        self.slots.push(NodeSlot {
            machine,
            boot,
            state: NodeState::Up,
            boot_count: 1,
            wake_at: None,
            clock: None,
            disk: None,
        });

        self.drain_outputs(node);
        node
    }

    /// Returns whether `node` is running or [paused](crate::Fault::Pause).
    #[must_use]
    pub fn is_up(&self, node: NodeId) -> bool {
        let slot = self.slots.get(node.index());
        slot.is_some_and(|slot| slot.state != NodeState::Down)
    }

    pub(crate) fn is_current_boot(&self, node: NodeId, boot_count: u32) -> bool {
        self.is_up(node) && self.slots[node.index()].boot_count == boot_count
    }

    pub(crate) fn crash(&mut self, node: NodeId) {
        if !self.is_up(node) {
            return;
        }

        let slot = &mut self.slots[node.index()];
        slot.state = NodeState::Down;

        if let Some(disk) = &mut slot.disk {
            disk.crash(&mut self.rng);
        }

        self.paused_inputs.remove(&node);
        for peer in self.streams.peers(node) {
            self.close(node, peer);
        }
    }

    /// Restarts `node` if it is down and no active fault keeps it down.
    pub(crate) fn restart(&mut self, node: NodeId) {
        let exists = node.index() < self.slots.len();
        let is_kept_down = self.faults.iter().any(|fault| fault.keeps_down(node));
        if !exists || self.is_up(node) || is_kept_down {
            return;
        }

        self.coverage.add("restart", 1);

        let now = self.local_time(node);
        let slot = &mut self.slots[node.index()];
        slot.boot_count += 1;
        slot.state = NodeState::Up;
        slot.wake_at = None;

        slot.machine = (slot.boot)(Boot {
            node,
            boot_count: slot.boot_count,
            now,
            seed: self.rng.next_u64(),
            disk: slot.disk.as_ref().map_or_else(Vec::new, |disk| disk.read()),
        });

        self.drain_outputs(node);
    }

    pub(crate) fn pause(&mut self, node: NodeId) {
        if self.is_up(node) {
            self.slots[node.index()].state = NodeState::Paused;
        }
    }

    /// Resumes `node` unless another pause is still active. Queued inputs are delivered before
    /// overdue timers fire.
    pub(crate) fn resume(&mut self, node: NodeId) {
        let slot = self.slots.get_mut(node.index());
        let Some(slot) = slot.filter(|slot| slot.state == NodeState::Paused) else {
            return;
        };

        if self.faults.contains(&crate::Fault::Pause(node)) {
            return;
        }

        slot.state = NodeState::Up;
        let boot_count = slot.boot_count;
        for input in self.paused_inputs.remove(&node).into_iter().flatten() {
            self.queue.schedule(
                self.now,
                SimEvent::Input {
                    node,
                    boot_count,
                    input,
                },
            );
        }

        self.schedule_wake(node);
    }

    /// Schedules `received` for delivery to `node` after the events already queued for the current
    /// instant.
    pub(crate) fn schedule_received(&mut self, node: NodeId, received: Received<N::Message>) {
        if let Some(slot) = self.slots.get(node.index()) {
            let boot_count = slot.boot_count;
            let input = N::received(received);
            self.queue.schedule(
                self.now,
                SimEvent::Input {
                    node,
                    boot_count,
                    input,
                },
            );
        }
    }

    /// Delivers `input` to `node` now. Queues it if the node is paused, and drops it if the node is
    /// down.
    pub(crate) fn deliver(&mut self, node: NodeId, input: N::Input) {
        match self.slots.get(node.index()).map(|slot| slot.state) {
            Some(NodeState::Up) => self.step(node, input),
            Some(NodeState::Paused) => self.paused_inputs.entry(node).or_default().push(input),
            Some(NodeState::Down) | None => {}
        }
    }
}
