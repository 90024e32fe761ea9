//! Cron schedules, whose time zone database `cargo test` does not build.

use std::time::{Duration, UNIX_EPOCH};

use greenroom::durable::Schedule;

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;

/// Midnight UTC on Sundays of 2026. On the first two, Berlin changes its clocks at 01:00 UTC.
const MARCH_29: u64 = 1_774_742_400;
const OCTOBER_25: u64 = 1_792_886_400;
const NOVEMBER_1: u64 = OCTOBER_25 + 7 * DAY;

/// Timers store their expressions, so no row may change. The ticks are in minutes after the start.
const DIALECT: &[(&str, u64, &[u64])] = &[
    // The hour from minute 60 on is 03:00 CEST, and 02:30 does not exist.
    ("30 2 * * *", MARCH_29, &[60, days(1) + 30]),
    ("30 2,14 * * *", MARCH_29, &[60, 12 * 60 + 30]),
    ("30 2-3/1 * * *", MARCH_29, &[60, 90]),
    ("30 0-23 * * *", MARCH_29, &[30, 60, 90]),
    ("30 * * * *", MARCH_29, &[30, 90]),
    ("30 2-4/2 * * *", MARCH_29, &[150]),
    // Minutes 30 and 90 are both 02:30.
    ("30 2 * * *", OCTOBER_25, &[30, days(1) + 90]),
    ("30 2,14 * * *", OCTOBER_25, &[30, 13 * 60 + 30]),
    ("30 2-3/1 * * *", OCTOBER_25, &[30, 150]),
    ("30 0-23 * * *", OCTOBER_25, &[30, 150]),
    ("0 0-23 * * *", OCTOBER_25, &[120, 180]),
    ("30 * * * *", OCTOBER_25, &[30, 90, 150]),
    ("30 2-4/2 * * *", OCTOBER_25, &[30, 90, 210]),
    // The start is Sunday the 1st at 01:00 CET.
    ("0 1 * * 1", NOVEMBER_1, &[days(1), days(8)]),
    ("0 1 * * 0", NOVEMBER_1, &[days(7)]),
    ("0 1 * * 7", NOVEMBER_1, &[days(7)]),
    ("0 1 * DEC FRI-SAT", NOVEMBER_1, &[days(33), days(34)]),
    ("0 1 4 * 1", NOVEMBER_1, &[days(1), days(3), days(8)]),
    ("0 1 */2 * 1", NOVEMBER_1, &[days(1), days(2), days(4)]),
    ("0 1 */1 * MON", NOVEMBER_1, &[days(1), days(2), days(3)]),
    ("0 1 */2 * +MON", NOVEMBER_1, &[days(8), days(22)]),
    ("0 1 L * *", NOVEMBER_1, &[days(29), days(60)]),
    ("0 1 15W * *", NOVEMBER_1, &[days(15), days(44)]),
    ("0 1 * * 5#2", NOVEMBER_1, &[days(12), days(40)]),
    ("0 1 * * 5L", NOVEMBER_1, &[days(26), days(54)]),
    ("*/25 * * * *", NOVEMBER_1, &[25, 50, 60]),
    ("0 0,20 1 * * *", NOVEMBER_1, &[20, days(1)]),
    ("0 9 1 1 * *", NOVEMBER_1, &[9, days(30) + 9]),
    ("@daily", NOVEMBER_1, &[days(1) - 60, days(2) - 60]),
];

const fn days(count: u64) -> u64 {
    count * 24 * 60
}

#[test]
fn ticks_follow_crontab_in_berlin() {
    for &(expression, start, expected) in DIALECT {
        let schedule = Schedule::cron(expression, "Europe/Berlin").unwrap();
        let start = UNIX_EPOCH + Duration::from_secs(start);
        let ticks = std::iter::successors(Some(start), |time| schedule.first_tick(*time).ok());
        let minutes = ticks.map(|tick| tick.duration_since(start).unwrap().as_secs() / 60);
        let minutes: Vec<_> = minutes.skip(1).take(expected.len()).collect();
        assert_eq!(minutes, expected, "{expression}");
    }
}

#[test]
fn unusable_schedules_are_explained() {
    let cases = [
        ("61 * * * *", "UTC", "cannot parse the cron expression"),
        ("* * * * *", "Europe/Nowhere", "unknown time zone"),
        ("0 1 * * 5#2L", "UTC", "cannot parse"),
        ("0/10 * * * *", "UTC", "cannot parse"),
        ("0 0 9 1 1 * 2030", "UTC", "instead of a year"),
        ("0 0 30 2 *", "UTC", "no tick"),
    ];

    for (expression, zone, expected) in cases {
        let tick =
            Schedule::cron(expression, zone).and_then(|schedule| schedule.first_tick(UNIX_EPOCH));
        let error = tick.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
