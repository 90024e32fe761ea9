//! [`PipelineName`]: a pipeline's name in a form that is cheap to clone.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

const INLINE_CAPACITY: usize = 16;

/// The name of the pipeline that rejected a call. Cheap to clone. Dereferences to `str`.
// Updating a reference count took a fifth of a rejection's time, and more with several threads.
// smol_str avoids that too, but copying its unaligned payload cost as much as it saved.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct PipelineName(Repr);

#[derive(Clone, PartialEq, Eq)]
#[repr(u64)]
enum Repr {
    /// A short name, padded with `0xff`, which never occurs in UTF-8.
    Inline([u8; INLINE_CAPACITY]),
    Shared(Arc<str>),
}

impl PipelineName {
    /// The empty name, for a policy that is used without a pipeline.
    pub(super) const NONE: Self = Self(Repr::Inline([0xff; INLINE_CAPACITY]));

    pub(super) fn new(name: &Arc<str>) -> Self {
        if name.len() > INLINE_CAPACITY {
            return Self(Repr::Shared(Arc::clone(name)));
        }

        let mut bytes = [0xff; INLINE_CAPACITY];
        bytes[..name.len()].copy_from_slice(name.as_bytes());
        Self(Repr::Inline(bytes))
    }
}

impl Deref for PipelineName {
    type Target = str;

    fn deref(&self) -> &str {
        match &self.0 {
            Repr::Inline(bytes) => bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid()),
            Repr::Shared(name) => name,
        }
    }
}

impl fmt::Debug for PipelineName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

impl fmt::Display for PipelineName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_around_the_inline_capacity_are_preserved() {
        for len in 0..=INLINE_CAPACITY + 1 {
            for name in ["x".repeat(len), "x".repeat(len) + "é"] {
                assert_eq!(*PipelineName::new(&name.as_str().into()), name);
            }
        }
    }
}
