//! Cron schedules, whose time zone database `cargo test` does not build.

use std::time::{Duration, UNIX_EPOCH};

use greenroom::durable::Schedule;

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;

/// Midnight UTC on Sundays of 2026. On the first two, Berlin changes its clocks at 01:00 UTC.
const MARCH_29: u64 = 1_774_742_400;
const OCTOBER_25: u64 = 1_792_886_400;
const NOVEMBER_1: u64 = OCTOBER_25 + 7 * DAY;

#[test]
fn ticks_follow_crontab_in_berlin() {
    // The expected ticks are in minutes after the start.
    let cases: [(&str, u64, &[u64]); 7] = [
        // 02:30 does not exist, so it fires at 03:00 CEST.
        ("30 2 * * *", MARCH_29, &[60, 24 * 60 + 30]),
        ("30 2,14 * * *", MARCH_29, &[60, 12 * 60 + 30]),
        // 02:30 exists twice, and fires once.
        ("30 2 * * *", OCTOBER_25, &[30, 25 * 60 + 30]),
        ("30 * * * *", OCTOBER_25, &[30, 90, 150]),
        // Day 1 is Monday.
        ("0 1 * * 1", NOVEMBER_1, &[24 * 60, 8 * 24 * 60]),
        // Monday the 2nd, Wednesday the 4th and Monday the 9th.
        (
            "0 1 4 * 1",
            NOVEMBER_1,
            &[24 * 60, 3 * 24 * 60, 8 * 24 * 60],
        ),
        ("0 0,20 1 * * *", NOVEMBER_1, &[20, 24 * 60]),
    ];
    for (expression, start, expected) in cases {
        let schedule = Schedule::cron(expression, "Europe/Berlin").unwrap();
        let start = UNIX_EPOCH + Duration::from_secs(start);
        let ticks = std::iter::successors(Some(start), |it| schedule.first_tick(*it).ok());
        let minutes = ticks.map(|it| it.duration_since(start).unwrap().as_secs() / 60);
        let minutes: Vec<_> = minutes.skip(1).take(expected.len()).collect();
        assert_eq!(minutes, expected, "{expression}");
    }
}

#[test]
fn unusable_schedules_are_explained() {
    let cases = [
        ("61 * * * *", "UTC", "cannot parse the cron expression"),
        ("* * * * *", "Europe/Nowhere", "unknown time zone"),
        ("0 0 30 2 *", "UTC", "no tick"),
    ];
    for (expression, zone, expected) in cases {
        let tick = Schedule::cron(expression, zone).and_then(|it| it.first_tick(UNIX_EPOCH));
        let error = tick.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
