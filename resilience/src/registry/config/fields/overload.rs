//! Settings of what limits calls by how the service does.

use ValueType::{Bool, Count, Duration, Number, Off, Table};

use crate::registry::config::field::{FieldSpec, ValueType};

const ALGORITHMS: ValueType = ValueType::Enum(&["aimd", "vegas", "gradient2"]);

pub(super) const THROTTLE: &[FieldSpec] = &[
    FieldSpec {
        path: "throttle",
        types: &[Table, Off],
        default: None,
        description: "does not make calls that the service would refuse anyhow",
    },
    FieldSpec {
        path: "throttle.factor",
        types: &[Number],
        default: Some("2.0"),
        description: "how many calls are made for each that is accepted; twice as many, so that \
                recovery is noticed soon",
    },
    FieldSpec {
        path: "throttle.window",
        types: &[Duration],
        default: Some("\"2m\""),
        description: "how far back calls count, as in the book on site reliability",
    },
    FieldSpec {
        path: "throttle.min_calls",
        types: &[Count],
        default: Some("10"),
        description: "below which nothing is throttled; with fewer, one unlucky call is a large \
                share",
    },
    FieldSpec {
        path: "throttle.per_criticality",
        types: &[Bool],
        default: Some("true"),
        description: "each class of criticality by itself: of a service that refuses the less \
                critical calls only those are throttled",
    },
];

pub(super) const LOAD_SHED: &[FieldSpec] = &[
    FieldSpec {
        path: "load_shed",
        types: &[Table, Off],
        default: None,
        description: "refuses the least critical calls first; one of `target_delay` and \
                `max_in_flight` is to be said",
    },
    FieldSpec {
        path: "load_shed.target_delay",
        types: &[Duration, Off],
        default: None,
        description: "how long calls may wait at the policies before, on the long run",
    },
    FieldSpec {
        path: "load_shed.interval",
        types: &[Duration, Off],
        default: None,
        description: "for how long all have to wait longer before any is shed: 100 ms unless set, \
                some round trips",
    },
    FieldSpec {
        path: "load_shed.max_in_flight",
        types: &[Count, Off],
        default: None,
        description: "how many calls inside are a utilization of 1; marks that are not the default \
                are set in code",
    },
];

pub(super) const ADAPTIVE_CONCURRENCY: &[FieldSpec] = &[
    FieldSpec {
        path: "adaptive_concurrency",
        types: &[Table, Off],
        default: None,
        description: "finds by itself how many calls may run at once",
    },
    FieldSpec {
        path: "adaptive_concurrency.algorithm",
        types: &[ALGORITHMS],
        default: None,
        description: "to be said: `aimd` follows failures and `latency_threshold`, \
                `vegas` and `gradient2` how long calls take",
    },
    FieldSpec {
        path: "adaptive_concurrency.min_limit",
        types: &[Count],
        default: Some("4"),
        description: "the least that the limit can be; with fewer calls there is too little to \
                measure",
    },
    FieldSpec {
        path: "adaptive_concurrency.max_limit",
        types: &[Count],
        default: Some("200"),
        description: "the most; few services serve more at once",
    },
    FieldSpec {
        path: "adaptive_concurrency.initial_limit",
        types: &[Count],
        default: Some("20"),
        description: "the limit at the beginning",
    },
    FieldSpec {
        path: "adaptive_concurrency.window",
        types: &[Duration],
        default: Some("\"100ms\""),
        description: "for how long calls are measured before the limit changes",
    },
    FieldSpec {
        path: "adaptive_concurrency.failure_rate",
        types: &[Number],
        default: Some("0.1"),
        description: "the share of failures at which the limit falls, whatever the algorithm says",
    },
    FieldSpec {
        path: "adaptive_concurrency.latency_threshold",
        types: &[Duration, Off],
        default: None,
        description: "with `aimd`: the limit falls when calls take longer on average",
    },
];
