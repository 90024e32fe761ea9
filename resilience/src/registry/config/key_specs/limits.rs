//! Configuration keys for the rate limiter and the bulkhead.

use ValueType::{Count, Duration, Off, Table};

use crate::registry::config::field_spec::{FieldSpec, ValueType};

const RATE_LIMIT_KINDS: ValueType = ValueType::Enum(&["token_bucket", "sliding_window"]);
const QUEUE_ORDERS: ValueType = ValueType::Enum(&["fifo", "lifo"]);

pub(super) const RATE_LIMIT: &[FieldSpec] = &[
    FieldSpec {
        path: "rate_limit",
        types: &[Table, Off],
        default: None,
        description: "Limits the number of calls that start per period",
    },
    FieldSpec {
        path: "rate_limit.permits",
        types: &[Count],
        default: None,
        description: "The number of permits per period. Required, because it depends on the \
                      service",
    },
    FieldSpec {
        path: "rate_limit.period",
        types: &[Duration],
        default: Some("\"1s\""),
        description: "The period that `permits` applies to",
    },
    FieldSpec {
        path: "rate_limit.kind",
        types: &[RATE_LIMIT_KINDS],
        default: Some("\"token_bucket\""),
        description: "The algorithm. A sliding window is exact but stores every call, while a \
                      token bucket stores a single number",
    },
    FieldSpec {
        path: "rate_limit.burst",
        types: &[Count, Off],
        default: None,
        description: "The capacity of the token bucket. Default: the value of `permits`",
    },
    FieldSpec {
        path: "rate_limit.max_wait",
        types: &[Duration],
        default: Some("\"0s\""),
        description: "How long a call may wait for a permit. By default calls do not wait, \
                      because an unexpected wait looks like a slow service",
    },
];

pub(super) const BULKHEAD: &[FieldSpec] = &[
    FieldSpec {
        path: "bulkhead",
        types: &[Table, Off],
        default: None,
        description: "Limits the number of concurrent calls",
    },
    FieldSpec {
        path: "bulkhead.max_concurrent_calls",
        types: &[Count],
        default: None,
        description: "The maximum number of concurrent calls. Required, because it depends on \
                      the service",
    },
    FieldSpec {
        path: "bulkhead.max_queued",
        types: &[Count],
        default: Some("0"),
        description: "The maximum number of calls waiting for a permit. A queue helps only if \
                      calls are much shorter than the caller's timeout",
    },
    FieldSpec {
        path: "bulkhead.max_wait",
        types: &[Duration, Off],
        default: None,
        description: "How long a call may wait in the queue. Required if there is a queue, \
                      because it depends on the caller's timeout",
    },
    FieldSpec {
        path: "bulkhead.order",
        types: &[QUEUE_ORDERS],
        default: Some("\"fifo\""),
        description: "The order in which queued calls get permits. Use `lifo` under overload, \
                      where `fifo` serves each call just as its caller gives up",
    },
];
