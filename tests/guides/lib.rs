//! Compiles and runs the Rust code of the guides, as doctests.

#[cfg(doctest)]
mod actors;
#[cfg(doctest)]
mod others;
#[cfg(doctest)]
mod resilience;
