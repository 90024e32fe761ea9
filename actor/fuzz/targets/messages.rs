//! Fuzzes the decoder of message bodies, including embedded replies and actor references.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| greenroom_actor::remote::fuzzing::messages(bytes));
