//! A simulated cluster of Paxos nodes that propose distinct values.

use std::cell::Cell;
use std::rc::Rc;

use greenroom_sim::{Fault, Link, NodeId, World};

use super::peer::{Peer, PeerInput};
use super::*;

/// A simulated cluster and the value that it has chosen.
pub(super) struct Cluster {
    pub(super) world: World<Peer>,
    /// The number of proposals so far. The proposed values are `1..=proposed`.
    proposed: u64,
    chosen: Option<u64>,
}

impl Cluster {
    pub(super) fn new(seed: u64, nodes: u32, link: Link) -> Self {
        let mut world = World::new(seed, link);
        for _ in 0..nodes {
            let durable_seq = Rc::new(Cell::new(0));
            world.add(move |boot| Peer::open(&boot, &durable_seq, nodes));
        }

        Self {
            world,
            proposed: 0,
            chosen: None,
        }
    }

    /// Proposes a new, unique value on `node`.
    pub(super) fn propose(&mut self, node: NodeId) {
        self.proposed += 1;
        self.world.input(node, PeerInput::Propose(self.proposed));
    }

    /// Runs the simulation for `duration`, checking agreement and validity after every step.
    pub(super) fn run(&mut self, duration: Duration) {
        let chosen = &mut self.chosen;
        let proposed = self.proposed;
        self.world.run_with_check(duration, |world, node| {
            let paxos = world.node(node).paxos.as_ref();
            if let Some(value) = paxos.and_then(Paxos::chosen) {
                assert_eq!(chosen.get_or_insert(*value), value, "nodes must agree");
                assert!((1..=proposed).contains(value), "expected a proposed value");
            }
        });
    }

    /// Restarts the nodes on which a write has failed.
    pub(super) fn restart_failed(&mut self) {
        let failed = self.world.nodes().filter(|(_, peer)| peer.has_failed);
        let failed: Vec<_> = failed.map(|(node, _)| Fault::Crash(node)).collect();
        for crash in failed {
            self.world.inject(crash.clone());
            self.world.clear(&crash);
        }
    }

    /// Runs until every node with a readable journal has learned the value. Panics after `timeout`.
    pub(super) fn expect_agreement(&mut self, timeout: Duration) {
        let start = self.world.now();
        let has_learned = |peer: &Peer| {
            peer.paxos
                .as_ref()
                .is_none_or(|paxos| paxos.chosen().is_some())
        };

        while !self.world.nodes().all(|(_, peer)| has_learned(peer)) {
            let elapsed = self.world.now() - start;
            assert!(elapsed < timeout, "no agreement after {elapsed:?}");
            self.run(ms(100));
        }
    }
}
