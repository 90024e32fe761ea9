//! [`InboxSaga`]: the start of a saga or a signal, as a row of the inbox.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use greenroom::codec::{self, CodecError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::definition::SagaSignal;
use crate::relay::InboxMessage;
use crate::sagas::SagaName;
use crate::store::records::{Address, Destination, StoredSignal};

/// An [`InboxMessage`] for a saga with the input `I` that lacks only its content.
#[must_use = "call `start` or `signal` to get the message"]
pub struct InboxSaga<I> {
    name: Arc<str>,
    id: Arc<str>,
    version: u32,
    input: PhantomData<fn(I)>,
}

impl InboxMessage {
    /// Begins a message for the saga `id` among the sagas `name`.
    ///
    /// ```
    /// use greenroom::durable::InboxMessage;
    /// use greenroom::saga::{SagaName, SagaSignal};
    ///
    /// const ORDERS: SagaName<u64> = SagaName::new("orders");
    /// const APPROVED: SagaSignal<bool> = SagaSignal::new("approved");
    ///
    /// let start = InboxMessage::saga(ORDERS, "order-7").start(&1_500)?;
    /// let approval = InboxMessage::saga(ORDERS, "order-7").signal(APPROVED, &true)?;
    /// # Ok::<_, greenroom::Failure>(())
    /// ```
    pub fn saga<I, O>(name: impl Borrow<SagaName<I, O>>, id: &str) -> InboxSaga<I> {
        InboxSaga {
            name: name.borrow().as_str().into(),
            id: id.into(),
            version: 1,
            input: PhantomData,
        }
    }
}

impl<I: Serialize + DeserializeOwned> InboxSaga<I> {
    /// Sets the schema version of the input and the signals, which is the
    /// [version](super::SagaDefinitionBuilder::version) of the definition. Default: 1.
    pub const fn version(mut self, version: u32) -> Self {
        self.version = version;
        self
    }

    /// Returns the message that starts the saga. It is ignored if the saga exists with the same
    /// `input`, and parked if it has another.
    ///
    /// # Errors
    ///
    /// Fails unless the ID has 1 to 1,024 bytes, and the message can be encoded in 437,500.
    pub fn start(self, input: &I) -> Result<InboxMessage, CodecError> {
        let input = codec::encode(self.version, input);
        let input = input.map_err(|error| error.in_record("the input of a saga"))?;
        let to = Address {
            destination: Destination::Sagas(self.name),
            key: self.id,
        };
        InboxMessage::new(&to, input.into())
    }

    /// Returns the message that sends `signal` to the saga. It is parked wherever
    /// [`Sagas::signal`](super::Sagas::signal) would refuse it, for example after its timeout. If
    /// the saga has not started, it is retried like any message, and does not hold up the start.
    ///
    /// # Errors
    ///
    /// Same as [`start`](Self::start).
    pub fn signal<T: Serialize + DeserializeOwned>(
        self,
        signal: SagaSignal<T>,
        value: &T,
    ) -> Result<InboxMessage, CodecError> {
        let value = codec::encode(self.version, value);
        let signal = StoredSignal {
            name: signal.stored_name.to_owned(),
            value: value.map_err(|error| error.in_record("a signal"))?.into(),
        };
        let to = Address {
            destination: Destination::Signals(self.name),
            key: self.id,
        };
        InboxMessage::new(&to, signal.encode())
    }
}

impl<I> fmt::Debug for InboxSaga<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "InboxSaga({}/{})", self.name, self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_and_signal_of_format_1_keep_their_bytes() {
        let saga = || InboxMessage::saga(SagaName::<u8>::new("a"), "k").version(2);

        let start = saga().start(&7).unwrap();
        assert_eq!(
            start.as_bytes(),
            b"\x01\x92\x52\x50\x7a\x0e\xdd\x87\xb2\x01\x01a\x01k\x06\x83\x62g1\x02\x07"
        );

        let signal = saga().signal(SagaSignal::new("s"), &9_u8).unwrap();
        assert_eq!(
            signal.as_bytes(),
            b"\x01\x04\x46\x91\xa1\x5e\x7c\x87\xfe\x03\x01a\x01k\
              \x0a\x00\x01s\x06\x83\x62g1\x02\x09"
        );
    }
}
