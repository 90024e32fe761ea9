//! Configuration keys for timeouts, retries and hedging.

use ValueType::{Bool, Count, Duration, Number, Off, Table};

use crate::registry::config::field_spec::{FieldSpec, ValueType};
use crate::registry::config::fields::{JITTERS, SCHEDULES};

pub(super) const TIMEOUT: &[FieldSpec] = &[
    FieldSpec {
        path: "idempotent",
        types: &[Bool],
        default: None,
        description: "Whether calls are safe to execute more than once. Required with `hedge`, \
                      and with both `retry` and `attempt_timeout`, because it cannot be inferred",
    },
    FieldSpec {
        path: "timeout",
        types: &[Duration, Off],
        default: None,
        description: "The timeout of the whole call, including all attempts and backoff delays",
    },
];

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
        default: Some("3"),
        description: "The number of retries per second allowed regardless of `ratio`, so that a \
                      low-traffic client can still retry",
    },
    FieldSpec {
        path: "retry.max_retry_after",
        types: &[Duration],
        default: Some("\"30s\""),
        description: "The longest `Retry-After` delay that a retry waits for, so that a bad \
                      value cannot stall callers",
    },
];

pub(super) const ATTEMPT_TIMEOUT: &[FieldSpec] = &[FieldSpec {
    path: "attempt_timeout",
    types: &[Duration, Off],
    default: None,
    description: "The timeout of each attempt",
}];

pub(super) const HEDGE: &[FieldSpec] = &[
    FieldSpec {
        path: "hedge",
        types: &[Table, Off],
        default: None,
        description: "Starts another attempt concurrently with a slow one, for idempotent calls. \
                      Set exactly one of `delay` and `quantile`",
    },
    FieldSpec {
        path: "hedge.delay",
        types: &[Duration, Off],
        default: None,
        description: "The fixed delay before a hedged attempt starts",
    },
    FieldSpec {
        path: "hedge.quantile",
        types: &[Number, Off],
        default: None,
        description: "The quantile of observed latencies to use as the delay, such as 0.95 for \
                      p95",
    },
    FieldSpec {
        path: "hedge.min_delay",
        types: &[Duration],
        default: Some("\"1ms\""),
        description: "The minimum delay when `quantile` is used. The default matches the timer \
                      resolution",
    },
    FieldSpec {
        path: "hedge.max_attempts",
        types: &[Count],
        default: Some("2"),
        description: "The maximum number of concurrent attempts, including the first. A second \
                      attempt covers nearly all slow first attempts",
    },
    FieldSpec {
        path: "hedge.budget",
        types: &[Table, Off],
        default: None,
        description: "The limit on hedged attempts across all calls. Not allowed with `retry`, \
                      because hedged attempts then share the retry budget",
    },
    FieldSpec {
        path: "hedge.budget.ratio",
        types: &[Number],
        default: None,
        description: "The maximum number of hedged attempts as a fraction of the calls in the \
                      last 10 s. Default: 0.2",
    },
    FieldSpec {
        path: "hedge.budget.min_per_second",
        types: &[Count],
        default: None,
        description: "The number of hedged attempts per second allowed regardless of `ratio`, so \
                      that a low-traffic client can still hedge. Default: 3",
    },
];
