#!/usr/bin/env bash
# croner 5.1.2 documents that with `FixedTimeRule::NoWildcard`, a step makes an interval job, which
# skips the times in a DST gap. A step of 1 does not, although a step of 2 does.
# Seen: on 2026-03-29 in Berlin, `30 2-3/1 * * *` fires at 03:00 instead of 03:30.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir src
cat >Cargo.toml <<'EOF'
[package]
name = "finding"
edition = "2024"

[dependencies]
croner = { version = "=5.1.2", default-features = false, features = ["jiff", "std"] }
jiff = { version = "=1.1.1", default-features = false, features = ["std", "tzdb-bundle-always"] }
EOF
cat >src/main.rs <<'EOF'
use croner::parser::{CronParser, FixedTimeRule};

fn first_tick(expression: &str) -> String {
    let zone = jiff::tz::TimeZoneDatabase::bundled().get("Europe/Berlin").unwrap();
    let start: jiff::Timestamp = "2026-03-29T00:00:00Z".parse().unwrap();
    let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard);
    let cron = parser.build().parse(expression).unwrap();
    let tick = cron.find_next_occurrence(&start.to_zoned_datetime(zone), false);
    tick.unwrap().time().to_string()
}

fn main() {
    assert_eq!(first_tick("30 2-4/2 * * *"), "04:30:00");
    assert_eq!(first_tick("30 2-3/1 * * *"), "03:00:00");
}
EOF
cargo run --quiet
echo "confirmed"
