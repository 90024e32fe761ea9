//! Runs can be repeated, and end.

use std::env;
use std::process::Command;

use greenroom_machine::Machine;
use greenroom_sim::{Mix, Node, World, for_schedules, for_seeds};

use super::*;

/// A run with something of everything.
fn run(seed: u64) -> (u64, Vec<u32>) {
    let mut pair = Pair::new(seed, Link::datagram(ms(1)..ms(50)).loss(0.1));
    pair.world.follow(&Mix::everything(2, ms(1_000)).draw(seed));
    for number in 0..100 {
        pair.send([number]);
        pair.persist([number]);
        pair.world.run(ms(10));
    }
    (pair.world.trace(), pair.numbers())
}

#[test]
fn same_seed_is_the_same_run_and_another_is_another() {
    for_seeds(0..50, |seed| {
        assert_eq!(run(seed), run(seed));
        assert_ne!(run(seed), run(seed + 1));
    });
}

/// Set in a process that runs one of these tests for another one.
const ASKED: &str = "GREENROOM_SIM_ASKED";

/// What a test of this file says in a process of its own; `None` in that process.
fn said(test: &str) -> Option<String> {
    if env::var_os(ASKED).is_some() {
        return None;
    }
    let mut other = Command::new(env::current_exe().expect("a test has a file"));
    let test = format!("world::runs::{test}");
    let other = other.args([&test, "--exact", "--nocapture"]);
    let output = other.env(ASKED, "1").env("RUST_BACKTRACE", "0").output();
    let output = output.expect("it can run once more");
    Some(String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn another_process_has_the_same_trace() {
    let trace = format!("trace {:x}", run(7).0);
    match said("another_process_has_the_same_trace") {
        Some(said) => assert!(said.contains(&trace), "{trace} is not in: {said}"),
        None => eprintln!("{trace}"),
    }
}

#[test]
fn failure_is_shrunk_to_the_faults_that_matter() {
    let Some(said) = said("failure_is_shrunk_to_the_faults_that_matter") else {
        let counts = for_schedules(0..100, &Mix::everything(2, ms(1_000)), |seed, schedule| {
            let mut pair = Pair::quick(seed);
            pair.world.follow(schedule);
            pair.world.watch(ms(1_000), |world, _| {
                assert!(world.node(NodeId(1)).boot.life < 3, "it has lived twice");
            });
            pair.world.counts()
        });
        panic!("it has never lived twice:\n{counts}");
    };
    let (_, end) = said.split_once("it failed with seed ").expect(&said);
    let (schedule, end) = end.split_once("to see it again:").expect(&said);
    // Two lives end by two faults, whatever else there was.
    assert!(schedule.contains("does with 2 of its "), "{said}");
    assert_eq!(schedule.matches(": node 1 is down").count(), 2, "{said}");
    let command =
        "cargo test -p greenroom-sim world::runs::failure_is_shrunk_to_the_faults_that_matter";
    assert!(end.contains(command), "{said}");
    // The first run, and the smallest one; those between them are nobody's business.
    assert_eq!(said.matches("it has lived twice").count(), 2, "{said}");
}

#[test]
fn after_each_step_the_world_can_be_looked_at() {
    let mut pair = Pair::quick(8);
    pair.send([1, 2]);
    let mut seen = Vec::new();
    pair.world
        .watch(ms(10), |world, node| seen.push((world.now(), node)));
    assert_eq!(seen, [(ms(1), pair.b); 2]);
}

/// Wants to be woken now, for ever.
struct Stuck;

impl Machine for Stuck {
    type Input = Received<()>;
    type Output = Effect<(), ()>;

    fn handle(&mut self, _: Duration, _: Received<()>) {}

    fn handle_timeout(&mut self, _: Duration) {}

    fn poll_output(&mut self) -> Option<Effect<(), ()>> {
        Some(Effect::Close(NodeId(0)))
    }

    fn next_deadline(&self) -> Option<Duration> {
        None
    }
}

impl Node for Stuck {
    type Message = ();
    type Event = ();
    type Record = ();

    fn received(received: Received<()>) -> Received<()> {
        received
    }

    fn effect(output: Effect<(), ()>) -> Effect<(), ()> {
        output
    }
}

#[test]
#[should_panic(expected = "node 0 goes on for ever at 0ns")]
fn machine_that_never_comes_to_an_end_is_named() {
    World::new(6, Link::datagram(ms(1)..ms(2))).add(|_| Stuck);
}

#[test]
fn schedules_are_over_in_time_and_their_faults_overlap() {
    let time = ms(10_000);
    let mix = Mix::new(5, time).with(6, |draw| Fault::Clog(draw.node(), draw.node()));
    let mut swizzled = 0;
    for seed in 0..1_000 {
        let schedule = mix.draw(seed);
        let times = schedule.into_iter().map(|it| (it.at, it.at + it.lasts));
        let times: Vec<_> = times.collect();
        assert!(times.iter().all(|(_, end)| *end <= time), "{schedule}");
        // One that begins later is over before.
        let pairs = times.iter().zip(times.iter().skip(1));
        swizzled += usize::from(pairs.filter(|(a, b)| b.1 < a.1).count() > 1);
    }
    assert!(swizzled > 100, "{swizzled}");
}
