//! Settings of a circuit breaker.

use ValueType::{Count, Duration, Number, Off, Table};

use crate::registry::config::field::{FieldSpec, ValueType};
use crate::registry::config::fields::{JITTERS, SCHEDULES};

const ON_CANCEL: ValueType = ValueType::Enum(&["ignore", "success", "failure"]);

pub(super) const CIRCUIT_BREAKER: &[FieldSpec] = &[
    FieldSpec {
        path: "circuit_breaker",
        types: &[Table, Off],
        default: None,
        description: "stops calling a service that fails",
    },
    FieldSpec {
        path: "circuit_breaker.failure_rate",
        types: &[Number, Off],
        default: Some("0.5"),
        description: "the share of failures that opens it; half of the calls is no accident",
    },
    FieldSpec {
        path: "circuit_breaker.consecutive_failures",
        types: &[Count, Off],
        default: None,
        description: "so many failures in a row open it too",
    },
    FieldSpec {
        path: "circuit_breaker.slow_calls",
        types: &[Table, Off],
        default: None,
        description: "slow calls open it too; both of its settings are to be said. What a call waits \
                for its turn counts",
    },
    FieldSpec {
        path: "circuit_breaker.slow_calls.duration_threshold",
        types: &[Duration],
        default: None,
        description: "what is slow",
    },
    FieldSpec {
        path: "circuit_breaker.slow_calls.rate_threshold",
        types: &[Number],
        default: None,
        description: "the share of slow calls that opens it",
    },
    FieldSpec {
        path: "circuit_breaker.window",
        types: &[Duration, Count],
        default: Some("\"10s\""),
        description: "which calls count: those within a time, or the last so many. About what a human \
                would wait",
    },
    FieldSpec {
        path: "circuit_breaker.min_calls",
        types: &[Count],
        default: Some("20"),
        description: "below which a rate means nothing; with fewer, one unlucky call is a large share",
    },
    FieldSpec {
        path: "circuit_breaker.open_duration",
        types: &[Duration, Table],
        default: Some("{ min = \"5s\", max = \"60s\" }"),
        description: "how long it stays open: a time is exactly that, each time; a table lets it grow, \
                so that a service that stays down is asked less and less",
    },
    FieldSpec {
        path: "circuit_breaker.open_duration.schedule",
        types: &[SCHEDULES],
        default: Some("\"exponential\""),
        description: "how the open time grows from one opening to the next",
    },
    FieldSpec {
        path: "circuit_breaker.open_duration.min",
        types: &[Duration],
        default: Some("\"5s\""),
        description: "the first open time, at most",
    },
    FieldSpec {
        path: "circuit_breaker.open_duration.max",
        types: &[Duration],
        default: Some("\"60s\""),
        description: "the longest open time; a service that is well again is found out within it",
    },
    FieldSpec {
        path: "circuit_breaker.open_duration.factor",
        types: &[Number, Off],
        default: None,
        description: "what an exponential open time is multiplied by: 2 unless set",
    },
    FieldSpec {
        path: "circuit_breaker.open_duration.jitter",
        types: &[JITTERS],
        default: Some("\"equal\""),
        description: "callers don't all come back together, and none at once",
    },
    FieldSpec {
        path: "circuit_breaker.max_retry_after",
        types: &[Duration],
        default: Some("\"5m\""),
        description: "how far a `Retry-After` can lengthen the open time; a mistake must not shut \
                callers out for a day",
    },
    FieldSpec {
        path: "circuit_breaker.half_open",
        types: &[Table],
        default: Some("{ calls = 10 }"),
        description: "how recovery is probed; set exactly one of `calls` and `ramp`",
    },
    FieldSpec {
        path: "circuit_breaker.half_open.calls",
        types: &[Count, Off],
        default: None,
        description: "the number of trial calls; a single success proves little",
    },
    FieldSpec {
        path: "circuit_breaker.half_open.ramp",
        types: &[Duration, Off],
        default: None,
        description: "the interval between steps that admit a growing fraction of calls",
    },
    FieldSpec {
        path: "circuit_breaker.half_open_timeout",
        types: &[Duration],
        default: Some("\"60s\""),
        description: "how long it waits for its trial calls; those that never end would keep all out",
    },
    FieldSpec {
        path: "circuit_breaker.on_cancel",
        types: &[ON_CANCEL],
        default: Some("\"ignore\""),
        description: "how a dropped call counts; a caller that goes away says nothing about the service",
    },
];
