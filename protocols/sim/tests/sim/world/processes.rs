//! Nodes that crash, start again, stand still, or are gone.

use greenroom_sim::{Episode, Schedule};

use super::*;

#[test]
fn crash_loses_memory_and_what_comes_until_the_restart() {
    let mut pair = Pair::quick(1);
    let crash = Fault::Crash(pair.b);
    pair.world.input(pair.b, Do::Wait(1, ms(50)));
    pair.send([1]);
    pair.world.inject(crash.clone());
    assert!(!pair.world.is_up(pair.b));
    pair.world.run(ms(100));
    pair.world.lift(&crash);
    pair.send([2]);
    pair.world.run(ms(100));
    // Neither the timer nor the first message.
    let events = pair.world.take_events();
    assert_eq!(events.len(), 1, "{events:?}");
    let boot = &pair.world.node(pair.b).boot;
    assert_eq!((boot.node, boot.life, boot.now), (pair.b, 2, ms(100)));
    assert_ne!(boot.seed, pair.world.node(pair.a).boot.seed);
    assert_eq!(pair.world.counts()["restart"], 1);
}

#[test]
fn who_has_a_stream_to_a_node_that_crashes_is_told() {
    let mut pair = Pair::connected(2, Link::stream(ms(1)..ms(2)));
    let (a, b) = (pair.a, pair.b);
    let crash = Fault::Crash(b);
    pair.world.inject(crash.clone());
    pair.world.run(ms(10));
    assert_eq!(pair.told(), [(a, Received::Cut(b))]);
    // Nobody answers there.
    pair.world.input(a, Do::Want(Effect::Open(b)));
    pair.world.run(ms(10));
    assert_eq!(pair.told(), [(a, Received::Cut(b))]);
    pair.world.lift(&crash);
    pair.connect();
}

#[test]
fn node_that_is_gone_does_not_come_back() {
    let mut pair = Pair::quick(3);
    let episode = |fault| Episode {
        at: ms(1),
        lasts: ms(1),
        fault,
    };
    let faults = [
        Fault::Removal(pair.b),
        Fault::Crash(pair.a),
        Fault::Crash(pair.b),
    ];
    pair.world
        .follow(&faults.map(episode).into_iter().collect());
    pair.world.run(ms(10));
    pair.world.heal();
    assert!(pair.world.is_up(pair.a));
    assert!(!pair.world.is_up(pair.b));
    let up: Vec<_> = pair.world.nodes().map(|(node, _)| node).collect();
    assert_eq!(up, [pair.a]);
}

#[test]
fn node_that_stands_still_keeps_its_memory_and_finds_what_has_come() {
    let mut pair = Pair::quick(4);
    let pause = Fault::Pause(pair.b);
    pair.world.input(pair.b, Do::Wait(7, ms(50)));
    pair.world.inject(pause.clone());
    pair.send([1, 2]);
    pair.world.run(ms(1_000));
    assert_eq!(pair.world.take_events(), []);
    pair.world.lift(&pause);
    pair.world.run(ms(1_000));
    let events = pair.world.take_events().into_iter();
    let (times, told): (Vec<_>, Vec<_>) = events.map(|(at, _, told)| (at, told)).unzip();
    assert_eq!(times, [ms(1_000); 3]);
    // Its clock went on meanwhile.
    assert_eq!(told[2], Told::Due(7, ms(1_000)));
    assert_eq!(pair.world.node(pair.b).boot.life, 1);
}

#[test]
fn what_waits_for_a_node_that_crashes_is_lost() {
    let mut pair = Pair::quick(5);
    pair.world.inject(Fault::Pause(pair.b));
    pair.send([1]);
    pair.world.run(ms(10));
    pair.world.inject(Fault::Crash(pair.b));
    pair.world.heal();
    pair.world.inject(Fault::Pause(pair.b));
    pair.send([2]);
    pair.world.run(ms(10));
    pair.world.heal();
    pair.world.run(ms(10));
    assert_eq!(pair.numbers(), [2]);
}

#[test]
fn node_goes_on_once_nothing_pauses_it_and_is_woken_for_what_is_overdue() {
    let mut pair = Pair::quick(6);
    let pause = Fault::Pause(pair.b);
    pair.world.input(pair.b, Do::Wait(1, ms(50)));
    for _ in 0..2 {
        pair.world.inject(pause.clone());
    }
    for told in [0, 0, 1] {
        pair.world.run(ms(100));
        assert_eq!(pair.world.take_events().len(), told);
        pair.world.lift(&pause);
    }
}

#[test]
fn next_life_hears_nothing_that_was_meant_for_the_last() {
    let mut pair = Pair::connected(7, Link::stream(ms(1)..ms(2)));
    let (a, b) = (pair.a, pair.b);
    let (clog, crash) = (Fault::Clog(a, b), Fault::Crash(a));
    pair.world.inject(Fault::Cut(a, b));
    pair.world.inject(clog.clone());
    pair.world.input(a, Do::Want(Effect::Open(b)));
    pair.world.inject(crash.clone());
    pair.world.lift(&crash);
    pair.world.lift(&clog);
    pair.world.run(ms(100));
    assert_eq!(pair.told(), [(b, Received::Cut(a))]);
}

#[test]
fn what_a_scenario_does_itself_lasts_for_its_time_and_is_counted() {
    let mut pair = Pair::quick(1);
    let schedule = [(10, NodeId(0)), (20, NodeId(1))].map(|(at, node)| Episode {
        at: ms(at),
        lasts: ms(20),
        fault: Fault::Own("burst", node),
    });
    let schedule = Schedule::from_iter(schedule);
    let said = "at 10ms for 20ms: burst at node 0";
    assert!(schedule.to_string().contains(said), "{schedule}");
    pair.world.follow(&schedule);
    for lasting in [vec![], vec![0], vec![0, 1], vec![1], vec![]] {
        pair.world.run(ms(5));
        let nodes: Vec<_> = pair.world.lasting("burst").map(|it| it.0).collect();
        assert_eq!(nodes, lasting);
        pair.world.run(ms(5));
    }
    assert_eq!(pair.world.lasting("idle").count(), 0);
    pair.world.counts().require([("burst", 2)]);
}
