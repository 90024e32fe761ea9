//! [`Requests`]: opens, ends and looks up the IDs that callers give to their transactions.

use std::hash::Hasher;
use std::time::Duration;

use siphasher::sip128::SipHasher13;
use tokio::time::sleep;

use super::decision_log::{DecisionLog, DecisionLogCommand};
use super::discovery::EndpointName;
use super::request_table::{Opening, Refusal, RequestKey, RequestState, TICK, TransactionStatus};
use crate::replicated_log::{ProposeError, ReplicatedLog};

/// The request IDs in the decision log of a coordinator.
#[derive(Clone)]
pub(super) struct Requests {
    pub(super) log: ReplicatedLog<DecisionLog>,
    pub(super) coordinator: EndpointName,
}

/// A transaction with the caller's ID.
#[derive(Clone, Copy)]
pub(super) struct Request {
    pub(super) key: RequestKey,
    /// A hash of the operations.
    pub(super) content: u64,
}

impl RequestKey {
    pub(super) fn of(id: &str) -> Self {
        let hash = SipHasher13::new().hash(id.as_bytes());
        Self(hash.h1, hash.h2)
    }
}

/// Returns a hash of `parts` that is the same on every platform and in every release.
pub(super) fn digest<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let mut hasher = SipHasher13::new();
    for part in parts {
        hasher.write(&(part.len() as u64).to_le_bytes());
        hasher.write(part);
    }

    hasher.finish()
}

impl Requests {
    pub(super) async fn open(&self, request: Request) -> Result<RequestState, ProposeError> {
        let name = EndpointName::clone(&self.coordinator);
        let open = DecisionLogCommand::OpenRequest(request.key, request.content, name);
        self.propose(&open).await
    }

    /// Ends the attempts in the opening `number`, for good if there is a `refusal`.
    pub(super) async fn end(
        &self,
        request: Request,
        number: u64,
        refusal: Option<Refusal>,
    ) -> Result<RequestState, ProposeError> {
        let key = request.key;
        let end = DecisionLogCommand::EndRequest(Opening { key, number }, request.content, refusal);
        self.propose(&end).await
    }

    async fn propose(&self, command: &DecisionLogCommand) -> Result<RequestState, ProposeError> {
        let response = self.log.propose_with_retry(command).await?.response;
        let state = response.and_then(|response| response.request);
        Ok(state.expect("each command about a request returns its state"))
    }

    pub(super) async fn status(&self, key: RequestKey) -> Result<TransactionStatus, ProposeError> {
        let look_up = move |log: &DecisionLog| (log.requests.status(key), log.abandoned(key));
        let (status, abandoned) = self.log.read(look_up).await?;
        let Some(opening) = abandoned else {
            return Ok(status);
        };

        let abort = DecisionLogCommand::AbortRequest(opening);
        self.log.propose_with_retry(&abort).await?;
        Ok(self.log.read(look_up).await?.0)
    }
}

/// Lets the time of the request IDs in `log` pass. Runs on its leader.
pub(super) async fn expire_requests(log: &ReplicatedLog<DecisionLog>, retention: Duration) {
    let next_tick =
        |log: &DecisionLog| log.requests.needs_ticks().then(|| log.requests.next_tick());
    loop {
        // Reading before the wait keeps the ticks of two leaders a whole interval apart.
        let next = log.read_local(next_tick).await;
        sleep(TICK).await;

        if let Ok(Some(next)) = next {
            // A tick that is lost only prolongs the retention.
            let _ = log
                .propose(&DecisionLogCommand::Tick(next, retention))
                .await;
        }
    }
}
