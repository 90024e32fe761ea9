//! Configuration keys for hedging.

use ValueType::{Count, Duration, Number, Off, Table};

use crate::registry::config::field_spec::{FieldSpec, ValueType};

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
                      that a low-traffic client can still hedge. Default: 3, and a reserve for \
                      all attempts of one call",
    },
];
