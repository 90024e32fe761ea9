//! A cluster under load, with slow nodes and impatient callers.

mod availability;
mod deadlines;
mod isolation;
mod overload;
