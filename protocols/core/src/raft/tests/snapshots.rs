//! Snapshot transfer tests: resumption, corruption and pipelining.

use std::sync::Arc;

use super::test_node::{TestNode, entry_id, voters};
use super::*;

/// Creates the metadata of a six-byte snapshot with the given `checksum`.
fn snapshot(checksum: u32) -> Arc<SnapshotMeta> {
    Arc::new(SnapshotMeta {
        last_included: entry_id(1, 9),
        configuration: voters(3),
        digest: SnapshotDigest {
            length: 6,
            checksum,
        },
    })
}

impl TestNode {
    /// Delivers a snapshot chunk from the leader.
    fn receive_chunk(&mut self, snapshot: &Arc<SnapshotMeta>, offset: u64, bytes: &[u8]) {
        let chunk = SnapshotChunk::new(Arc::clone(snapshot), offset, bytes.into());
        self.receive_immediate(1, 1, ImmediateMessage::InstallSnapshot(chunk));
    }

    /// Returns the number of snapshot bytes that the node's response acknowledges.
    fn acked_bytes(&mut self) -> u64 {
        match &self.take_sent()[..] {
            [
                (
                    _,
                    Body::AfterPersist(PersistedMessage::InstallSnapshotResponse {
                        length, ..
                    }),
                ),
            ] => *length,
            [(_, Body::AfterPersist(PersistedMessage::AppendAccepted(9)))] => 6,
            others => panic!("{others:?}"),
        }
    }
}

#[test]
fn interrupted_snapshot_transfer_resumes_after_restart() {
    let snapshot = snapshot(crc32c::crc32c(b"abcdef"));
    let mut node = TestNode::follower(3);
    node.receive_chunk(&snapshot, 0, b"abc");
    assert_eq!(node.acked_bytes(), 3);

    // Simulate a crash and restart.
    let mut state = PersistentState::bootstrap(cluster::GROUP, replica(0, 1), voters(3));
    state.hard_state.term = 1;
    state
        .partial_snapshot
        .clone_from(&node.raft.partial_snapshot);

    let mut node = TestNode::from_state(state);
    // The leader is unaware of the progress and starts again from offset 0.
    node.receive_chunk(&snapshot, 0, b"abc");
    assert_eq!(node.acked_bytes(), 3);

    node.receive_chunk(&snapshot, 3, b"def");
    assert_eq!(node.acked_bytes(), 6);
    assert_eq!(node.raft.last_entry_id(), entry_id(1, 9));
}

#[test]
fn corrupt_snapshot_is_reported_and_requested_again() {
    let snapshot = snapshot(crc32c::crc32c(b"abcdef"));
    let mut node = TestNode::follower(3);
    node.receive_chunk(&snapshot, 0, b"abc");
    assert_eq!(node.acked_bytes(), 3);

    // A bit flipped on the leader's disk, so the chunk's own checksum is valid.
    node.receive_chunk(&snapshot, 3, b"dEf");
    let outputs = node.take_outputs();
    let corrupt = Output::Event(Event::CorruptSnapshot(replica(1, 1)));
    assert!(outputs.contains(&corrupt), "{outputs:?}");
    assert_eq!(node.raft.last_entry_id(), entry_id(0, 0));

    node.receive_chunk(&snapshot, 0, b"abc");
    assert_eq!(node.acked_bytes(), 3);
}

/// Without pipelining, each chunk would cost a round trip.
#[test]
fn snapshot_chunks_are_pipelined_up_to_inflight_limit() {
    const CHUNK_SIZE: usize = 256 << 10;

    let mut leader = TestNode::leader(3);
    leader.receive_persisted(1, 1, PersistedMessage::AppendAccepted(1));

    let length = 40 * CHUNK_SIZE as u64;
    for index in 2..4 {
        leader.propose(index, 'a');
        leader.receive_persisted(1, 1, PersistedMessage::AppendAccepted(index));
        let digest = SnapshotDigest {
            length,
            checksum: 0,
        };
        leader.input(Input::SnapshotTaken { index, digest });
    }

    // Replica 2 needs compacted entries, which the leader detects after 500 ms.
    for round in 1..12 {
        let received_index = 3;
        leader.receive_immediate(1, 1, heartbeat_response(round, received_index));
        leader.fire_timeout();
    }

    assert_eq!(leader.load_chunks(), [0], "expected a single probe chunk");
    let last_included = entry_id(1, 3);
    let mut ack = |chunks: u64, has_gap| {
        let length = chunks * CHUNK_SIZE as u64;
        let response = PersistedMessage::InstallSnapshotResponse {
            last_included,
            length,
            has_gap,
        };
        leader.receive_persisted(2, 1, response);

        leader.load_chunks()
    };
    assert_eq!(ack(1, false), [1, 2, 3, 4]);
    assert_eq!(ack(2, false), [5]);
    assert_eq!(ack(2, false), [0; 0], "a duplicate ack must send nothing");

    // Two in-flight chunks arrive after a lost one.
    assert_eq!(ack(2, true), [2]);
    assert_eq!(ack(2, true), [0; 0]);

    for chunk in 3..6 {
        assert_eq!(ack(chunk, false), [chunk as usize]);
    }

    assert_eq!(ack(6, false), [6, 7, 8, 9]);

    // The follower restarted, and has more data from another leader.
    assert_eq!(ack(20, false), [20, 21, 22, 23]);

    // The follower lost its disk.
    assert_eq!(ack(0, true), [0]);
    assert_eq!(ack(0, true), [0; 0]);
}

