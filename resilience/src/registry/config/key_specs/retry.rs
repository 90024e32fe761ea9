//! Configuration keys for retries.

use ValueType::{Count, Duration, Number, Off, Table};

use crate::registry::config::field_spec::{FieldSpec, ValueType};
use crate::registry::config::key_specs::{JITTERS, SCHEDULES};

pub(super) const RETRY: &[FieldSpec] = &[
    FieldSpec {
        path: "retry",
        types: &[Table, Off],
        default: None,
        description: "Retries failed attempts that are safe to retry",
    },
    FieldSpec {
        path: "retry.max_attempts",
        types: &[Count],
        default: Some("3"),
        description: "The maximum number of attempts, including the first. A transient fault has \
                      usually cleared by the third",
    },
    FieldSpec {
        path: "retry.backoff",
        types: &[Duration, Table],
        default: Some("{ min = \"50ms\", max = \"1s\" }"),
        description: "The delay between attempts. A duration gives a constant backoff with full \
                      jitter, and a table gives a growing backoff",
    },
    FieldSpec {
        path: "retry.backoff.schedule",
        types: &[SCHEDULES],
        default: Some("\"exponential\""),
        description: "How the delay grows from one retry to the next",
    },
    FieldSpec {
        path: "retry.backoff.min",
        types: &[Duration],
        default: Some("\"50ms\""),
        description: "The first delay, before jitter. It should be longer than a round trip and \
                      much shorter than the caller's timeout",
    },
    FieldSpec {
        path: "retry.backoff.max",
        types: &[Duration],
        default: Some("\"1s\""),
        description: "The maximum delay. Callers rarely wait longer than the default",
    },
    FieldSpec {
        path: "retry.backoff.factor",
        types: &[Number, Off],
        default: None,
        description: "The multiplier of an exponential backoff. Default: 2",
    },
    FieldSpec {
        path: "retry.backoff.jitter",
        types: &[JITTERS],
        default: Some("\"full\""),
        description: "The randomization of delays, which keeps callers that failed together from \
                      retrying together",
    },
    FieldSpec {
        path: "retry.max_elapsed",
        types: &[Duration, Off],
        default: None,
        description: "The time after the start of the first attempt beyond which no retry \
                      starts. Optional, because `max_attempts` and the deadline already bound \
                      retries",
    },
    FieldSpec {
        path: "retry.budget",
        types: &[Table, Off],
        default: Some("{}"),
        description: "The limit on retries across all calls. Without a budget, retries multiply \
                      the load on a failing service",
    },
    FieldSpec {
        path: "retry.budget.ratio",
        types: &[Number],
        default: Some("0.2"),
        description: "The maximum number of retries as a fraction of the calls in the last 10 s",
    },
    FieldSpec {
        path: "retry.budget.min_per_second",
        types: &[Count],
        default: None,
        description: "The number of retries per second allowed regardless of `ratio`, so that a \
                      low-traffic client can still retry. Default: 3, and a reserve for all \
                      attempts of one call",
    },
    FieldSpec {
        path: "retry.max_retry_after",
        types: &[Duration],
        default: Some("\"30s\""),
        description: "The longest `Retry-After` delay that a retry waits for, so that a bad \
                      value cannot stall callers",
    },
];
