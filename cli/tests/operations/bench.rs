//! `greenroom bench`.

use greenroom_harness::{Cli, assert_contains};

const SHORT: &str = "bench --duration 5ms --rounds 2";

#[tokio::test]
async fn bench_reports_each_combination_as_json_a_table_or_a_chart() {
    let cli = Cli::default();
    let line = format!("{SHORT} --senders 1,3 --size 8,1024 --capacity 1,64 --threads 1");
    let report = cli.json(&line).await;
    assert_eq!(report["threads"], 1);

    let cases = report["cases"].as_array().unwrap();
    assert_eq!(cases.len(), 8);

    let last = ["senders", "size", "capacity"].map(|key| cases[7][key].as_u64().unwrap());
    assert_eq!(last, [3, 1_024, 64]);

    for summary in cases.iter().flat_map(|case| [&case["tell"], &case["ask"]]) {
        let [rate, p50, p99, p999] =
            ["per_second", "p50_ns", "p99_ns", "p999_ns"].map(|key| summary[key].as_u64().unwrap());
        assert!(
            rate > 0 && 0 < p50 && p50 <= p99 && p99 <= p999,
            "{summary}"
        );
    }

    assert_contains(
        &cli.ok(SHORT).await,
        &["PER SECOND", "tell  4 ", "ask   1 "],
    );

    let chart = cli.ok(&format!("{SHORT} --chart")).await;
    assert_contains(
        &chart,
        &["ASKS PER SECOND", "senders 4, size 8", &"█".repeat(40)],
    );
}

#[tokio::test]
async fn bench_refuses_what_it_cannot_measure() {
    let cli = Cli::default();
    cli.fails(
        "bench --size 1024 --capacity 2000000",
        &["lower --capacity"],
    )
    .await;

    for (option, reason) in [
        ("--size 100", "power of two"),
        ("--senders 0", "1..=10000"),
        ("--duration 0s", "from 1 ms"),
        ("--chart --json", "cannot be used with"),
    ] {
        let output = cli
            .command(&format!("bench {option}"))
            .output()
            .await
            .unwrap();
        assert_eq!(output.status.code(), Some(2), "{option}");
        assert_contains(&String::from_utf8_lossy(&output.stderr), &[reason]);
    }
}
