//! The pages of `docs/resilience`.
