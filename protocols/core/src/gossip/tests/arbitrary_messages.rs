//! Property test: invariants hold for arbitrary message sequences from a few nodes.

use proptest::collection::vec;
use proptest::prelude::*;

use super::event_checker::EventChecker;
use super::test_node::{TestNode, member_id};
use super::*;

/// The number of distinct node names. Each name has several generations.
const NODE_COUNT: u64 = 6;

fn any_member_id() -> impl Strategy<Value = MemberId> {
    (0..NODE_COUNT, 0_u64..3, 0_u64..2).prop_map(|(index, generation_offset, nonce)| MemberId {
        generation: NodeGeneration::new(1_000 + generation_offset, 0, index + nonce),
        ..member_id(index)
    })
}

fn any_counter() -> impl Strategy<Value = u32> {
    prop_oneof![9 => 0_u32..6, 1 => u32::MAX - 2..=u32::MAX]
}

fn any_member() -> impl Strategy<Value = Arc<Member<u64>>> {
    (any_member_id(), 0_u64..2, 0..NODE_COUNT).prop_map(|(id, version, address)| {
        let metadata = Metadata::default().set("version", version.to_string());
        let metadata = metadata.expect("metadata is within the size limit");
        Arc::new(Member {
            id,
            address,
            metadata,
        })
    })
}

fn any_update() -> impl Strategy<Value = Update<u64>> {
    let accusers = vec((0..NODE_COUNT as usize).prop_map(name), 0..6);
    prop_oneof![
        4 => (any_counter(), any_member())
            .prop_map(|(incarnation, member)| Update::Alive(incarnation, member)),
        3 => (any_counter(), any_member_id(), accusers)
            .prop_map(|(incarnation, id, accusers)| Update::Suspect(incarnation, id, accusers)),
        1 => (any_counter(), any_member_id())
            .prop_map(|(incarnation, id)| Update::Down(incarnation, id)),
        1 => any_member_id().prop_map(Update::Left),
    ]
}

fn any_range() -> impl Strategy<Value = SyncRange<u64>> {
    let end = prop::option::of((0..NODE_COUNT as usize).prop_map(name));
    let summary = prop_oneof![
        Just(RangeSummary::InSync),
        any::<u64>().prop_map(RangeSummary::Digest),
        vec(any_update(), 0..4).prop_map(RangeSummary::Full),
    ];
    (end, summary).prop_map(|(end, summary)| SyncRange { end, summary })
}

fn any_seq() -> impl Strategy<Value = u64> {
    prop_oneof![9 => 0_u64..6, 1 => u64::MAX - 2..=u64::MAX]
}

fn any_route() -> impl Strategy<Value = Route> {
    (any_member_id(), any_member_id(), 0_u64..2).prop_map(|(origin, receiver, stream)| Route {
        origin,
        receiver,
        stream,
    })
}

fn any_body() -> impl Strategy<Value = Body<u64>> {
    let generation = || any_member_id().prop_map(|id| id.generation);
    prop_oneof![
        Just(Body::Gossip),
        (any_counter(), generation()).prop_map(|(seq, generation)| Body::Ping { seq, generation }),
        (any_counter(), any::<u64>()).prop_map(|(seq, digest)| Body::Ack { seq, digest }),
        (any_counter(), 0..NODE_COUNT, generation()).prop_map(|(seq, address, generation)| {
            Body::PingReq {
                seq,
                address,
                generation,
            }
        }),
        any_counter().prop_map(Body::Nack),
        vec(any_range(), 0..4).prop_map(Body::Sync),
        (generation(), 0_u32..9, 0..NODE_COUNT as usize).prop_map(|(generation, count, first)| {
            let side = Side {
                member_count: count,
                first_member: name(first),
            };
            Body::DeclaredDown { generation, side }
        }),
        (any_route(), any_seq(), 0_usize..3).prop_map(|(route, first_seq, count)| {
            Body::Broadcasts {
                route,
                first_seq,
                payloads: vec![payload("hear"); count],
            }
        }),
        (any_route(), any_seq())
            .prop_map(|(route, next_seq)| Body::BroadcastAck { route, next_seq }),
        Just(Body::Refused(RejectReason::ClusterFull(3))),
    ]
}

#[derive(Debug, Clone)]
enum Step {
    Receive(MemberId, Body<u64>, Vec<Update<u64>>),
    Run(u64),
    Broadcast,
    /// Makes a peer stop or resume responding.
    ToggleUnresponsive(u64),
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (any_member_id(), any_body(), vec(any_update(), 0..4))
            .prop_map(|(from, body, updates)| Step::Receive(from, body, updates)),
        3 => (0_u64..8_000).prop_map(Step::Run),
        1 => Just(Step::Broadcast),
        1 => (1..NODE_COUNT).prop_map(Step::ToggleUnresponsive),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn invariants_hold_under_arbitrary_messages(
        steps in vec(any_step(), 1..200),
    ) {
        let mut node = TestNode::with_peers(3);
        let mut checker = EventChecker::with_members((1..=3).map(member_id));
        let mut sent = 0;
        for step in steps {
            match step {
                Step::Receive(from, body, updates) => node.receive_from(from, body, updates),
                Step::Run(millis) => node.run(Duration::from_millis(millis)),
                Step::Broadcast => node.input(Input::Broadcast(payload("hear"))),
                Step::ToggleUnresponsive(index) => {
                    if !node.unresponsive.remove(&index) {
                        node.unresponsive.insert(index);
                    }
                }
            }
            node.take_events().iter().for_each(|event| checker.observe(1, event));
            node.gossip.table.check_invariants();
            node.gossip.updates.check_invariants();
            node.gossip.outbox.check_invariants();
            let bytes: usize =
                node.take_sent().iter().map(|(_, message)| message.encode().len()).sum();
            prop_assert!(bytes < 100_000, "expected under 100 kB per step, sent {} bytes", bytes);
            sent += bytes;
        }
        prop_assert!(sent > 0);
    }
}
