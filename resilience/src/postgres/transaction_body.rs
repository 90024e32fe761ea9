//! [`TransactionBody`]: the closure that runs the statements of a transaction.

/// An async closure that runs the statements of a transaction on `Tx`, and returns `R`.
///
/// Implemented for every async closure that is `Clone` and `Send` and whose future is `Send`, which
/// `AsyncFnOnce` alone cannot express. Each attempt calls a new clone. The closure can therefore
/// borrow local variables, but not mutably: return values instead of assigning them.
pub trait TransactionBody<Tx, R>: FnOnce(Tx) -> Self::Future + Clone + Send {
    /// The future that runs the statements of one attempt of the transaction.
    type Future: Future<Output = R> + Send;
}

impl<F, Fut, Tx, R> TransactionBody<Tx, R> for F
where
    F: FnOnce(Tx) -> Fut + Clone + Send,
    Fut: Future<Output = R> + Send,
{
    type Future = Fut;
}

/// Calls `body` through `FnOnce`. A direct call would use `AsyncFnOnce`, whose future is not known
/// to be `Send`.
pub(super) fn call<F: TransactionBody<Tx, R>, Tx, R>(body: F, transaction: Tx) -> F::Future {
    body(transaction)
}
