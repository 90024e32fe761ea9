//! Tests of determinism, schedule sampling and shrinking, and livelock detection.

use std::env;
use std::process::Command;

use greenroom_machine::Machine;
use greenroom_sim::{FaultMix, Node, World, for_schedules, for_seeds};

use super::*;

/// Runs a scenario with all kinds of faults. Returns the trace hash and the delivered messages.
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

/// The environment variable that marks a subprocess started by `subprocess_stderr`.
const SUBPROCESS_VAR: &str = "GREENROOM_SIM_SUBPROCESS";

/// Runs `test` in a subprocess with the environment `variables`, and returns its stderr. Returns
/// `None` inside that subprocess.
fn subprocess_stderr(test: &str, variables: &[(&str, &str)]) -> Option<String> {
    if env::var_os(SUBPROCESS_VAR).is_some() {
        return None;
    }

    let mut command = Command::new(env::current_exe().expect("the test binary has a path"));
    let test = format!("world::runs::{test}");
    let command = command.args([&test, "--exact", "--nocapture"]);
    let output = command
        .env(SUBPROCESS_VAR, "1")
        .env("RUST_BACKTRACE", "0")
        .envs(variables.iter().copied())
        .output();

    let output = output.expect("the test binary can be spawned");
    Some(String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn another_process_has_the_same_trace() {
    let trace = format!("trace {:x}", run(7).0);
    match subprocess_stderr("another_process_has_the_same_trace", &[]) {
        Some(stderr) => assert!(stderr.contains(&trace), "{trace} is not in: {stderr}"),
        None => eprintln!("{trace}"),
    }
}

#[test]
fn environment_selects_the_seeds() {
    let count = ("GREENROOM_SEEDS", "3");
    let first = ("GREENROOM_FIRST_SEED", "40");
    let cases: [(&[_], _); 3] = [
        (&[count], "[5, 6, 7]"),
        (&[count, first], "[40, 41, 42]"),
        (&[count, first, ("GREENROOM_SEED", "9")], "[9]"),
    ];

    for (variables, expected) in cases {
        let Some(stderr) = subprocess_stderr("environment_selects_the_seeds", variables) else {
            let mut seeds = Vec::new();
            for_seeds(5..7, |seed| seeds.push(seed));
            return eprintln!("{seeds:?}");
        };

        assert_eq!(stderr.trim(), expected, "{variables:?}");
    }
}

#[test]
fn failure_is_shrunk_to_the_faults_that_matter() {
    let Some(stderr) = subprocess_stderr("failure_is_shrunk_to_the_faults_that_matter", &[]) else {
        let coverage = for_schedules(0..100, &FaultMix::all(2, ms(1_000)), |seed, schedule| {
            let mut pair = Pair::with_fixed_delay(seed);
            pair.world.apply_schedule(schedule);

            pair.world.run_with_check(ms(1_000), |world, _| {
                assert!(
                    world.node(NodeId(1)).boot.boot_count < 3,
                    "node 1 restarted twice"
                );
            });

            pair.world.coverage()
        });

        panic!("expected a schedule that restarts node 1 twice:\n{coverage}");
    };

    let (_, rest) = stderr.split_once("failed with seed ").expect(&stderr);
    let (schedule, rest) = rest.split_once("to reproduce:").expect(&stderr);

    // Two restarts need exactly two faults, whatever else the schedule contained.
    assert!(schedule.contains("shrunk to 2 of "), "{stderr}");
    assert_eq!(schedule.matches(": node 1 is down").count(), 2, "{stderr}");

    let command = "cargo test world::runs::failure_is_shrunk_to_the_faults_that_matter";
    assert!(rest.contains(command), "{stderr}");
    assert_eq!(rest.contains("--features long"), cfg!(feature = "long"));

    // Only the original run and the minimal run print their panic. Shrinking runs are silent.
    assert_eq!(stderr.matches("restarted twice").count(), 2, "{stderr}");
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

/// A state machine that livelocks by producing outputs forever.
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
#[should_panic(expected = "livelock: node 0 keeps running at 0ns")]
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

        // Count faults that start later but end earlier than their predecessor.
        let pairs = times.iter().zip(times.iter().skip(1));
        swizzled += usize::from(pairs.filter(|(a, b)| b.1 < a.1).count() > 1);
    }

    assert!(swizzled > 100, "{swizzled}");
}
