//! Runs can be repeated, and end.

use std::env;
use std::process::Command;

use greenroom_machine::Machine;
use greenroom_sim::{FaultMix, Node, World, for_schedules, for_seeds};

use super::*;

/// A run with something of everything.
fn run(seed: u64) -> (u64, Vec<u32>) {
    let mut pair = Pair::new(seed, Link::datagram(ms(1)..ms(50)).loss(0.1));
    pair.world
        .apply_schedule(&FaultMix::all(2, ms(1_000)).sample(seed));
    for number in 0..100 {
        pair.send([number]);
        pair.persist([number]);
        pair.world.run(ms(10));
    }
    (pair.world.trace_hash(), pair.take_messages())
}

#[test]
fn run_is_determined_by_its_seed() {
    for_seeds(0..50, |seed| {
        assert_eq!(run(seed), run(seed));
        assert_ne!(run(seed), run(seed + 1));
    });
}

/// Set in a process that runs one of these tests for another one.
const SUBPROCESS_VAR: &str = "GREENROOM_SIM_ASKED";

/// What a test of this file says in a process of its own; `None` in that process.
fn subprocess_stderr(test: &str) -> Option<String> {
    if env::var_os(SUBPROCESS_VAR).is_some() {
        return None;
    }
    let mut command = Command::new(env::current_exe().expect("a test has a file"));
    let test = format!("world::runs::{test}");
    let command = command.args([&test, "--exact", "--nocapture"]);
    let output = command
        .env(SUBPROCESS_VAR, "1")
        .env("RUST_BACKTRACE", "0")
        .output();
    let output = output.expect("it can run once more");
    Some(String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn another_process_has_the_same_trace() {
    let trace = format!("trace {:x}", run(7).0);
    match subprocess_stderr("another_process_has_the_same_trace") {
        Some(stderr) => assert!(stderr.contains(&trace), "{trace} is not in: {stderr}"),
        None => eprintln!("{trace}"),
    }
}

#[test]
fn failure_is_shrunk_to_the_faults_that_matter() {
    let Some(stderr) = subprocess_stderr("failure_is_shrunk_to_the_faults_that_matter") else {
        let coverage = for_schedules(0..100, &FaultMix::all(2, ms(1_000)), |seed, schedule| {
            let mut pair = Pair::with_fixed_delay(seed);
            pair.world.apply_schedule(schedule);
            pair.world.run_with_check(ms(1_000), |world, _| {
                assert!(
                    world.node(NodeId(1)).boot.boot_count < 3,
                    "it has lived twice"
                );
            });
            pair.world.coverage()
        });
        panic!("it has never lived twice:\n{coverage}");
    };
    let (_, rest) = stderr.split_once("it failed with seed ").expect(&stderr);
    let (schedule, rest) = rest.split_once("to see it again:").expect(&stderr);
    // Two lives end by two faults, whatever else there was.
    assert!(schedule.contains("does with 2 of its "), "{stderr}");
    assert_eq!(schedule.matches(": node 1 is down").count(), 2, "{stderr}");
    let command = "cargo test world::runs::failure_is_shrunk_to_the_faults_that_matter";
    assert!(rest.contains(command), "{stderr}");
    // The first run, and the smallest one; those between them are nobody's business.
    assert_eq!(stderr.matches("it has lived twice").count(), 2, "{stderr}");
}

#[test]
fn check_is_called_after_each_step() {
    let mut pair = Pair::with_fixed_delay(8);
    pair.send([1, 2]);
    let mut seen = Vec::new();
    pair.world
        .run_with_check(ms(10), |world, node| seen.push((world.now(), node)));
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

    fn poll_timeout(&self) -> Option<Duration> {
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
fn livelock_panics_with_the_node_id() {
    World::new(6, Link::datagram(ms(1)..ms(2))).add(|_| Stuck);
}

#[test]
fn sampled_faults_end_in_time_and_overlap() {
    let duration = ms(10_000);
    let mix =
        FaultMix::new(5, duration).with(6, |sampler| Fault::Clog(sampler.node(), sampler.node()));
    let mut swizzled = 0;
    for seed in 0..1_000 {
        let schedule = mix.sample(seed);
        let times = schedule
            .into_iter()
            .map(|fault| (fault.at, fault.at + fault.duration));
        let times: Vec<_> = times.collect();
        assert!(
            times.iter().all(|(_, rest)| *rest <= duration),
            "{schedule}"
        );
        // One that begins later is over before.
        let pairs = times.iter().zip(times.iter().skip(1));
        swizzled += usize::from(pairs.filter(|(a, b)| b.1 < a.1).count() > 1);
    }
    assert!(swizzled > 100, "{swizzled}");
}
