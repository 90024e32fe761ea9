//! Timeouts for a whole call and for each attempt. This module contains only documentation;
//! configure timeouts on a [`Pipeline`](crate::Pipeline).
//!
#![doc = include_str!("../../../docs/resilience/timeout.md")]
