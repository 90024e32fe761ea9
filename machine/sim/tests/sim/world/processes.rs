//! Tests of node crashes, restarts, pauses and removals.

use greenroom_sim::{Schedule, ScheduledFault};

use super::*;

#[test]
fn crash_loses_timers_and_messages_until_restart() {
    let mut pair = Pair::with_fixed_delay(1);
    let crash = Fault::Crash(pair.b);
    pair.world.input(pair.b, ScriptedInput::SetTimer(1, ms(50)));
    pair.send([1]);
    pair.world.inject(crash.clone());
    assert!(!pair.world.is_up(pair.b));

    pair.world.run(ms(100));
    pair.world.clear(&crash);
    pair.send([2]);
    pair.world.run(ms(100));

    // Both the timer and the first message were lost in the crash.
    let events = pair.world.take_events();
    assert_eq!(events.len(), 1, "{events:?}");

    let boot = &pair.world.node(pair.b).boot;
    assert_eq!((boot.node, boot.boot_count, boot.now), (pair.b, 2, ms(100)));
    assert_ne!(boot.seed, pair.world.node(pair.a).boot.seed);
    assert_eq!(pair.world.coverage()["restart"], 1);
}

#[test]
fn crash_closes_streams_and_notifies_peers() {
    let mut pair = Pair::connected(2, Link::stream(ms(1)..ms(2)));
    let a = pair.a;
    let b = pair.b;
    let crash = Fault::Crash(b);
    pair.world.inject(crash.clone());
    pair.world.run(ms(10));
    assert_eq!(pair.take_received(), [(a, Received::Closed(b))]);

    // Connecting to a node that is down fails.
    pair.world.input(a, ScriptedInput::Perform(Effect::Open(b)));
    pair.world.run(ms(10));
    assert_eq!(pair.take_received(), [(a, Received::Closed(b))]);

    pair.world.clear(&crash);
    pair.connect();
}

#[test]
fn removed_node_never_restarts() {
    let mut pair = Pair::with_fixed_delay(3);
    let scheduled = |fault| ScheduledFault {
        at: ms(1),
        duration: ms(1),
        fault,
    };

    let faults = [
        Fault::Removal(pair.b),
        Fault::Crash(pair.a),
        Fault::Crash(pair.b),
    ];
    pair.world
        .apply_schedule(&faults.map(scheduled).into_iter().collect());
    pair.world.run(ms(10));
    pair.world.heal();
    assert!(pair.world.is_up(pair.a));
    assert!(!pair.world.is_up(pair.b));

    let up: Vec<_> = pair.world.nodes().map(|(node, _)| node).collect();
    assert_eq!(up, [pair.a]);
}

#[test]
fn paused_node_keeps_state_and_receives_queued_inputs_on_resume() {
    let mut pair = Pair::with_fixed_delay(4);
    let pause = Fault::Pause(pair.b);
    pair.world.input(pair.b, ScriptedInput::SetTimer(7, ms(50)));
    pair.world.inject(pause.clone());
    pair.send([1, 2]);
    pair.world.run(ms(1_000));
    assert_eq!(pair.world.take_events(), []);

    pair.world.clear(&pause);
    pair.world.run(ms(1_000));
    let events = pair.world.take_events().into_iter();
    let (times, observed): (Vec<_>, Vec<_>) = events.map(|(at, _, event)| (at, event)).unzip();
    assert_eq!(times, [ms(1_000); 3]);

    // The node's clock kept running during the pause.
    assert_eq!(observed[2], Observed::TimerFired(7, ms(1_000)));
    assert_eq!(pair.world.node(pair.b).boot.boot_count, 1);
}

#[test]
fn inputs_queued_for_a_paused_node_are_lost_on_crash() {
    let mut pair = Pair::with_fixed_delay(5);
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
    assert_eq!(pair.take_messages(), [2]);
}

#[test]
fn node_resumes_after_last_pause_and_fires_overdue_timers() {
    let mut pair = Pair::with_fixed_delay(6);
    let pause = Fault::Pause(pair.b);
    pair.world.input(pair.b, ScriptedInput::SetTimer(1, ms(50)));

    for _ in 0..2 {
        pair.world.inject(pause.clone());
    }

    for event_count in [0, 0, 1] {
        pair.world.run(ms(100));
        assert_eq!(pair.world.take_events().len(), event_count);
        pair.world.clear(&pause);
    }
}

#[test]
fn restarted_node_receives_nothing_meant_for_previous_boot() {
    let mut pair = Pair::connected(7, Link::stream(ms(1)..ms(2)));
    let a = pair.a;
    let b = pair.b;
    let clog = Fault::Clog(a, b);
    let crash = Fault::Crash(a);
    pair.world.inject(Fault::ConnectionReset(a, b));
    pair.world.inject(clog.clone());
    pair.world.input(a, ScriptedInput::Perform(Effect::Open(b)));
    pair.world.inject(crash.clone());

    pair.world.clear(&crash);
    pair.world.clear(&clog);
    pair.world.run(ms(100));
    assert_eq!(pair.take_received(), [(b, Received::Closed(a))]);
}

#[test]
fn custom_fault_is_active_for_its_duration_and_counted() {
    let mut pair = Pair::with_fixed_delay(1);
    let schedule = [(10, NodeId(0)), (20, NodeId(1))].map(|(at, node)| ScheduledFault {
        at: ms(at),
        duration: ms(20),
        fault: Fault::Custom("burst", node),
    });
    let schedule = Schedule::from_iter(schedule);
    let expected = "at 10ms for 20ms: burst at node 0";
    assert!(schedule.to_string().contains(expected), "{schedule}");

    pair.world.apply_schedule(&schedule);
    for active in [vec![], vec![0], vec![0, 1], vec![1], vec![]] {
        pair.world.run(ms(5));
        let nodes: Vec<_> = pair
            .world
            .active_custom("burst")
            .map(|node| node.0)
            .collect();
        assert_eq!(nodes, active);

        pair.world.run(ms(5));
    }

    assert_eq!(pair.world.active_custom("idle").count(), 0);
    pair.world.coverage().require([("burst", 2)]);
}
