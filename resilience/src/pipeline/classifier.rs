//! [`Classify`]: decides which results the policies count as failures.

use std::time::Duration;

use crate::classification::Classification;

/// A classifier that maps the result of an attempt to a [`Classification`].
///
/// Implemented for every closure of type `Fn(&Result<T, E>) -> Classification`.
///
/// A panic in a classifier propagates to the caller of the pipeline. The call's permits are
/// released as if the call had been dropped.
pub trait Classify<T, E> {
    /// Returns the classification of `result`.
    fn classify(&self, result: &Result<T, E>) -> Classification;

    /// Returns the retry delay that the service requested in `result`, like HTTP's `Retry-After`.
    /// Default: `None`.
    fn retry_after(&self, result: &Result<T, E>) -> Option<Duration> {
        let _ = result;
        None
    }
}

/// The default classifier: `Ok` is a success and `Err` is a failure with an unknown outcome. See
/// [`Classification::from_result`].
#[derive(Debug, Clone, Copy, Default)]
pub struct Unclassified;

impl<T, E> Classify<T, E> for Unclassified {
    #[inline]
    fn classify(&self, result: &Result<T, E>) -> Classification {
        Classification::from_result(result)
    }
}

impl<T, E, F: Fn(&Result<T, E>) -> Classification> Classify<T, E> for F {
    fn classify(&self, result: &Result<T, E>) -> Classification {
        self(result)
    }
}

/// A classifier combined with a closure that extracts the retry delay requested by the service.
/// Created by [`CallBuilder::retry_after`](super::CallBuilder::retry_after).
#[derive(Debug, Clone, Copy)]
pub struct RetryAfter<K, H> {
    pub(crate) classifier: K,
    pub(crate) extract: H,
}

impl<T, E, K, H> Classify<T, E> for RetryAfter<K, H>
where
    K: Classify<T, E>,
    H: Fn(&Result<T, E>) -> Option<Duration>,
{
    fn classify(&self, result: &Result<T, E>) -> Classification {
        self.classifier.classify(result)
    }

    fn retry_after(&self, result: &Result<T, E>) -> Option<Duration> {
        (self.extract)(result)
    }
}
