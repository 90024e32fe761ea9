//! [`Discovery`]: polls the source, and passes its addresses to gossip as seeds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use greenroom::remote::Node;
use greenroom::{Actor, ActorResult, Context};
use greenroom_protocols::Membership;
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::source::{self, Source};
use crate::config::Config;
use crate::error::ClusterError;
use crate::node::{LocalNode, Tasks};

/// How long a lookup may take. It allows for one DNS query that times out after 5 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// For how long after its start a node polls faster, because others often start with it.
const STARTUP_PERIOD: Duration = Duration::from_secs(60);
const STARTUP_INTERVAL: Duration = Duration::from_secs(1);

/// A source and its latest results.
pub(crate) struct Discovery {
    source: Box<dyn Source>,
    interval: Duration,
    /// The addresses in `cluster.voters`, which are always seeds.
    voters: Vec<String>,
    state: Mutex<State>,
}

struct State {
    /// The result of the last successful lookup.
    addresses: BTreeSet<String>,
    /// Why the last lookup failed.
    problem: Option<String>,
}

/// The actor that owns the polling task, so that the task ends with the system.
struct Poller {
    discovery: Arc<Discovery>,
    membership: Membership,
    tasks: Tasks,
}

impl Actor for Poller {
    type Msg = ();

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let discovery = Arc::clone(&self.discovery);
        let membership = self.membership.clone();
        let poll = async move { discovery.poll(&membership).await };
        self.tasks.spawn_in(ctx, "discovery", poll)
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> ActorResult {
        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}

impl Discovery {
    /// Creates the configured source, if there is one, without contacting it.
    pub(crate) fn new(
        local: &LocalNode,
        config: &Config,
    ) -> Result<Option<Arc<Self>>, ClusterError> {
        if config.discovery.sources().next().is_none() {
            return Ok(None);
        }

        Ok(Some(Arc::new(Self {
            source: source::open(config, &local.topology, &local.node)?,
            interval: config.discovery.interval,
            voters: local.topology.voters.values().cloned().collect(),
            state: Mutex::new(State {
                addresses: BTreeSet::new(),
                problem: Some("the first lookup has not finished".to_owned()),
            }),
        })))
    }

    /// Starts to poll the source. Does not wait for the first lookup.
    pub(crate) async fn start(
        self: Arc<Self>,
        local: &LocalNode,
        membership: &Membership,
    ) -> Result<(), ClusterError> {
        let membership = membership.clone();
        let tasks = local.tasks.clone();
        let poller = move || Poller {
            discovery: Arc::clone(&self),
            membership: membership.clone(),
            tasks: tasks.clone(),
        };

        local
            .system
            .spawn("cluster-discovery", poller)
            .await
            .map_err(|error| ClusterError::start("discovery", error))?;

        Ok(())
    }

    /// Returns the result of the last successful lookup.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.state.lock().addresses.iter().cloned().collect()
    }

    /// Returns why the addresses may be incomplete, unless the last lookup succeeded.
    pub(crate) fn problem(&self) -> Option<String> {
        self.state.lock().problem.clone()
    }

    /// Asks the source now, without recording its answer.
    pub(crate) async fn lookup(&self) -> Result<BTreeSet<String>, String> {
        let Ok(answer) = timeout(LOOKUP_TIMEOUT, self.source.lookup()).await else {
            let remedy = "check the connection to the name server or the API server";
            return Err(format!("no answer within {LOOKUP_TIMEOUT:?}; {remedy}"));
        };

        let addresses = answer?;
        if addresses.len() > Node::MAX_PEERS {
            return Err(format!(
                "{} addresses exceed the limit of {} nodes; select only this cluster's nodes",
                addresses.len(),
                Node::MAX_PEERS
            ));
        }

        Ok(addresses)
    }

    async fn poll(&self, membership: &Membership) {
        let started_at = Instant::now();
        let mut warnings = WarningLimiter::default();
        let mut has_warned = false;
        loop {
            match self.lookup().await {
                Ok(addresses) => {
                    if has_warned {
                        has_warned = false;
                        logging::info!("discovery has recovered");
                    }

                    if let Some(seeds) = self.update(addresses)
                        && membership.set_seeds(seeds).await.is_err()
                    {
                        return;
                    }
                }
                Err(problem) => {
                    if warnings.admit().is_some() {
                        has_warned = true;
                        logging::warn!(problem, "discovery failed; keeping the known addresses");
                    }
                    self.state.lock().problem = Some(problem);
                }
            }

            let interval = if started_at.elapsed() < STARTUP_PERIOD {
                self.interval.min(STARTUP_INTERVAL)
            } else {
                self.interval
            };
            sleep(interval).await;
        }
    }

    /// Records a successful lookup. Returns the new seeds if they have changed.
    fn update(&self, addresses: BTreeSet<String>) -> Option<Vec<String>> {
        let mut state = self.state.lock();
        state.problem = None;

        if state.addresses == addresses {
            return None;
        }

        logging::info!(count = addresses.len(), "discovered addresses changed");
        state.addresses.clone_from(&addresses);
        let mut seeds = addresses;
        seeds.extend(self.voters.iter().cloned());

        Some(seeds.into_iter().collect())
    }
}
