//! Quorums and limits of two durable replicators, with a disk that the test stalls.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom_machine::Machine;

use super::super::replicator::CrdtConsistency::{self, All, Local};
use super::super::replicator::{Input, Output, Replicator, ReplicatorConfig, ReplicatorError};
use super::*;

struct Pair<T> {
    nodes: [Replicator<u8, T>; 2],
    now: Duration,
    /// The node whose disk completes no writes.
    stalled: Option<usize>,
    /// The disk write in flight on each node.
    writes: [Option<u64>; 2],
    last_id: u64,
    results: BTreeMap<u64, Result<(), ReplicatorError>>,
}

impl<T: Crdt> Pair<T> {
    fn connect() -> Self {
        let nodes = [0, 1].map(|node| {
            let replica =
                CrdtReplicaId::new(node_name(node), NodeGeneration::new(1, 0, node as u64));
            let machine =
                Replicator::new(replica, 1, ReplicatorConfig::durable(), postcard_codec());
            let mut machine = machine.expect("a valid configuration");
            machine.handle(Duration::ZERO, Input::Members([0, 1].map(node_name).into()));

            machine
        });

        let mut pair = Self {
            nodes,
            now: Duration::ZERO,
            stalled: None,
            writes: [None; 2],
            last_id: 0,
            results: BTreeMap::new(),
        };
        pair.run();

        pair
    }

    /// Starts an update of key 0, and returns its identifier.
    fn update(&mut self, node: usize, op: T::Op, consistency: CrdtConsistency) -> u64 {
        self.last_id += 1;
        let id = self.last_id;
        let key = 0;
        let update = Input::Update {
            id,
            key,
            op,
            consistency,
        };

        self.nodes[node].handle(self.now, update);
        id
    }

    /// Delivers messages and completes disk writes until both nodes are idle.
    fn run(&mut self) {
        while self.step(0) || self.step(1) {}
    }

    fn step(&mut self, node: usize) -> bool {
        if let Some(index) = self.writes[node].take_if(|_| self.stalled != Some(node)) {
            self.nodes[node].handle(self.now, Input::Persisted(index));
        }

        match self.nodes[node].poll_output() {
            None => return false,
            Some(Output::Send(_, message)) => {
                self.nodes[1 - node].handle(self.now, Input::Message(node_name(node), message));
            }
            Some(Output::Persist(index, _)) => self.writes[node] = Some(index),
            Some(Output::Done(id, result)) => assert_eq!(self.results.insert(id, result), None),
            Some(Output::Error(error)) => panic!("{error}"),
            Some(Output::Discard(_) | Output::Changed(_)) => {}
        }

        true
    }

    /// Checks that the request `id` succeeds once the stalled disk resumes, and not before.
    fn assert_waits_for_the_disk(&mut self, id: u64) {
        self.run();
        assert_eq!(
            self.results.get(&id),
            None,
            "finished before the disk write"
        );

        self.stalled = None;
        self.run();
        assert_eq!(self.results.get(&id), Some(&Ok(())));
    }
}

#[test]
fn write_waits_for_the_disk_of_each_node() {
    for stalled in [0, 1] {
        let mut pair = Pair::<GCounter>::connect();
        pair.stalled = Some(stalled);
        let id = pair.update(0, 1, All);
        pair.assert_waits_for_the_disk(id);
    }
}

#[test]
fn redundant_write_waits_for_the_disk_of_the_first_writer() {
    let mut pair = Pair::<GSet<u8>>::connect();
    pair.stalled = Some(1);
    pair.update(1, 7, Local);
    pair.run();
    assert!(pair.nodes[0].get(&0).unwrap().contains(&7));

    let id = pair.update(0, 7, All);
    pair.assert_waits_for_the_disk(id);
}

#[test]
fn update_without_effect_creates_no_key() {
    let mut pair = Pair::<OrSet<u8>>::connect();
    for consistency in [Local, All] {
        let id = pair.update(0, SetOp::Remove(7), consistency);
        pair.run();
        assert_eq!(pair.results[&id], Ok(()));
        assert!(pair.nodes.iter().all(|node| node.keys().len() == 0));
    }
}

#[test]
fn updates_that_timed_out_do_not_accumulate_behind_a_stalled_disk() {
    let mut pair = Pair::<GCounter>::connect();
    pair.stalled = Some(0);

    for _ in 0..4 {
        for _ in 0..3000 {
            pair.update(0, 1, Local);
        }

        pair.now += ReplicatorConfig::default().request_timeout;
        pair.nodes[0].handle_timeout(pair.now);
        pair.run();
    }

    assert_eq!(
        pair.results[&pair.last_id],
        Err(ReplicatorError::Overloaded)
    );

    // The first 3,000 updates are in the write in flight, so they do not count toward the limit.
    assert_eq!(pair.nodes[0].get(&0).unwrap().value(), 3000 + 8192);

    pair.stalled = None;
    pair.run();
    let id = pair.update(0, 1, All);
    pair.run();
    assert_eq!(pair.results[&id], Ok(()));
}
