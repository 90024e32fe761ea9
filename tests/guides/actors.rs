//! The pages of `docs/actors`.
