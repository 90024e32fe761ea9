//! Fails a test in which an actor has panicked, unless the test expects it.

use crate::process::{Panics, TestScope};

/// Declares that an actor panics in the current test, with a message that contains `text`.
///
/// The test then fails if none does. Any number of such panics are accepted, before and after this
/// call, while other panics still fail the test.
///
/// # Panics
///
/// Panics if called outside a test of the test kit.
///
/// # Examples
///
/// ```
/// # use greenroom::prelude::*;
/// # use greenroom::testkit;
/// # struct Parser;
/// # #[actor] impl Parser {
/// #     #[message] fn parse(&self, text: String) -> u8 { text.parse().expect("not a number") }
/// # }
/// testkit::run(1, async |system| {
///     let parser = system.spawn("parser", || Parser).await.unwrap();
///
///     testkit::expect_panic("not a number");
///     assert!(parser.parse("x".to_owned()).await.is_err());
///     assert_eq!(parser.parse("7".to_owned()).await.unwrap(), 7);
/// });
/// ```
#[track_caller]
pub fn expect_panic(text: &str) {
    current_scope().with_panics(|panics| panics.expected.push(text.to_owned()));
}

/// Lets the current test pass whether or not its actors panic, as one with random faults must.
/// Otherwise prefer [`expect_panic`].
///
/// # Panics
///
/// Panics if called outside a test of the test kit.
#[track_caller]
pub fn allow_panics() {
    current_scope().with_panics(|panics| panics.are_allowed = true);
}

#[track_caller]
fn current_scope() -> TestScope {
    TestScope::current().expect("must be called inside `testkit::run` or `testkit::run_cluster`")
}

/// Runs `test`, and then panics unless the panics of its actors are those that it expects.
pub(super) fn checking_panics<T>(seed: u64, test: impl FnOnce() -> T) -> T {
    let scope = TestScope::default();
    let output = scope.enter(test);
    check(seed, &scope.with_panics(std::mem::take));
    output
}

fn check(seed: u64, panics: &Panics) {
    let Panics {
        caught,
        expected,
        are_allowed,
    } = panics;

    let is_expected = |message: &&String| expected.iter().any(|text| message.contains(text));
    if !are_allowed && let Some(message) = caught.iter().find(|message| !is_expected(message)) {
        panic!(
            "an actor panicked (seed {seed}): {message}\n\
             If the test expects that, call `testkit::expect_panic`."
        );
    }

    for text in expected {
        assert!(
            caught.iter().any(|message| message.contains(text)),
            "expected an actor to panic with {text:?}, but none did (seed {seed})"
        );
    }
}
