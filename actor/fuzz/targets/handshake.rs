//! Fuzzes the session state machine with a sequence of frames, starting at the handshake.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| greenroom_actor::remote::fuzzing::handshake(bytes));
