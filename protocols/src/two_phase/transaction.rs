//! [`Transaction`]: collects operations, and commits them with the retries that are safe.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::codec::{self, CodecError};
use greenroom_protocols_core::ConfigError;
use greenroom_protocols_core::two_phase::NoVoteReason;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::coordinator::Coordinator;
use super::discovery::{EncodedOperations, EndpointName, ParticipantKey, validate_name};
use super::error::TransactionError;
use super::request_table::{Opening, Refusal, RequestKey, RequestState, TransactionStatus};
use super::requests::{Request, Requests, digest};
use crate::host::Retry;

/// The backoff range for retries after a lock conflict. A conflicting transaction typically takes
/// about a millisecond.
const CONFLICT_BACKOFF: RangeInclusive<Duration> =
    Duration::from_millis(1)..=Duration::from_millis(200);

/// The most bytes of a transaction's operations for one participant. They travel in one remote
/// message, whose limit of 4 MiB also has to hold the names of the other participants.
const MAX_OPERATIONS_SIZE: usize = 4_000_000;

/// The most bytes that the length of an operation takes in that message.
const LENGTH_PREFIX_SIZE: usize = 4;

/// The most bytes of a participant's reason that are kept for the repeats of a request.
const MAX_STORED_REASON: usize = 1_024;

type Operations = BTreeMap<EndpointName, EncodedOperations>;

/// Returns the canonical form of an encoded operation.
type Canonicalize = fn(&[u8]) -> Result<Vec<u8>, CodecError>;

impl Coordinator {
    /// Creates an empty transaction. No participant is contacted until [`Transaction::commit`].
    pub fn begin(&self) -> Transaction<'_> {
        Transaction {
            coordinator: self,
            operations: BTreeMap::new(),
            canonicalizers: BTreeMap::new(),
            request_id: None,
            error: None,
        }
    }

    /// Returns what has become of the transaction with this [request ID](Transaction::request_id),
    /// on any coordinator of the cluster.
    ///
    /// A transaction that is still undecided is left alone, unless its coordinator has been
    /// replaced or it is two minutes old. Then this aborts it for good.
    ///
    /// # Errors
    ///
    /// Returns [`TransactionError::Unknown`] if the decision log is unavailable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, an abandoned transaction may have been aborted.
    pub async fn status(&self, request_id: &str) -> Result<TransactionStatus, TransactionError> {
        let status = self
            .requests(request_id)?
            .status(RequestKey::of(request_id));
        Box::pin(status).await.or(Err(TransactionError::Unknown))
    }

    fn requests(&self, request_id: &str) -> Result<&Requests, ConfigError> {
        let refuse = |reason| ConfigError::new("transaction", "request_id", reason);
        if request_id.trim().is_empty() {
            return Err(refuse("is empty, so it would be the same for all requests"));
        }

        let requests = self.requests.as_ref();
        requests.ok_or_else(|| refuse("needs a coordinator with a replicated decision log"))
    }
}

/// A set of operations to commit atomically, created by [`Coordinator::begin`].
#[must_use = "a transaction does nothing until `commit` is called"]
pub struct Transaction<'a> {
    coordinator: &'a Coordinator,
    operations: Operations,
    /// By participant. Only a transaction with a request ID calls them.
    canonicalizers: BTreeMap<EndpointName, Canonicalize>,
    request_id: Option<String>,
    /// The encoding error of a failed `enlist`, reported by `commit`.
    error: Option<CodecError>,
}

impl<'a> Transaction<'a> {
    /// Adds `operation` for `participant`. A participant executes its operations in the order in
    /// which they were enlisted. The participants take their turns in the order of their names, so
    /// transactions cannot deadlock across them.
    ///
    /// The operations for one participant can have up to 4 MB together, wherever it runs.
    pub fn enlist<W: Serialize + DeserializeOwned>(
        mut self,
        participant: &ParticipantKey<W>,
        operation: &W,
    ) -> Self {
        match codec::encode(1, operation) {
            Ok(operation) => {
                let name = EndpointName::from(participant.name());
                self.canonicalizers.insert(name.clone(), canonicalize::<W>);
                let operations = self.operations.entry(name).or_default();
                operations.push(operation.into());
            }
            Err(error) => self.error = Some(error),
        }

        self
    }

