//! [`Cluster`]: nodes in the simulator, which all want something else.

use std::cell::Cell;
use std::rc::Rc;

use greenroom_sim::{Fault, Link, NodeId, World};

use super::peer::{Peer, PeerInput};
use super::*;

/// Nodes in the simulator, and what they have agreed on.
pub(super) struct Cluster {
    pub(super) world: World<Peer>,
    /// Values from 1 to this one were proposed.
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

    /// A node wants a value that nobody has wanted before.
    pub(super) fn propose(&mut self, node: NodeId) {
        self.proposed += 1;
        self.world.input(node, PeerInput::Propose(self.proposed));
    }

    /// Lets time go on, and checks after each step that one value is chosen, which was proposed.
    pub(super) fn run(&mut self, duration: Duration) {
        let (chosen, proposed) = (&mut self.chosen, self.proposed);
        self.world.run_with_check(duration, |world, node| {
            let paxos = world.node(node).paxos.as_ref();
            if let Some(value) = paxos.and_then(Paxos::chosen) {
                assert_eq!(chosen.get_or_insert(*value), value, "two are chosen");
                assert!((1..=proposed).contains(value), "nobody has proposed it");
            }
        });
    }

    /// Starts those again whose disks have failed.
    pub(super) fn restart_failed(&mut self) {
        let failed = self.world.nodes().filter(|(_, peer)| peer.has_failed);
        let failed: Vec<_> = failed.map(|(node, _)| Fault::Crash(node)).collect();
        for crash in failed {
            self.world.inject(crash.clone());
            self.world.clear(&crash);
        }
    }

    /// Waits until all who can take part know what is chosen.
    pub(super) fn expect_agreement(&mut self, timeout: Duration) {
        let start = self.world.now();
        let has_learned = |peer: &Peer| {
            peer.paxos
                .as_ref()
                .is_none_or(|paxos| paxos.chosen().is_some())
        };
        while !self.world.nodes().all(|(_, peer)| has_learned(peer)) {
            let elapsed = self.world.now() - start;
            assert!(elapsed < timeout, "no agreement in {elapsed:?}");
            self.run(ms(100));
        }
    }
}
