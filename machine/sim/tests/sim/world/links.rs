//! Tests of datagram and stream links, and of network faults.

use super::*;

#[test]
fn datagrams_are_reordered_lost_and_duplicated() {
    let mut pair = Pair::new(1, Link::datagram(ms(1)..ms(50)).loss(0.2).duplicates(0.1));
    pair.send(0..10_000);
    pair.world.run(ms(50));

    let numbers = pair.take_messages();
    assert!(!numbers.is_sorted());

    let counts = pair.world.coverage();
    assert_eq!(counts["sent"], 10_000);
    assert_eq!(counts["delivered"], numbers.len() as u64);
    assert!((1_800..2_200).contains(&counts["lost"]), "{counts}");
    assert!((650..950).contains(&counts["duplicated"]), "{counts}");

    let duplicates = counts["delivered"] + counts["lost"] - counts["sent"];
    assert_eq!(duplicates, counts["duplicated"]);
}

#[test]
fn stream_delivers_in_order_despite_stalls() {
    let mut pair = Pair::connected(
        2,
        Link::stream(ms(1)..ms(50)).stalls(0.01, ms(100)..ms(900)),
    );
    pair.send(0..1_000);
    pair.world.run(ms(50));

    let early = pair.take_messages().len();
    assert!((1..1_000).contains(&early), "{early}");

    pair.world.run(ms(1_000));
    assert_eq!(
        pair.take_messages(),
        (early as u32..1_000).collect::<Vec<_>>()
    );
}

#[test]
fn reset_drops_in_flight_messages_and_notifies_both_ends() {
    let mut pair = Pair::connected(3, Link::stream(ms(10)..ms(10)));
    let a = pair.a;
    let b = pair.b;
    pair.send([1]);
    pair.world.run(ms(5));
    pair.world.inject(Fault::ConnectionReset(a, b));
    pair.send([2]);
    pair.world.run(ms(100));
    assert_eq!(
        pair.take_received(),
        [(a, Received::Closed(b)), (b, Received::Closed(a))]
    );

    let counts = pair.world.coverage();
    assert_eq!((counts["lost"], counts["connection reset"]), (2, 1));

    // A new stream delivers no messages from the old one.
    pair.world.input(b, ScriptedInput::Perform(Effect::Open(a)));
    pair.world.run(ms(100));
    pair.send([3]);
    pair.world.run(ms(100));
    assert_eq!(pair.take_messages(), [3]);
}

#[test]
fn clogged_link_drops_datagrams_and_delays_streams() {
    let datagrams = Pair::new(4, Link::datagram(ms(1)..ms(2)));
    let stream = Pair::connected(4, Link::stream(ms(1)..ms(2)));
    for (mut pair, expected) in [(datagrams, vec![3]), (stream, vec![1, 2, 3])] {
        let clog = Fault::Clog(pair.a, pair.b);
        pair.world.inject(clog.clone());
        pair.send([1, 2]);
        pair.world.run(ms(60_000));
        assert_eq!(pair.take_messages(), []);

        // The reverse direction is not clogged.
        let back = Effect::Send {
            to: pair.a,
            message: 9,
        };
        pair.world.input(pair.b, ScriptedInput::Perform(back));
        pair.world.run(ms(10));
        assert_eq!(pair.take_messages(), [9]);

        pair.world.clear(&clog);
        pair.send([3]);
        pair.world.run(ms(10));
        assert_eq!(pair.take_messages(), expected);
    }
}

#[test]
fn stream_opens_once_both_directions_are_unblocked() {
    let mut pair = Pair::new(5, Link::stream(ms(1)..ms(2)));
    let a = pair.a;
    let b = pair.b;
    let forward = Fault::Clog(a, b);
    let back = Fault::Clog(b, a);
    pair.world.inject(forward.clone());
    pair.world.inject(back.clone());
    pair.world.input(a, ScriptedInput::Perform(Effect::Open(b)));
    pair.world.clear(&forward);

    pair.world.run(ms(100));
    assert_eq!(pair.take_received(), []);

    pair.world.clear(&back);
    pair.world.run(ms(100));
    assert_eq!(pair.take_received().len(), 2);
}

