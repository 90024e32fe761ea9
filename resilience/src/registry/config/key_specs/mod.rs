//! The definitions of all configuration keys. The parser, the JSON schema and the table in the
//! documentation are derived from them.

use super::field_spec::{FieldSpec, ValueType};

mod breaker;
mod hedge;
mod limits;
mod overload;
mod retry;
mod timeouts;

const SCHEDULES: ValueType = ValueType::Enum(&["exponential", "fibonacci"]);
const JITTERS: ValueType = ValueType::Enum(&["full", "equal", "decorrelated", "none"]);

/// The keys grouped by policy, from the outermost policy to the innermost.
const FIELDS: &[&[FieldSpec]] = &[
    timeouts::TIMEOUT,
    retry::RETRY,
    breaker::CIRCUIT_BREAKER,
    overload::THROTTLE,
    limits::RATE_LIMIT,
    limits::BULKHEAD,
    overload::LOAD_SHED,
    overload::ADAPTIVE_CONCURRENCY,
    timeouts::ATTEMPT_TIMEOUT,
    hedge::HEDGE,
];

pub(super) fn all() -> impl Iterator<Item = &'static FieldSpec> {
    FIELDS.iter().copied().flatten()
}