    /// Gives the transaction an ID of the caller's, which makes it safe to repeat, on any node.
    ///
    /// For the [retention](super::TwoPhaseConfig::request_retention), at most one transaction with
    /// this ID commits. A repeat gets the first outcome if that was a commit, or a participant has
    /// declined it. Other operations under this ID fail with [`TransactionError::Conflict`]. An
    /// error such as a timeout leaves the ID unused.
    ///
    /// It costs one more write to the decision log, and a sole participant must prepare.
    ///
    /// ```
    /// use greenroom::two_phase::{Coordinator, ParticipantKey, TransactionError};
    ///
    /// const NORTH: ParticipantKey<i64> = ParticipantKey::from_static("north");
    ///
    /// async fn deposit(coordinator: &Coordinator, id: &str) -> Result<(), TransactionError> {
    ///     coordinator.begin().request_id(id).enlist(&NORTH, &100).commit().await
    /// }
    /// ```
    #[doc(alias = "idempotency_key", alias = "id")]
    pub fn request_id(mut self, id: impl Into<String>) -> Self {
        self.request_id = Some(id.into());
        self
    }

    /// Runs two-phase commit, so that all participants apply their operations or none does.
    ///
    /// On success, every participant has applied the commit, with two exceptions. The call does not
    /// wait for a participant that is slow to acknowledge (see
    /// `TwoPhaseConfig::resend_interval`), and it waits for none under presumed commit (see
    /// `TwoPhaseConfig::presumption`).
    ///
    /// After a lock conflict, the transaction is retried until `TwoPhaseConfig::prepare_timeout`
    /// has elapsed. For that time it also waits, without any lock, for a participant that is not
    /// running or whose node is down. A shutdown gives it half of the system's
    /// [`stop_grace`](greenroom::System::stop_grace) to collect its votes, and then aborts it.
    ///
    /// # Errors
    ///
    /// Returns a [`TransactionError`] if the commit is not confirmed. Unless the error is
    /// [`Unknown`](TransactionError::Unknown), the transaction had no effect. With a request ID,
    /// that includes all earlier attempts, unless it is [`InDoubt`](TransactionError::InDoubt).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the transaction may or may not commit, but it stays atomic.
    pub async fn commit(self) -> Result<(), TransactionError> {
        self.commit_boxed().await
    }

