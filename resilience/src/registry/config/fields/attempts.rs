//! Settings of what makes attempts, and ends them.

use ValueType::{Bool, Count, Duration, Number, Off, Table};

use crate::registry::config::field::{FieldSpec, ValueType};
use crate::registry::config::fields::{JITTERS, SCHEDULES};

pub(super) const TIMEOUT: &[FieldSpec] = &[
    FieldSpec {
        path: "idempotent",
        types: &[Bool],
        default: None,
        description: "whether a call may have its effect twice; to be said where there are `retry` and \
                `attempt_timeout`, since nobody else knows",
    },
    FieldSpec {
        path: "timeout",
        types: &[Duration, Off],
        default: None,
        description: "ends the whole call, with all its attempts and pauses",
    },
];

pub(super) const RETRY: &[FieldSpec] = &[
    FieldSpec {
        path: "retry",
        types: &[Table, Off],
        default: None,
        description: "repeats what may be repeated",
    },
    FieldSpec {
        path: "retry.max_attempts",
        types: &[Count],
        default: Some("3"),
        description: "attempts in all, the first one included; a passing fault is over by the third",
    },
    FieldSpec {
        path: "retry.backoff",
        types: &[Duration, Table],
        default: Some("{ min = \"50ms\", max = \"1s\" }"),
        description: "the pauses: a time is up to the same for each, with full jitter; a table lets \
                them grow",
    },
    FieldSpec {
        path: "retry.backoff.schedule",
        types: &[SCHEDULES],
        default: Some("\"exponential\""),
        description: "how the pauses grow; doubling is the customary",
    },
    FieldSpec {
        path: "retry.backoff.min",
        types: &[Duration],
        default: Some("\"50ms\""),
        description: "the first pause, at most: long against a round trip, short against patience",
    },
    FieldSpec {
        path: "retry.backoff.max",
        types: &[Duration],
        default: Some("\"1s\""),
        description: "the longest pause; behind a longer one there is rarely anybody who still waits",
    },
    FieldSpec {
        path: "retry.backoff.factor",
        types: &[Number, Off],
        default: None,
        description: "what an exponential pause is multiplied by: 2 unless set",
    },
    FieldSpec {
        path: "retry.backoff.jitter",
        types: &[JITTERS],
        default: Some("\"full\""),
        description: "callers that failed together come back apart",
    },
    FieldSpec {
        path: "retry.max_elapsed",
        types: &[Duration, Off],
        default: None,
        description: "within which a repeat begins; attempts and deadline are bounds already",
    },
    FieldSpec {
        path: "retry.budget",
        types: &[Table, Off],
        default: Some("{}"),
        description: "how many repeats all calls together may cause; without one, a service that is \
                down gets a multiple of its load",
    },
    FieldSpec {
        path: "retry.budget.ratio",
        types: &[Number],
        default: Some("0.2"),
        description: "of the calls of the last 10 s",
    },
    FieldSpec {
        path: "retry.budget.min_per_second",
        types: &[Count],
        default: Some("3"),
        description: "at least so many, so that a quiet client can repeat at all",
    },
    FieldSpec {
        path: "retry.max_retry_after",
        types: &[Duration],
        default: Some("\"30s\""),
        description: "the longest `Retry-After` that is waited for; a wrong one must not park callers",
    },
];

pub(super) const ATTEMPT_TIMEOUT: &[FieldSpec] = &[FieldSpec {
    path: "attempt_timeout",
    types: &[Duration, Off],
    default: None,
    description: "ends one attempt",
}];

pub(super) const HEDGE: &[FieldSpec] = &[
    FieldSpec {
        path: "hedge",
        types: &[Table, Off],
        default: None,
        description: "begins another attempt beside one that does not answer, if `idempotent` is \
                true; one of `delay` and `quantile` is to be said",
    },
    FieldSpec {
        path: "hedge.delay",
        types: &[Duration, Off],
        default: None,
        description: "after this time",
    },
    FieldSpec {
        path: "hedge.quantile",
        types: &[Number, Off],
        default: None,
        description: "after the time within which this share of the calls had their answers",
    },
    FieldSpec {
        path: "hedge.min_delay",
        types: &[Duration],
        default: Some("\"1ms\""),
        description: "the shortest time that a quantile gives; as exact as timers are",
    },
    FieldSpec {
        path: "hedge.max_attempts",
        types: &[Count],
        default: Some("2"),
        description: "attempts at once, the first one included; the second catches nearly all that \
                the first was unlucky with",
    },
    FieldSpec {
        path: "hedge.budget",
        types: &[Table, Off],
        default: None,
        description: "how many hedges all calls together may cause; not to be said beside a `retry`, \
                whose budget is that of both",
    },
    FieldSpec {
        path: "hedge.budget.ratio",
        types: &[Number],
        default: None,
        description: "of the calls of the last 10 s: 0.2 unless set",
    },
    FieldSpec {
        path: "hedge.budget.min_per_second",
        types: &[Count],
        default: None,
        description: "at least so many, so that a quiet client can hedge at all: 3 unless set",
    },
];
