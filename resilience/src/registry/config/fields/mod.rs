//! Every setting that a file can have. The reader, the JSON schema and the table of the docs all
//! come from here.

use super::field::{FieldSpec, ValueType};

mod attempts;
mod breaker;
mod limits;
mod overload;

const SCHEDULES: ValueType = ValueType::Enum(&["exponential", "fibonacci"]);
const JITTERS: ValueType = ValueType::Enum(&["full", "equal", "decorrelated", "none"]);

/// By policy, in the order in which a pipeline from a file has them.
const FIELDS: &[&[FieldSpec]] = &[
    attempts::TIMEOUT,
    attempts::RETRY,
    breaker::CIRCUIT_BREAKER,
    overload::THROTTLE,
    limits::RATE_LIMIT,
    limits::BULKHEAD,
    overload::LOAD_SHED,
    overload::ADAPTIVE_CONCURRENCY,
    attempts::ATTEMPT_TIMEOUT,
    attempts::HEDGE,
];

pub(super) fn all() -> impl Iterator<Item = &'static FieldSpec> {
    FIELDS.iter().copied().flatten()
}
