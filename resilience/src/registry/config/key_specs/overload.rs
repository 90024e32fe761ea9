//! Configuration keys for throttling, load shedding and adaptive concurrency.

use ValueType::{Bool, Count, Duration, Number, Off, Table};

use crate::registry::config::field_spec::{FieldSpec, ValueType};

const ALGORITHMS: ValueType = ValueType::Enum(&["aimd", "vegas", "gradient2"]);

pub(super) const THROTTLE: &[FieldSpec] = &[
    FieldSpec {
        path: "throttle",
        types: &[Table, Off],
        default: None,
        description: "Client-side adaptive throttling: locally rejects calls that the service is \
                      likely to refuse",
    },
    FieldSpec {
        path: "throttle.factor",
        types: &[Number],
        default: Some("2.0"),
        description: "The number of calls sent for each call that the service accepts. The \
                      default detects recovery quickly",
    },
    FieldSpec {
        path: "throttle.window",
        types: &[Duration],
        default: Some("\"2m\""),
        description: "The period over which calls are counted. The default comes from Google's \
                      Site Reliability Engineering book",
    },
    FieldSpec {
        path: "throttle.min_calls",
        types: &[Count],
        default: Some("10"),
        description: "The minimum number of calls in the window before throttling starts, so \
                      that a single failure cannot dominate the rate",
    },
    FieldSpec {
        path: "throttle.per_criticality",
        types: &[Bool],
        default: Some("true"),
        description: "Whether each criticality is tracked separately. If the service refuses \
                      only less critical calls, only those are then throttled",
    },
];

pub(super) const LOAD_SHED: &[FieldSpec] = &[
    FieldSpec {
        path: "load_shed",
        types: &[Table, Off],
        default: None,
        description: "Rejects the least critical calls first under overload. Set exactly one of \
                      `target_delay` and `max_in_flight`",
    },
    FieldSpec {
        path: "load_shed.target_delay",
        types: &[Duration, Off],
        default: None,
        description: "The CoDel target: the acceptable sustained queue delay in the outer \
                      policies",
    },
    FieldSpec {
        path: "load_shed.interval",
        types: &[Duration, Off],
        default: None,
        description: "The CoDel interval: how long the queue delay must stay above \
                      `target_delay` before calls are shed. It should span a few round trips. \
                      Default: 100 ms",
    },
    FieldSpec {
        path: "load_shed.max_in_flight",
        types: &[Count, Off],
        default: None,
        description: "The number of calls in flight that corresponds to a utilization of 1. \
                      Custom watermarks can be set only in code",
    },
];

pub(super) const ADAPTIVE_CONCURRENCY: &[FieldSpec] = &[
    FieldSpec {
        path: "adaptive_concurrency",
        types: &[Table, Off],
        default: None,
        description: "Adjusts the concurrency limit automatically",
    },
    FieldSpec {
        path: "adaptive_concurrency.algorithm",
        types: &[ALGORITHMS],
        default: None,
        description: "The limit algorithm. Required. `aimd` reacts to failures and \
                      `latency_threshold`, while `vegas` and `gradient2` react to latency",
    },
    FieldSpec {
        path: "adaptive_concurrency.min_limit",
        types: &[Count],
        default: Some("4"),
        description: "The lower bound of the limit. A limit below the default gives too few \
                      samples",
    },
    FieldSpec {
        path: "adaptive_concurrency.max_limit",
        types: &[Count],
        default: Some("200"),
        description: "The upper bound of the limit. Few services handle more concurrent calls \
                      than the default",
    },
    FieldSpec {
        path: "adaptive_concurrency.initial_limit",
        types: &[Count],
        default: Some("20"),
        description: "The limit before the first adjustment",
    },
    FieldSpec {
        path: "adaptive_concurrency.window",
        types: &[Duration],
        default: Some("\"100ms\""),
        description: "The sampling period between adjustments of the limit",
    },
    FieldSpec {
        path: "adaptive_concurrency.failure_rate",
        types: &[Number],
        default: Some("0.1"),
        description: "The fraction of failed calls at which the limit decreases, regardless of \
                      the algorithm",
    },
    FieldSpec {
        path: "adaptive_concurrency.latency_threshold",
        types: &[Duration, Off],
        default: None,
        description: "The average latency above which the limit decreases. Valid only with \
                      `aimd`",
    },
];
