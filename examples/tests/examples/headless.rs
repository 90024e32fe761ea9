//! Checks that the examples run non-interactively and report the result in their exit code.

use std::process::Output;

use greenroom_support::programs;

const SHORT_EXAMPLES: [&str; 9] = [
    "axum_tower",
    "backpressure",
    "counter",
    "pool",
    "resilient_client",
    "simulate_machine",
    "stash_and_timers",
    "supervision",
    "test_kit",
];

fn run(name: &str, arguments: &[&str]) -> Output {
    let mut program = programs::example(name);
    program.args(arguments).output().expect("run the example")
}

#[test]
fn short_examples_pass_in_headless_mode() {
    for name in SHORT_EXAMPLES {
        let output = run(name, &["--headless", "--seconds", "0"]);
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{name}: {stdout}{stderr}");

        let last = format!("{name}: all checks passed; rounds: 1\n");
        assert!(stdout.ends_with(&last), "{name}: {stdout}");
    }
}

#[test]
fn scenario_repeats_for_the_requested_duration() {
    let output = run("test_kit", &["--headless", "--seconds", "1"]);
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}");

    let rounds = stdout.trim_end().rsplit(' ').next();
    let rounds = rounds.and_then(|rounds| rounds.parse::<u64>().ok());
    assert!(rounds.is_some_and(|rounds| rounds > 1), "{stdout}");
}

#[test]
fn unknown_option_is_a_usage_error() {
    for name in SHORT_EXAMPLES.iter().chain(&["http_service", "wordcount"]) {
        assert_eq!(run(name, &["--headles"]).status.code(), Some(2), "{name}");
    }
}
