//! Compiles and runs the Rust code of the guides and of the API reference, as doctests.

#[cfg(doctest)]
mod actors;
#[cfg(doctest)]
mod cluster;
#[cfg(doctest)]
mod entities;
#[cfg(doctest)]
mod others;
#[cfg(doctest)]
mod reference {
    include!(concat!(env!("OUT_DIR"), "/reference.rs"));
}
#[cfg(doctest)]
mod resilience;