#[test]
fn blocked_messages_are_dropped_when_the_stream_is_reset() {
    let mut pair = Pair::connected(8, Link::stream(ms(1)..ms(2)));
    let a = pair.a;
    let b = pair.b;
    let clog = Fault::Clog(a, b);
    pair.world.inject(clog.clone());
    pair.send([1]);
    pair.world.inject(Fault::ConnectionReset(a, b));
    pair.world.input(a, ScriptedInput::Perform(Effect::Open(b)));
    pair.world.clear(&clog);

    pair.world.run(ms(100));
    pair.send([2]);
    pair.world.run(ms(100));
    assert_eq!(pair.take_messages(), [2]);
}

/// Returns the `(from, to)` pairs among five nodes that can communicate while `fault` is active.
fn reachable_links(fault: &Fault) -> Vec<(u32, u32)> {
    let mut world = Pair::with_fixed_delay(6).world;
    for _ in 2..5 {
        world.add(ScriptedNode::new);
    }

    world.inject(fault.clone());
    let mut reachable = Vec::new();
    for is_active in [true, false] {
        for from in 0..5 {
            for to in (0..5).filter(|to| *to != from) {
                let send = Effect::Send {
                    to: NodeId(to),
                    message: from,
                };
                world.input(NodeId(from), ScriptedInput::Perform(send));
            }
        }

        world.run(ms(10));
        let events = world.take_events();
        if is_active {
            for (_, NodeId(to), event) in events {
                if let Observed::Received(Received::Message { message, .. }) = event {
                    reachable.push((message, to));
                }
            }
            world.clear(fault);
        } else {
            assert_eq!(events.len(), 20, "after {fault}");
        }
    }

    reachable.sort_unstable();
    reachable
}

/// Returns the `(from, to)` pairs of distinct nodes among five that satisfy `predicate`.
fn links_where(predicate: impl Fn(u32, u32) -> bool) -> Vec<(u32, u32)> {
    let all = (0..5).flat_map(|from| (0..5).map(move |to| (from, to)));
    all.filter(|(from, to)| from != to && predicate(*from, *to))
        .collect()
}

#[test]
fn partition_faults_block_exactly_the_expected_links() {
    let side = [NodeId(0), NodeId(3)];
    let in_side = |node| node == 0 || node == 3;
    assert_eq!(
        reachable_links(&Fault::Partition(side.into())),
        links_where(|from, to| in_side(from) == in_side(to))
    );
    assert_eq!(
        reachable_links(&Fault::OneWay(side.into())),
        links_where(|from, to| !in_side(from) || in_side(to))
    );
    assert_eq!(
        reachable_links(&Fault::Bridge(NodeId(2), side.into())),
        links_where(|from, to| from == 2 || to == 2 || in_side(from) == in_side(to))
    );
    assert_eq!(
        reachable_links(&Fault::Chain),
        links_where(|from, to| from.abs_diff(to) == 1)
    );
}

#[test]
fn link_stays_blocked_until_all_its_faults_are_cleared() {
    let mut pair = Pair::with_fixed_delay(7);
    let clog = Fault::Clog(pair.a, pair.b);
    pair.world.inject(clog.clone());
    pair.world.inject(clog.clone());
    pair.world.inject(Fault::Partition([pair.a].into()));

    let mut numbers = Vec::new();
    for (number, cleared) in [&clog, &clog, &Fault::Partition([pair.a].into())]
        .into_iter()
        .enumerate()
    {
        pair.world.clear(cleared);
        pair.send([number as u32]);
        pair.world.run(ms(10));
        numbers.extend(pair.take_messages());
    }

    assert_eq!(numbers, [2]);
}
