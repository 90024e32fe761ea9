//! Integration tests of the protocols as hosted by actors.

mod choreography;
mod disk;
mod entities;
mod events;
mod fatal;
mod inspect;
mod journal;
mod log;
mod membership;
mod operations;
#[cfg(feature = "postgres")]
mod postgres;
mod saga;
mod two_phase;
mod values;