    fn commit_boxed(mut self) -> BoxFuture<'a, Result<(), TransactionError>> {
        Box::pin(async move {
            for (name, operations) in &self.operations {
                validate_name(name)?;
                check_size(name, operations)?;
            }

            if let Some(error) = self.error.take() {
                return Err(error.into());
            }

            let coordinator = self.coordinator;
            let mut retry = Retry::new(CONFLICT_BACKOFF, &coordinator.system)
                .full_jitter()
                .limit(coordinator.conflict_retry_timeout);

            let outcome = match &self.request_id {
                None => self.commit_with_retries(None, &mut retry).await,
                Some(id) => {
                    let requests = coordinator.requests(id)?;
                    let request = Request {
                        key: RequestKey::of(id),
                        content: self.content()?,
                    };
                    Box::pin(self.commit_once(requests, request, &mut retry)).await
                }
            };

            let mut outcomes = coordinator.outcomes.lock();
            match outcome {
                Ok(()) => outcomes.committed += 1,
                Err(TransactionError::Unknown) => outcomes.unknown += 1,
                Err(_) => outcomes.aborted += 1,
            }
            outcome
        })
    }

    async fn commit_with_retries(
        &self,
        opening: Option<Opening>,
        retry: &mut Retry,
    ) -> Result<(), TransactionError> {
        loop {
            let outcome = self
                .coordinator
                .commit(self.operations.clone(), opening)
                .await;

            // A timeout that comes before the limit is that of a participant which is absent.
            let is_transient = matches!(
                outcome,
                Err(TransactionError::Refused {
                    reason: NoVoteReason::LockConflict,
                    ..
                } | TransactionError::PrepareTimeout(_))
            );
            if !is_transient || retry.is_expired() {
                return outcome;
            }

            retry.wait().await;
        }
    }

    /// Commits the transaction unless `request` has an outcome, and returns that of `request`.
    async fn commit_once(
        &self,
        requests: &Requests,
        request: Request,
        retry: &mut Retry,
    ) -> Result<(), TransactionError> {
        // Without the log, nothing is known of the other attempts.
        let unknown = |_| TransactionError::Unknown;
        let mut state = requests.open(request).await.map_err(unknown)?;

        while let RequestState::Open(number) = state {
            let key = request.key;
            let attempt = self.commit_with_retries(Some(Opening { key, number }), retry);
            let Err(error) = attempt.await else {
                return Ok(());
            };

            // This also keeps the other attempts from committing, so that the error is true.
            let end = requests.end(request, number, refusal(&error));
            state = end.await.map_err(unknown)?;

            let was_withdrawn = error == TransactionError::Aborted;
            match state {
                RequestState::Unused if was_withdrawn && !retry.is_expired() => {
                    state = requests.open(request).await.map_err(unknown)?;
                }
                RequestState::Unused => return Err(without_effect(error)),
                RequestState::Open(_) if retry.is_expired() => break,
                _ => {}
            }
        }

        Err(match state {
            RequestState::Committed(_) => return Ok(()),
            RequestState::Aborted(Some(refusal)) => TransactionError::Refused {
                participant: refusal.participant,
                reason: NoVoteReason::Declined(refusal.reason),
            },
            RequestState::Aborted(None) => TransactionError::Aborted,
            RequestState::InDoubt => TransactionError::InDoubt,
            RequestState::Conflict => TransactionError::Conflict,
            RequestState::Full => TransactionError::TooManyRequestIds,
            RequestState::Open(_) | RequestState::Unused => TransactionError::Unknown,
        })
    }

    /// Returns a hash of the operations that does not depend on the order of their hash maps.
    fn content(&self) -> Result<u64, CodecError> {
        let mut hashes = Vec::new();
        for (name, operations) in &self.operations {
            for operation in operations {
                let canonical = self.canonicalizers[name](operation)?;
                hashes.extend(digest([name.as_bytes(), &canonical]).to_le_bytes());
            }
        }

        Ok(digest([&hashes[..]]))
    }
}

fn canonicalize<W: Serialize + DeserializeOwned>(record: &[u8]) -> Result<Vec<u8>, CodecError> {
    codec::canonical(&codec::decode::<W>(record, 1, |stored| {
        stored.unsupported()
    })?)
}

/// Returns what the repeats of a request learn of `error`, if that is final.
fn refusal(error: &TransactionError) -> Option<Refusal> {
    let TransactionError::Refused {
        participant,
        reason: NoVoteReason::Declined(reason),
    } = error
    else {
        return None;
    };

    Some(Refusal {
        participant: participant.clone(),
        reason: reason[..reason.floor_char_boundary(MAX_STORED_REASON)].to_owned(),
    })
}

/// Returns the error for an attempt that has failed with `error`, and has left its ID unused.
fn without_effect(error: TransactionError) -> TransactionError {
    match error {
        TransactionError::Unknown => TransactionError::CoordinatorStopped,
        TransactionError::Aborted => TransactionError::Overloaded,
        error => error,
    }
}

/// Fails if `operations` could not be sent to another node, even if `participant` runs on this one.
fn check_size(participant: &str, operations: &EncodedOperations) -> Result<(), CodecError> {
    let size: usize = operations
        .iter()
        .map(|operation| LENGTH_PREFIX_SIZE + operation.len())
        .sum();
    if size <= MAX_OPERATIONS_SIZE {
        return Ok(());
    }

    Err(CodecError::new(format!(
        "the operations for participant {participant} take {size} bytes, but the limit is \
         {MAX_OPERATIONS_SIZE}; store large data elsewhere and pass a reference"
    )))
}

impl fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Transaction")
            .field(&self.operations.keys())
            .finish()
    }
}
