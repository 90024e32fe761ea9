//! [`Traffic`]: an open-loop load on three nodes, behind a load balancer.

use std::collections::BTreeSet;
use std::iter;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use tokio::time::Instant;

use crate::http::send;
use crate::open_loop::OpenLoop;
use crate::rig::Rig;

const COUNTERS: u64 = 64;

/// One increment of a counter.
pub struct Request {
    number: u64,
    /// The time at which it was due.
    pub start: Instant,
    pub latency: Duration,
    /// The node that got it last.
    pub node: usize,
    /// The value of the counter, or the status and the body of the response.
    pub result: Result<u64, String>,
}

pub(crate) struct Traffic {
    balancer: Arc<Balancer>,
    requests: OpenLoop<Request>,
}

struct Balancer {
    client: reqwest::Client,
    /// Each node, and whether it is in service.
    nodes: Vec<(SocketAddr, AtomicBool)>,
}

impl Traffic {
    /// Starts `rate` requests per second, whether or not the earlier ones have been answered.
    pub(crate) fn start(rig: &Rig, rate: u32) -> Self {
        let nodes = rig.nodes.values();
        let balancer = Arc::new(Balancer {
            client: rig.client.clone(),
            nodes: nodes.map(|node| (node.http, true.into())).collect(),
        });

        let interval = Duration::from_secs(1) / rate;
        let schedule = iter::successors(Some(Instant::now()), move |due| Some(*due + interval));
        let shared = Arc::clone(&balancer);
        let request = move |number, due| Arc::clone(&shared).request(number, due);
        let requests = OpenLoop::start(schedule, request);

        Self { balancer, requests }
    }

    pub(crate) fn set_in_service(&self, node: usize, is_in_service: bool) {
        self.balancer.nodes[node].1.store(is_in_service, SeqCst);
    }

    /// Stops the load and returns its requests. Repeats those that have failed, and checks that
    /// each has then had its effect exactly once.
    pub(crate) async fn finish(self, rig: &Rig) -> Vec<Request> {
        let requests = self.requests.finish().await;
        let mut values = vec![BTreeSet::new(); COUNTERS as usize];
        let mut repeated = Vec::new();
        for Request { number, result, .. } in &requests {
            let counter = number % COUNTERS;
            let key = number.to_string();
            let value = match result {
                Ok(value) => *value,
                Err(error) => {
                    let value = rig.increment("n1", &format!("c{counter}"), &key).await;
                    repeated.push(format!(
                        "request {number} ({error}) made c{counter} {value}"
                    ));
                    value
                }
            };

            let is_new = values[counter as usize].insert(value);
            assert!(is_new, "two requests made c{counter} {value}");
        }

        for (counter, values) in values.iter().enumerate() {
            let next = rig.increment("n2", &format!("c{counter}"), "last").await;
            let extra: Vec<_> = (1..next).filter(|value| !values.contains(value)).collect();
            assert_eq!(
                next,
                values.len() as u64 + 1,
                "no request made c{counter} {extra:?}; repeated: {repeated:#?}"
            );
        }

        requests
    }
}

impl Balancer {
    /// Tries the next node only if a connection is refused or breaks, never after a response.
    async fn request(self: Arc<Self>, number: u64, start: Instant) -> Request {
        let count = self.nodes.len();
        let (mut node, mut response) = (0, (0, "no node is in service".to_owned()));
        for next in (0..count).map(|offset| (number as usize + offset) % count) {
            let (address, is_in_service) = &self.nodes[next];
            if response.0 == 0 && is_in_service.load(SeqCst) {
                let url = format!("http://{address}/counters/c{}", number % COUNTERS);
                let request = self.client.post(url).header("idempotency-key", number);
                (node, response) = (next, send(request).await);
            }
        }

        let value = response.1.parse().ok().filter(|_| response.0 == 200);
        Request {
            number,
            start,
            latency: start.elapsed(),
            node,
            result: value.ok_or_else(|| format!("{} {}", response.0, response.1)),
        }
    }
}
