//! [`Classify`]: decides which results the policies count as failures.

use std::any::{Any, type_name};
use std::time::Duration;

use super::pipeline::Shared;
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

    /// Returns whether `result` is a refusal that the service also gives to the repeat of a request
    /// that it has accepted, like HTTP's 409 and 412. Default: `false`.
    ///
    /// If another attempt of the call may have had an effect, the caller never gets such a result.
    /// The call goes on as after a [conflict](Classification::Conflict), or else fails with
    /// [`RepeatRefused`](super::RejectReason::RepeatRefused).
    fn may_answer_repeat(&self, result: &Result<T, E>) -> bool {
        let _ = result;
        false
    }

    /// Returns `error` if the pipeline's [`fails_when`](super::PipelineBuilder::fails_when) should
    /// classify it, instead of [`classify`](Self::classify). Default: `None`.
    fn defer_to_pipeline<'e>(&self, error: &'e E) -> Option<&'e dyn Any> {
        let _ = error;
        None
    }
}

impl Shared {
    /// Classifies `result` with the call's `classifier`, unless that defers to this pipeline.
    #[inline]
    pub(super) fn classify<T, E>(
        &self,
        classifier: &impl Classify<T, E>,
        result: &Result<T, E>,
    ) -> Classification {
        if let Err(error) = result
            && let Some(error) = classifier.defer_to_pipeline(error)
        {
            return self.error_classifiers.classify(error, type_name::<E>());
        }

        classifier.classify(result)
    }

    /// Like [`classify`](Self::classify), but returns `None` for an error that no rule covers.
    pub(super) fn classify_by_rule<T, E>(
        &self,
        classifier: &impl Classify<T, E>,
        result: &Result<T, E>,
    ) -> Option<Classification> {
        match result
            .as_ref()
            .err()
            .and_then(|error| classifier.defer_to_pipeline(error))
        {
            Some(error) => self.error_classifiers.look_up(error),
            None => Some(classifier.classify(result)),
        }
    }
}

/// The classifier of a call that has none of its own: `Ok` is a success, and the pipeline's
/// [`fails_when`](super::PipelineBuilder::fails_when) decides about an `Err`. By default, that is a
/// failure with an unknown outcome.
///
/// The pipeline selects its rule by the type of the error, which therefore must be `'static`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Unclassified;

impl<T, E: 'static> Classify<T, E> for Unclassified {
    #[inline]
    fn classify(&self, result: &Result<T, E>) -> Classification {
        Classification::from_result(result)
    }

    fn defer_to_pipeline<'e>(&self, error: &'e E) -> Option<&'e dyn Any> {
        Some(error)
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

    fn may_answer_repeat(&self, result: &Result<T, E>) -> bool {
        self.classifier.may_answer_repeat(result)
    }

    fn defer_to_pipeline<'e>(&self, error: &'e E) -> Option<&'e dyn Any> {
        self.classifier.defer_to_pipeline(error)
    }
}
