//! Settings of what limits calls by number.

use ValueType::{Count, Duration, Off, Table};

use crate::registry::config::field::{FieldSpec, ValueType};

const RATE_LIMIT_KINDS: ValueType = ValueType::Enum(&["token_bucket", "sliding_window"]);
const QUEUE_ORDERS: ValueType = ValueType::Enum(&["fifo", "lifo"]);

pub(super) const RATE_LIMIT: &[FieldSpec] = &[
    FieldSpec {
        path: "rate_limit",
        types: &[Table, Off],
        default: None,
        description: "lets so many calls start in a time",
    },
    FieldSpec {
        path: "rate_limit.permits",
        types: &[Count],
        default: None,
        description: "how many; to be said, as it is a property of what is called",
    },
    FieldSpec {
        path: "rate_limit.period",
        types: &[Duration],
        default: Some("\"1s\""),
        description: "in which time; rates are mostly given by the second",
    },
    FieldSpec {
        path: "rate_limit.kind",
        types: &[RATE_LIMIT_KINDS],
        default: Some("\"token_bucket\""),
        description: "a sliding window is exact and remembers each call, a bucket one number",
    },
    FieldSpec {
        path: "rate_limit.burst",
        types: &[Count, Off],
        default: None,
        description: "what a token bucket holds: as much as `permits` unless set",
    },
    FieldSpec {
        path: "rate_limit.max_wait",
        types: &[Duration],
        default: Some("\"0s\""),
        description: "how long a call may wait for its turn; a wait nobody asked for looks like a slow \
                service",
    },
];

pub(super) const BULKHEAD: &[FieldSpec] = &[
    FieldSpec {
        path: "bulkhead",
        types: &[Table, Off],
        default: None,
        description: "limits how many calls run at once",
    },
    FieldSpec {
        path: "bulkhead.max_concurrent_calls",
        types: &[Count],
        default: None,
        description: "how many; to be said, as it is a property of what is called",
    },
    FieldSpec {
        path: "bulkhead.max_queued",
        types: &[Count],
        default: Some("0"),
        description: "how many may wait; of use only where calls are short against patience",
    },
    FieldSpec {
        path: "bulkhead.max_wait",
        types: &[Duration, Off],
        default: None,
        description: "how long; to be said where there is a queue, as it is a part of the caller's \
                patience",
    },
    FieldSpec {
        path: "bulkhead.order",
        types: &[QUEUE_ORDERS],
        default: Some("\"fifo\""),
        description: "who is served first; `lifo` for overload, where fifo serves each just as it \
                gives up",
    },
];
