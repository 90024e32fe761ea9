//! What links do to messages, and what faults do to links.

use super::*;

#[test]
fn datagrams_come_in_any_order_and_some_of_them_never_or_twice() {
    let mut pair = Pair::new(1, Link::datagram(ms(1)..ms(50)).loss(0.2).duplicates(0.1));
    pair.send(0..10_000);
    pair.world.run(ms(50));
    let numbers = pair.numbers();
    assert!(!numbers.is_sorted());
    let counts = pair.world.counts();
    assert_eq!(counts["sent"], 10_000);
    assert_eq!(counts["delivered"], numbers.len() as u64);
    assert!((1_800..2_200).contains(&counts["lost"]), "{counts}");
    assert!((650..950).contains(&counts["duplicated"]), "{counts}");
    let twice = counts["delivered"] + counts["lost"] - counts["sent"];
    assert_eq!(twice, counts["duplicated"]);
}

#[test]
fn stream_delivers_all_in_order_though_it_stalls() {
    let mut pair = Pair::connected(
        2,
        Link::stream(ms(1)..ms(50)).stalls(0.01, ms(100)..ms(900)),
    );
    pair.send(0..1_000);
    pair.world.run(ms(50));
    let soon = pair.numbers().len();
    assert!((1..1_000).contains(&soon), "{soon}");
    pair.world.run(ms(1_000));
    assert_eq!(pair.numbers(), (soon as u32..1_000).collect::<Vec<_>>());
}

#[test]
fn stream_that_is_cut_loses_what_is_under_way_and_both_are_told() {
    let mut pair = Pair::connected(3, Link::stream(ms(10)..ms(10)));
    let (a, b) = (pair.a, pair.b);
    pair.send([1]);
    pair.world.run(ms(5));
    pair.world.inject(Fault::Cut(a, b));
    pair.send([2]);
    pair.world.run(ms(100));
    assert_eq!(pair.told(), [(a, Received::Cut(b)), (b, Received::Cut(a))]);
    let counts = pair.world.counts();
    assert_eq!((counts["lost"], counts["cut"]), (2, 1));
    // A new stream has nothing of the old one.
    pair.world.input(b, Do::Want(Effect::Open(a)));
    pair.world.run(ms(100));
    pair.send([3]);
    pair.world.run(ms(100));
    assert_eq!(pair.numbers(), [3]);
}

#[test]
fn clogged_way_loses_datagrams_and_holds_up_a_stream() {
    let datagrams = Pair::new(4, Link::datagram(ms(1)..ms(2)));
    let stream = Pair::connected(4, Link::stream(ms(1)..ms(2)));
    for (mut pair, later) in [(datagrams, vec![3]), (stream, vec![1, 2, 3])] {
        let clog = Fault::Clog(pair.a, pair.b);
        pair.world.inject(clog.clone());
        pair.send([1, 2]);
        pair.world.run(ms(60_000));
        assert_eq!(pair.numbers(), []);
        // The other way is free.
        let back = Effect::Send {
            to: pair.a,
            message: 9,
        };
        pair.world.input(pair.b, Do::Want(back));
        pair.world.run(ms(10));
        assert_eq!(pair.numbers(), [9]);
        pair.world.lift(&clog);
        pair.send([3]);
        pair.world.run(ms(10));
        assert_eq!(pair.numbers(), later);
    }
}

#[test]
fn stream_opens_once_both_ways_are_free() {
    let mut pair = Pair::new(5, Link::stream(ms(1)..ms(2)));
    let (a, b) = (pair.a, pair.b);
    let (there, back) = (Fault::Clog(a, b), Fault::Clog(b, a));
    pair.world.inject(there.clone());
    pair.world.inject(back.clone());
    pair.world.input(a, Do::Want(Effect::Open(b)));
    pair.world.lift(&there);
    pair.world.run(ms(100));
    assert_eq!(pair.told(), []);
    pair.world.lift(&back);
    pair.world.run(ms(100));
    assert_eq!(pair.told().len(), 2);
}

#[test]
fn what_a_stream_has_held_ends_with_it() {
    let mut pair = Pair::connected(8, Link::stream(ms(1)..ms(2)));
    let (a, b) = (pair.a, pair.b);
    let clog = Fault::Clog(a, b);
    pair.world.inject(clog.clone());
    pair.send([1]);
    pair.world.inject(Fault::Cut(a, b));
    pair.world.input(a, Do::Want(Effect::Open(b)));
    pair.world.lift(&clog);
    pair.world.run(ms(100));
    pair.send([2]);
    pair.world.run(ms(100));
    assert_eq!(pair.numbers(), [2]);
}

/// Which of five nodes reach which, by their numbers, while this lasts.
fn reached(fault: &Fault) -> Vec<(u32, u32)> {
    let mut world = Pair::quick(6).world;
    for _ in 2..5 {
        world.add(Teller::new);
    }
    world.inject(fault.clone());
    let mut reached = Vec::new();
    for during in [true, false] {
        for from in 0..5 {
            for to in (0..5).filter(|to| *to != from) {
                let send = Effect::Send {
                    to: NodeId(to),
                    message: from,
                };
                world.input(NodeId(from), Do::Want(send));
            }
        }
        world.run(ms(10));
        let events = world.take_events();
        if during {
            for (_, NodeId(to), told) in events {
                if let Told::Heard(Received::Message { message, .. }) = told {
                    reached.push((message, to));
                }
            }
            world.lift(fault);
        } else {
            assert_eq!(events.len(), 20, "after {fault}");
        }
    }
    reached.sort_unstable();
    reached
}

/// All ways between two different ones of five nodes that pass.
fn ways(pass: impl Fn(u32, u32) -> bool) -> Vec<(u32, u32)> {
    let all = (0..5).flat_map(|from| (0..5).map(move |to| (from, to)));
    all.filter(|(from, to)| from != to && pass(*from, *to))
        .collect()
}

#[test]
fn topologies_let_through_what_they_say() {
    let apart = [NodeId(0), NodeId(3)];
    let is_apart = |node| node == 0 || node == 3;
    assert_eq!(
        reached(&Fault::Partition(apart.into())),
        ways(|from, to| is_apart(from) == is_apart(to))
    );
    assert_eq!(
        reached(&Fault::OneWay(apart.into())),
        ways(|from, to| !is_apart(from) || is_apart(to))
    );
    assert_eq!(
        reached(&Fault::Bridge(NodeId(2), apart.into())),
        ways(|from, to| from == 2 || to == 2 || is_apart(from) == is_apart(to))
    );
    assert_eq!(
        reached(&Fault::Chain),
        ways(|from, to| from.abs_diff(to) == 1)
    );
}

#[test]
fn ways_that_are_clogged_twice_are_free_after_the_last() {
    let mut pair = Pair::quick(7);
    let clog = Fault::Clog(pair.a, pair.b);
    pair.world.inject(clog.clone());
    pair.world.inject(clog.clone());
    pair.world.inject(Fault::Partition([pair.a].into()));
    let mut numbers = Vec::new();
    for (number, lifted) in [&clog, &clog, &Fault::Partition([pair.a].into())]
        .into_iter()
        .enumerate()
    {
        pair.world.lift(lifted);
        pair.send([number as u32]);
        pair.world.run(ms(10));
        numbers.extend(pair.numbers());
    }
    assert_eq!(numbers, [2]);
}
