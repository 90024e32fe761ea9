//! [`ErrorClassifiers`]: classifies errors by their type, for all calls of a pipeline or a breaker.

use std::any::{Any, TypeId, type_name};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;

use crate::classification::Classification;
use crate::logging;

/// One classifier for each error type. The calls of a pipeline can have any type, so the classifier
/// of an error is looked up when a call fails.
///
/// Clones share their classifiers, so that a registry can add one to pipelines that already exist.
#[derive(Clone, Default)]
pub(crate) struct ErrorClassifiers(Arc<Table>);

#[derive(Default)]
struct Table {
    entries: ArcSwap<Vec<Entry>>,
    has_warned: AtomicBool,
}

#[derive(Clone)]
struct Entry {
    error_type: TypeId,
    error_name: &'static str,
    /// Returns `None` for an error of another type.
    classify: Arc<ClassifyFound>,
}

type ClassifyFound = dyn Fn(Found<'_>) -> Option<Classification> + Send + Sync;

/// Where a classifier looks for its type.
#[derive(Clone, Copy)]
enum Found<'a> {
    Itself(&'a dyn Any),
    Inside(&'a anyhow::Error),
}

impl ErrorClassifiers {
    /// Sets the classifier for errors of type `E`, also in all clones.
    pub(crate) fn insert<E: fmt::Display + fmt::Debug + Send + Sync + 'static>(
        &self,
        classify: impl Fn(&E) -> Classification + Send + Sync + 'static,
    ) {
        let entry = Entry {
            error_type: TypeId::of::<E>(),
            error_name: type_name::<E>(),
            classify: Arc::new(move |found| match found {
                Found::Itself(error) => error.downcast_ref().map(&classify),
                Found::Inside(wrapper) => wrapper.downcast_ref().map(&classify),
            }),
        };

        self.0.entries.rcu(|entries| {
            let mut entries = Vec::clone(entries);
            entries.retain(|other| other.error_type != entry.error_type);
            entries.push(entry.clone());
            entries
        });
    }

    /// Returns a copy that shares nothing with this table.
    pub(crate) fn detached(&self) -> Self {
        let copy = Self::default();
        copy.0.entries.store(self.0.entries.load_full());
        copy
    }

    /// Classifies `error`, or returns `None` if its type has no classifier.
    pub(crate) fn look_up(&self, error: &dyn Any) -> Option<Classification> {
        let entries = self.0.entries.load();
        let look_up = |found| entries.iter().find_map(|entry| (entry.classify)(found));

        let wrapper = error.downcast_ref::<anyhow::Error>();
        look_up(Found::Itself(error)).or_else(|| look_up(Found::Inside(wrapper?)))
    }

    /// Classifies `error`, whose type is called `error_name`. An error without a classifier has an
    /// unknown outcome.
    pub(crate) fn classify(&self, error: &dyn Any, error_name: &'static str) -> Classification {
        if let Some(classification) = self.look_up(error) {
            return classification;
        }

        // The compiler cannot see this mistake, because each call can have another type.
        if !self.0.entries.load().is_empty() && !self.0.has_warned.swap(true, Ordering::Relaxed) {
            logging::warn!(
                "an error of type `{error_name}` counts as a failure, because `fails_when` was \
                 given only for {self:?}; add one for this type"
            );
        }

        Classification::Unknown
    }
}

/// Converts the argument of a `fails_when` method to a classifier.
pub(crate) fn from_predicate<E>(is_failure: impl Fn(&E) -> bool) -> impl Fn(&E) -> Classification {
    move |error| {
        if is_failure(error) {
            Classification::Unknown
        } else {
            Classification::Success
        }
    }
}

/// Closures cannot be compared, so two tables are equal if they hold the same ones.
impl PartialEq for ErrorClassifiers {
    fn eq(&self, other: &Self) -> bool {
        let ours = self.0.entries.load();
        let theirs = other.0.entries.load();
        Arc::ptr_eq(&ours, &theirs) || (ours.is_empty() && theirs.is_empty())
    }
}

impl fmt::Debug for ErrorClassifiers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.0.entries.load();
        let names = entries.iter().map(|entry| entry.error_name);
        f.debug_list().entries(names).finish()
    }
}
