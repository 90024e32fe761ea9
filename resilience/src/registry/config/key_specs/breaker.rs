//! Configuration keys for the circuit breaker.

use ValueType::{Count, Duration, Number, Off, Table};

use crate::registry::config::field_spec::{FieldSpec, ValueType};
use crate::registry::config::key_specs::{JITTERS, SCHEDULES};

const ON_CANCEL: ValueType = ValueType::Enum(&["ignore", "success", "failure"]);

pub(super) const CIRCUIT_BREAKER: &[FieldSpec] = &[
    FieldSpec {
        path: "circuit_breaker",
        types: &[Table, Off],
        default: None,
        description: "Rejects calls while the service is failing",
    },
    FieldSpec {
        path: "circuit_breaker.failure_rate",
        types: &[Number, Off],
        default: Some("0.5"),
        description: "The fraction of failed calls at which the breaker opens. The default is \
                      high enough to rule out sporadic failures",
    },
    FieldSpec {
        path: "circuit_breaker.consecutive_failures",
        types: &[Count, Off],
        default: None,
        description: "The number of consecutive failures that opens the breaker, regardless of \
                      the failure rate",
    },
    FieldSpec {
        path: "circuit_breaker.slow_calls",
        types: &[Table, Off],
        default: None,
        description: "Also opens the breaker when too many calls are slow. Both keys are \
                      required. Time spent waiting for a permit counts toward a call's duration",
    },
    FieldSpec {
        path: "circuit_breaker.slow_calls.duration_threshold",
        types: &[Duration],
        default: None,
        description: "The duration above which a call counts as slow",
    },
    FieldSpec {
        path: "circuit_breaker.slow_calls.rate_threshold",
        types: &[Number],
        default: None,
        description: "The fraction of slow calls at which the breaker opens",
    },
    FieldSpec {
        path: "circuit_breaker.window",
        types: &[Duration, Count],
        default: None,
        description: "The sliding window: a duration for a time-based window, or a number of \
                      calls for a count-based window. Default: the last 10 s, or the last \
                      `min_calls` calls if fewer completed in that time",
    },
    FieldSpec {
        path: "circuit_breaker.min_calls",
        types: &[Count],
        default: Some("20"),
        description: "The minimum number of calls in the window before rates are evaluated, so \
                      that a single failure cannot dominate the rate",
    },
    FieldSpec {
        path: "circuit_breaker.open_duration",
        types: &[Duration, Table],
        default: Some("{ min = \"5s\", max = \"60s\" }"),
        description: "How long the breaker stays open. A duration is used exactly, and a table \
                      gives a growing backoff, so that a service that stays down is probed less \
                      often",
    },
    FieldSpec {
        path: "circuit_breaker.open_duration.schedule",
        types: &[SCHEDULES],
        default: Some("\"exponential\""),
        description: "How the open duration grows each time the breaker reopens",
    },
    FieldSpec {
        path: "circuit_breaker.open_duration.min",
        types: &[Duration],
        default: Some("\"5s\""),
        description: "The first open duration, before jitter",
    },
    FieldSpec {
        path: "circuit_breaker.open_duration.max",
        types: &[Duration],
        default: Some("\"60s\""),
        description: "The maximum open duration, which bounds the time to detect recovery",
    },
    FieldSpec {
        path: "circuit_breaker.open_duration.factor",
        types: &[Number, Off],
        default: None,
        description: "The multiplier of an exponential open duration. Default: 2",
    },
    FieldSpec {
        path: "circuit_breaker.open_duration.jitter",
        types: &[JITTERS],
        default: Some("\"equal\""),
        description: "The randomization of the open duration. With the default, clients probe at \
                      different times and none probes immediately",
    },
    FieldSpec {
        path: "circuit_breaker.max_retry_after",
        types: &[Duration],
        default: Some("\"5m\""),
        description: "The longest open duration that a `Retry-After` can cause, so that a bad \
                      value cannot block callers for a day",
    },
    FieldSpec {
        path: "circuit_breaker.half_open",
        types: &[Table],
        default: Some("{ calls = 10 }"),
        description: "How the half-open breaker probes for recovery. Set exactly one of `calls` \
                      and `ramp`",
    },
    FieldSpec {
        path: "circuit_breaker.half_open.calls",
        types: &[Count, Off],
        default: None,
        description: "The number of trial calls. A single success is weak evidence of recovery",
    },
    FieldSpec {
        path: "circuit_breaker.half_open.ramp",
        types: &[Duration, Off],
        default: None,
        description: "The interval between steps that admit a growing fraction of calls",
    },
    FieldSpec {
        path: "circuit_breaker.half_open_timeout",
        types: &[Duration],
        default: None,
        description: "How long the half-open breaker waits for its trial calls, so that hanging \
                      trial calls cannot block all others. Default: 60 s, or as long as the \
                      timeouts let a call take if that is longer",
    },
    FieldSpec {
        path: "circuit_breaker.on_cancel",
        types: &[ON_CANCEL],
        default: Some("\"ignore\""),
        description: "How a canceled call is recorded. By default it is ignored, because \
                      cancellation does not indicate the health of the service",
    },
];
