//! An actor that counts and sums the numbers it receives.

use std::ops::Range;

use greenroom::prelude::*;

use crate::check::{BoxError, check_eq};

/// The count and wrapping sum of a sequence of numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Count {
    messages: u64,
    sum: u64,
}

impl Count {
    /// Returns the count and sum of `numbers`.
    pub fn from_range(numbers: Range<u64>) -> Self {
        let mut count = Self::default();
        numbers.for_each(|number| count.add(number));
        count
    }

    /// Adds `number` to the sum and increments the count.
    #[inline]
    pub fn add(&mut self, number: u64) {
        self.messages += 1;
        self.sum = self.sum.wrapping_add(number);
    }

    /// Returns the combined count and sum of `self` and `other`.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        Self {
            messages: self.messages + other.messages,
            sum: self.sum.wrapping_add(other.sum),
        }
    }

    /// Returns how many numbers were counted.
    pub fn messages(self) -> u64 {
        self.messages
    }

    /// Checks for lost, duplicated or altered messages by comparing with `expected`.
    ///
    /// # Errors
    ///
    /// Fails if the count or the sum differs.
    pub fn verify(self, expected: Self) -> Result<(), BoxError> {
        check_eq("handled messages", self.messages, expected.messages)?;
        check_eq("sum of message values", self.sum, expected.sum)
    }
}

/// The messages of a [`Counter`].
#[derive(Debug)]
pub enum CounterMsg {
    /// A number to count.
    Add(u64),
    /// A request to return and reset the count. Messages from one sender are handled in order, so
    /// the reply confirms that the sender's earlier tells were handled.
    Take(Reply<Count>),
}

/// An actor that counts and sums the numbers it receives.
#[derive(Debug, Default)]
pub struct Counter(Count);

impl Counter {
    /// Creates a counter that starts at `count`.
    pub fn with_count(count: Count) -> Self {
        Self(count)
    }
}

impl Actor for Counter {
    type Msg = CounterMsg;

    async fn handle(&mut self, message: CounterMsg, _: &mut Context<Self>) -> ActorResult {
        match message {
            CounterMsg::Add(number) => self.0.add(number),
            CounterMsg::Take(reply) => reply.send(std::mem::take(&mut self.0)),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verify_detects_lost_duplicated_and_altered_messages() {
        let expected = Count::from_range(0..10);
        assert!(
            Count::from_range(0..4)
                .merge(Count::from_range(4..10))
                .verify(expected)
                .is_ok()
        );
        assert!(
            Count::from_range(0..9).verify(expected).is_err(),
            "a lost message should be detected"
        );
        assert!(
            expected
                .merge(Count::from_range(0..1))
                .verify(expected)
                .is_err(),
            "a duplicated message should be detected"
        );
        assert!(
            Count::from_range(1..11).verify(expected).is_err(),
            "altered values should be detected"
        );
    }
}
