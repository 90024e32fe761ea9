//! [`ReplyTypes`]: how `#[entity]` tells the schema test what each handler and task returns.

use std::marker::PhantomData;

#[cfg(feature = "testkit")]
use greenroom::codec::reflection::StoredType;
#[cfg(feature = "testkit")]
use serde::Serialize;
#[cfg(feature = "testkit")]
use serde::de::DeserializeOwned;

#[cfg(feature = "testkit")]
use crate::attempt::StepError;

/// The reply type of each variant of a command.
#[derive(Debug, Default)]
pub struct ReplyTypes {
    /// The stored name of each variant, with that type.
    #[cfg(feature = "testkit")]
    pub by_variant: Vec<(&'static str, StoredType)>,
}

/// The return type `R`. Where its own functions do not apply, those of [`SkipReplyType`] do.
#[derive(Debug)]
pub struct ReplyType<R>(PhantomData<R>);

#[cfg(feature = "testkit")]
impl<R: Serialize + DeserializeOwned> ReplyType<R> {
    /// Adds the reply of a handler.
    pub fn add_handler(variant: &'static str, types: &mut ReplyTypes) {
        types.by_variant.push((variant, StoredType::of::<R>()));
    }
}

#[cfg(feature = "testkit")]
impl<R: Serialize + DeserializeOwned> ReplyType<Result<R, StepError>> {
    /// Adds the result of a task.
    pub fn add_task(variant: &'static str, types: &mut ReplyTypes) {
        ReplyType::<R>::add_handler(variant, types);
    }
}

/// Applies without the test kit, and to an invalid type, for which the compiler already reports an
/// error.
pub trait SkipReplyType {
    /// Does nothing.
    fn add_handler(_: &'static str, _: &mut ReplyTypes) {}

    /// Does nothing.
    fn add_task(_: &'static str, _: &mut ReplyTypes) {}
}

impl<R> SkipReplyType for ReplyType<R> {}
