//! Tests of timers, clock jumps and clock drift.

use super::*;

/// Returns the timers that fired, each with its world time and local time.
fn fired_timers(pair: &mut Pair) -> Vec<(u32, Duration, Duration)> {
    let events = pair.world.take_events().into_iter();
    let fired = events.filter_map(|(at, _, event)| match event {
        Observed::TimerFired(timer, local_time) => Some((timer, at, local_time)),
        Observed::Received(_) => None,
    });
    fired.collect()
}

#[test]
fn machine_is_woken_at_its_deadlines_and_not_before() {
    let mut pair = Pair::with_fixed_delay(1);
    for (timer, delay) in [(1, 500), (2, 20), (1, 40)] {
        pair.world
            .input(pair.a, ScriptedInput::SetTimer(timer, ms(delay)));
    }

    pair.world.run(ms(1_000));
    assert_eq!(
        fired_timers(&mut pair),
        [(2, ms(20), ms(20)), (1, ms(40), ms(40))]
    );
    assert_eq!(pair.world.now(), ms(1_000));
}

#[test]
fn forward_clock_jump_expires_timers() {
    let mut pair = Pair::with_fixed_delay(2);
    pair.world
        .input(pair.a, ScriptedInput::SetTimer(1, ms(500)));
    pair.world
        .input(pair.a, ScriptedInput::SetTimer(2, ms(900)));
    pair.world.run(ms(100));
    pair.world.inject(Fault::ClockJump(pair.a, ms(600)));
    pair.world.run(ms(1_000));
    assert_eq!(
        fired_timers(&mut pair),
        [(1, ms(100), ms(700)), (2, ms(300), ms(900))]
    );
}

#[test]
fn clock_drift_wakes_node_early_or_late() {
    for (drift, at) in [(250_000, 800), (-500_000, 2_000)] {
        let mut pair = Pair::with_fixed_delay(3);
        let drift = Fault::ClockDrift(pair.a, drift);
        pair.world.inject(drift.clone());
        pair.world
            .input(pair.a, ScriptedInput::SetTimer(1, ms(1_000)));
        pair.world.run(ms(4_000));
        assert_eq!(fired_timers(&mut pair), [(1, ms(at), ms(1_000))]);

        // After the fault is cleared, the clock keeps its offset but runs at the normal rate.
        pair.world.clear(&drift);
        pair.world
            .input(pair.a, ScriptedInput::SetTimer(2, ms(1_000)));
        pair.world.run(ms(4_000));

        let [(2, at, _)] = fired_timers(&mut pair)[..] else {
            panic!("expected exactly timer 2 to fire")
        };

        assert_eq!(at, ms(5_000));
    }
}
