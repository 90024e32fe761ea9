//! A simulated coordinator and participants, with a history of their votes and decisions.

use greenroom_sim::check::{CommitEvent, check_commit_safety, check_commit_termination};
use greenroom_sim::{Fault, Link, NodeId, World};

use super::peer::{COORDINATOR, Event, Peer, PeerInput};
use super::*;

/// The events of each transaction in order of occurrence, keyed by epoch and number.
type CommitHistories = BTreeMap<(u64, u64), Vec<(NodeId, CommitEvent)>>;

pub(super) struct Cluster {
    pub(super) world: World<Peer>,
    participants: Vec<NodeId>,
    histories: CommitHistories,
    started: u64,
    pub(super) committed: u64,
    pub(super) aborted: u64,
}

impl Cluster {
    pub(super) fn new(seed: u64, participants: u32, link: Link, config: &TwoPhaseConfig) -> Self {
        let mut world = World::new(seed, link);
        for _ in 0..=participants {
            let config = config.clone();
            world.add(move |boot| Peer::open(&boot, config.clone()));
        }

        Self {
            world,
            participants: (1..=participants).map(NodeId).collect(),
            histories: BTreeMap::new(),
            started: 0,
            committed: 0,
            aborted: 0,
        }
    }

    /// Starts a transaction in which every participant votes as `vote` specifies.
    pub(super) fn begin(&mut self, vote: impl Fn(NodeId) -> Vote) {
        self.started += 1;
        let operations = self.participants.iter().map(|node| (*node, vote(*node)));
        let begin = PeerInput::Begin(self.started, operations.collect());
        self.world.input(COORDINATOR, begin);
    }

    /// Runs the simulation for `time` and checks the safety properties.
    pub(super) fn run(&mut self, time: Duration) {
        self.world.run(time);
        for (_, node, event) in self.world.take_events() {
            match event {
                Event::Commit(epoch, number, commit_event) => {
                    let history = self.histories.entry((epoch, number)).or_default();
                    history.push((node, commit_event));
                }
                Event::ClientReply(true) => self.committed += 1,
                Event::ClientReply(false) => self.aborted += 1,
            }
        }

        for (id, history) in &self.histories {
            if let Err(violation) = check_commit_safety(&self.participants, history) {
                panic!("{id:?}: {violation}");
            }
        }
    }

    /// Briefly crashes the node that executes simulation step `step`. Returns `false` if the run
    /// has fewer steps.
    pub(super) fn crash_after(&mut self, step: u64) -> bool {
        let mut steps = 0;
        let mut crash = None;
        self.world.run_with_check(ms(500), |world, node| {
            steps += 1;
            if steps == step {
                world.inject(Fault::Crash(node));
                crash = Some(Fault::Crash(node));
            }
        });

        crash.iter().for_each(|fault| self.world.clear(fault));
        crash.is_some()
    }

    /// Checks that every participant that voted yes has learned the decision.
    pub(super) fn check_termination(&self, is_faultless: bool) {
        for (node, peer) in self.world.nodes() {
            assert_eq!(
                peer.in_doubt(),
                0,
                "expected no in-doubt transactions on {node}"
            );
        }

        for (id, history) in &self.histories {
            let voted = |node: &&NodeId| history.contains(&(**node, CommitEvent::VotedYes));
            let voters: Vec<_> = self.participants.iter().filter(voted).copied().collect();
            if let Err(violation) = check_commit_termination(&voters, history, is_faultless) {
                panic!("{id:?}: {violation}");
            }
        }
    }
}
