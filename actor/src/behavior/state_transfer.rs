//! [`StateTransfer`]: how a sharded actor takes its state along.

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;

/// The two hooks with which a sharded actor takes its state along when its shard moves. See
/// [`Actor::state_transfer`](crate::Actor::state_transfer).
pub struct StateTransfer<A> {
    /// Erased, because only remoting, which is a higher layer, can name the type.
    pub(crate) state_type: Box<dyn Any + Send>,
    pub(crate) actor: PhantomData<fn(&mut A)>,
}

impl<A> fmt::Debug for StateTransfer<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateTransfer").finish_non_exhaustive()
    }
}
