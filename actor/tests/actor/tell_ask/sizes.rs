//! Size limits for types that applications store and pass around in large numbers.

use std::mem::size_of;

use greenroom::prelude::*;
use greenroom::{ActorId, ActorPath, ServiceKey};

const WORD: usize = size_of::<usize>();

#[test]
fn references_are_two_words() {
    assert_eq!(size_of::<ActorRef<u64>>(), 2 * WORD);
    assert_eq!(size_of::<Option<ActorRef<[u64; 100]>>>(), 2 * WORD);
}

#[test]
fn reply_is_no_larger_than_a_reference() {
    assert!(size_of::<Reply<u64>>() <= 2 * WORD);
    assert!(
        size_of::<Reply<[u64; 100]>>() <= 2 * WORD,
        "the size should not depend on the reply type"
    );
    assert!(size_of::<Option<Reply<u64>>>() <= 2 * WORD);
}

#[test]
fn tell_future_adds_at_most_six_words_to_its_message() {
    assert!(size_of::<greenroom::Tell<'_, [u64; 100]>>() <= size_of::<[u64; 100]>() + 6 * WORD);
    assert!(size_of::<greenroom::Tell<'_, Box<u64>>>() <= 6 * WORD);
}

#[test]
fn identifiers_and_stop_reasons_are_small() {
    assert_eq!(size_of::<ActorId>(), 8);
    assert_eq!(size_of::<ActorPath>(), 2 * WORD);
    assert_eq!(size_of::<ServiceKey<u64>>(), 2 * WORD);
    assert_eq!(size_of::<Failure>(), WORD);
    assert!(size_of::<StopReason>() <= 2 * WORD);
}

#[test]
fn errors_add_at_most_one_word_to_the_returned_message() {
    assert!(size_of::<SendError<[u64; 8]>>() <= size_of::<[u64; 8]>() + WORD);
    assert!(size_of::<TrySendError<[u64; 8]>>() <= size_of::<[u64; 8]>() + WORD);
    assert!(size_of::<AskError>() <= 4 * WORD);
}