#[test]
fn evicted_commands_are_loaded_for_a_follower_and_never_accepted_from_a_leader() {
    let mut leader = TestNode::leader(3);
    leader.propose(1, 'a');
    leader.propose(2, 'b');
    leader.receive_persisted(1, 1, PersistedMessage::AppendAccepted(2));

    let index = 3;
    let min_size = 1;
    leader.input(Input::EvictCommands { index, min_size });
    leader.take_outputs();
    leader.receive_persisted(2, 1, PersistedMessage::AppendAccepted(1));

    let [Output::LoadAndSend(message)] = &leader.take_outputs()[..] else {
        panic!("expected one message to complete");
    };
    let Body::Immediate(append @ ImmediateMessage::AppendEntries { entries, .. }) = &message.body
    else {
        panic!("expected `AppendEntries`");
    };

    let payloads: Vec<_> = entries.iter().map(|entry| &entry.payload).collect();
    assert_eq!(payloads, [&Payload::Evicted, &Payload::Command('b')]);

    let mut follower = TestNode::follower(3);
    follower.receive_append(1, 1, entry_id(0, 0), "x");
    follower.receive_immediate(1, 1, append.clone());
    assert_eq!(follower.raft.last_entry_id(), entry_id(1, 1));
}

/// The limits are 64 MiB in memory, and four times as much on disk.
#[test]
fn evicted_log_is_kept_longer_for_a_follower_that_is_catching_up() {
    for (evicts, expected) in [(false, 64), (true, 256)] {
        let mut leader = TestNode::leader(3);
        leader.receive_persisted(2, 1, PersistedMessage::AppendAccepted(1));

        let mut mebibytes = 0;
        while mebibytes == 0 || leader.raft.is_compaction_deferred() && mebibytes < 1_000 {
            mebibytes += 1;
            let index = mebibytes + 1;
            let size = 1 << 20;
            let command = 'a';
            leader.input(Input::Propose {
                id: index,
                size,
                command,
            });

            leader.receive_persisted(1, 1, PersistedMessage::AppendAccepted(index));
            let digest = SnapshotDigest::default();
            leader.input(Input::SnapshotTaken { index: 2, digest });

            if evicts {
                leader.input(Input::EvictCommands { index, min_size: 1 });
            }
        }

        assert_eq!(mebibytes, expected);
    }
}

/// While its host restores a large snapshot, a follower accepts no entries for many seconds. If the
/// leader compacted them meanwhile, the follower would need another snapshot, and so on.
#[test]
fn log_is_kept_for_a_stalled_follower_until_it_stops_answering_heartbeats() {
    let mut leader = TestNode::leader(3);
    leader.receive_persisted(2, 1, PersistedMessage::AppendAccepted(1));

    let mut index = 1;
    let mut run = |duration, responders: &[u32]| {
        let end = leader.now + duration;
        while leader.now < end {
            index += 1;
            leader.propose(index, 'a');
            leader.receive_persisted(1, 1, PersistedMessage::AppendAccepted(index));

            let digest = SnapshotDigest::default();
            leader.input(Input::SnapshotTaken { index, digest });

            for &from in responders {
                // The leader caps the round at its latest one.
                let round = u64::MAX;
                let received_index = 1;
                let response = heartbeat_response(round, received_index);
                leader.receive_immediate(from, 1, response);
            }

            leader.fire_timeout();
        }

        assert!(leader.raft.is_leader());
        leader.raft.log.compacted().index
    };
    assert_eq!(run(ms(10_000), &[1, 2]), 0);
    assert_eq!(run(ms(1_000), &[1]), 0);
    assert!(run(ms(1_000), &[1]) > 1);
}

impl TestNode {
    /// Serves the leader's chunk requests until there are none left, and returns the chunk numbers.
    fn load_chunks(&mut self) -> Vec<usize> {
        let mut loaded = Vec::new();
        loop {
            let outputs = self.take_outputs().into_iter();
            let requests = outputs.filter_map(|output| match output {
                Output::LoadSnapshotChunk(request) => Some(request),
                _ => None,
            });

            let requests: Vec<_> = requests.collect();
            let [request] = &requests[..] else {
                assert!(requests.is_empty(), "chunks must be loaded one at a time");
                return loaded;
            };

            loaded.push(request.offset as usize / request.length);
            let bytes = vec![0; request.length].into();
            self.input(Input::SnapshotChunkLoaded(request.clone(), Some(bytes)));
        }
    }
}

#[test]
fn log_is_kept_for_an_absent_follower_if_the_snapshot_is_larger() {
    for (length, compacted) in [(64 << 20, 199), (65 << 20, 136)] {
        let mut leader = TestNode::leader(3);
        for index in 2..=200 {
            let id = index;
            let size = 1 << 20;
            let command = 'a';
            leader.input(Input::Propose { id, size, command });

            for follower in [1, 2] {
                leader.receive_persisted(follower, 1, PersistedMessage::AppendAccepted(index));
            }

            let checksum = 0;
            let digest = SnapshotDigest { length, checksum };
            leader.input(Input::SnapshotTaken { index, digest });
        }

        assert_eq!(leader.raft.log.compacted().index, compacted, "{length}");
    }
}
