//! Correctness and cost of anti-entropy between two nodes.

use super::test_node::{TestNode, member, member_id};
use super::*;

/// The traffic caused by one sync.
#[derive(Debug, Default)]
struct Cost {
    messages: usize,
    bytes: usize,
    max_message_size: usize,
}

/// Starts a sync from `first` to `second` and delivers messages until both are quiet.
fn run_sync(first: &mut TestNode, second: &mut TestNode) -> Cost {
    let mut cost = Cost::default();
    let to = second.gossip.local_member().address;
    first.take_sent();
    second.take_sent();
    first.gossip.start_sync(to);
    first.drain_outputs();

    let mut nodes = [first, second];
    while let sent = nodes[0].take_sent()
        && !sent.is_empty()
    {
        let from = nodes[0].gossip.local_member().id.clone();
        let to = nodes[1].gossip.local_member().address;
        for (_, message) in sent
            .into_iter()
            .filter(|(destination, _)| *destination == to)
        {
            let size = message.encode().len();
            cost.messages += 1;
            cost.bytes += size;
            cost.max_message_size = cost.max_message_size.max(size);
            nodes[1].receive_from(from.clone(), message.body, message.updates);
        }

        nodes.reverse();
    }

    cost
}

fn node_with_members(local_index: u64, peers: impl IntoIterator<Item = u64>) -> TestNode {
    let peers = peers.into_iter().map(member).collect();
    TestNode::new(local_index, peers, GossipConfig::default())
}

#[test]
fn syncing_one_difference_in_2000_members_takes_few_small_messages() {
    for missing in [1_234, 1, 1_999] {
        let mut first = node_with_members(0, 1..2_000);
        let mut second =
            node_with_members(1, (0..2_000).filter(|index| ![1, missing].contains(index)));
        if missing == 1 {
            second = node_with_members(1, (0..2_000).filter(|index| *index != 1));
            second.receive_update(Update::Down(0, member_id(700)));
            second.run(secs(60));
            second.take_events();
        }

        let cost = run_sync(&mut first, &mut second);
        let digests = [&first, &second].map(|node| node.gossip.table.digest());
        assert!(digests[0] == digests[1] || missing == 1);
        assert!(cost.messages <= 8 && cost.bytes < 6_000, "{cost:?}");
    }
}

#[test]
fn joining_node_learns_all_members_in_bounded_messages() {
    // Names and metadata are near their maximum size. The control connection accepts 16 KiB.
    let large_member = |index: u64| {
        let mut member = Member::clone(&member(index));
        let label = format!("n{index:062}");
        let name = [&*label, &label, &label, &label[..60]].join(".");
        member.id.name = name.parse().unwrap();
        member.metadata = Metadata::default().set("notes", "x".repeat(1_000)).unwrap();

        Arc::new(member)
    };

    let members = (10..600).map(large_member).collect();
    let mut existing = TestNode::new(1, members, GossipConfig::default());
    let mut joiner = node_with_members(2, []);
    let cost = run_sync(&mut joiner, &mut existing);
    assert_eq!(joiner.gossip.members().count(), 592);
    assert!(cost.max_message_size < 12_000, "{cost:?}");

    // Make the two tables differ in every large entry again.
    let known_members = joiner.gossip.members().cloned().collect::<Vec<_>>();
    for member in known_members {
        if member.id.name.as_str().len() > 10 {
            joiner.receive_update(Update::Alive(1, member));
        }
    }

    joiner.run(secs(60));
    let cost = run_sync(&mut joiner, &mut existing);
    assert_eq!(
        existing.gossip.incarnation(&large_member(99).id.name),
        Some(1)
    );
    assert!(cost.max_message_size < 12_000, "{cost:?}");
}

#[test]
fn sync_merges_two_disjoint_clusters() {
    let mut first = node_with_members(0, 1..300);
    let mut second = node_with_members(300, 301..600);
    let cost = run_sync(&mut first, &mut second);

    for node in [&first, &second] {
        assert_eq!(node.gossip.members().count(), 600);
    }
    assert!(cost.bytes < 60_000, "{cost:?}");
}
