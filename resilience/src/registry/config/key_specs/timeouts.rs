//! Configuration keys for the call and attempt timeouts, and for idempotence.

use ValueType::{Bool, Duration, Off};

use crate::registry::config::field_spec::{FieldSpec, ValueType};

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

pub(super) const ATTEMPT_TIMEOUT: &[FieldSpec] = &[FieldSpec {
    path: "attempt_timeout",
    types: &[Duration, Off],
    default: None,
    description: "The timeout of each attempt",
}];
