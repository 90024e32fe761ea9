//! Fuzzes the frame decoder with the raw bytes of a connection.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| greenroom_actor::remote::fuzzing::frames(bytes));
