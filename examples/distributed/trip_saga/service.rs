//! [`Service`]: a saga participant, such as the hotel, that runs on its own node.

use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom::saga::{IdempotencyKey, IdempotencyTable, ReceiverError};
use tokio::time::{Instant, sleep};

use crate::chart::{Span, Timeline};

/// A fault to inject into a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Refuse,
    Slow,
    /// The service executes the request, but its first reply is lost.
    DropReply,
}

/// Parses `SERVICE=FAULT`.
pub fn parse_fault(text: &str) -> Result<(String, Fault), String> {
    let (service, fault) = text.split_once('=').ok_or("expected SERVICE=FAULT")?;
    if !crate::SERVICES.contains(&service) {
        return Err(format!("expected one of {}", crate::SERVICES.join(", ")));
    }

    let fault = match fault {
        "refuse" => Fault::Refuse,
        "slow" => Fault::Slow,
        "drop-reply" => Fault::DropReply,
        _ => return Err("FAULT must be `refuse`, `slow` or `drop-reply`".to_owned()),
    };
    Ok((service.to_owned(), fault))
}

/// An actor that makes at most one reservation per idempotency key.
pub struct Service {
    fault: Option<Fault>,
    idempotency: IdempotencyTable<String>,
    timeline: Arc<Mutex<Timeline>>,
}

/// Sleeps to simulate work, then records `action` in `timeline`.
async fn simulate_work(fault: Option<Fault>, timeline: &Mutex<Timeline>, action: &'static str) {
    let start = Instant::now();
    let delay_ms = if fault == Some(Fault::Slow) { 300 } else { 50 };
    sleep(Duration::from_millis(delay_ms)).await;

    let end = Instant::now();
    let mut timeline = timeline.lock().unwrap_or_else(PoisonError::into_inner);
    timeline.spans.push(Span { start, end, action });
}

#[actor(pub, remote = "trip/service@1")]
impl Service {
    #[message]
    async fn reserve(&mut self, key: IdempotencyKey, reply: Reply<Result<String, ReceiverError>>) {
        let fault = self.fault;
        let timeline = &self.timeline;
        let reserve = async {
            if fault == Some(Fault::Refuse) {
                simulate_work(fault, timeline, "refused").await;
                return Err("sold out".to_owned());
            }

            simulate_work(fault, timeline, "reserved").await;
            Ok("reservation 7".to_owned())
        };
        let reserved = self.idempotency.execute_once(&key, reserve).await;

        if fault == Some(Fault::DropReply) {
            // Only the first reply is lost.
            self.fault = None;
        } else {
            reply.send(reserved);
        }
    }

    /// Compensates the step `key` if it was executed. Later attempts to execute it are rejected.
    #[message]
    async fn cancel(&mut self, key: IdempotencyKey) -> Result<(), ReceiverError> {
        let fault = self.fault;
        let timeline = &self.timeline;
        let cancel = async |_| {
            simulate_work(fault, timeline, "canceled").await;
            Ok(())
        };
        self.idempotency.compensate(&key, cancel).await
    }

    /// Returns the outcome of the step `key`. If it has not been executed, rejects it permanently.
    #[message]
    fn resolve(&mut self, key: IdempotencyKey) -> Result<String, ReceiverError> {
        self.idempotency.resolve_or_reject(&key)
    }
}

/// A node that hosts one service.
pub struct ServiceNode {
    name: &'static str,
    node: Node,
    timeline: Arc<Mutex<Timeline>>,
    _system: System,
}

impl ServiceNode {
    pub async fn start(name: &'static str, fault: Option<Fault>) -> Result<Self, Box<dyn Error>> {
        let system = System::new(name);
        let timeline = Arc::new(Mutex::new(Timeline {
            name,
            spans: Vec::new(),
        }));

        let actor_timeline = Arc::clone(&timeline);
        let service = system
            .spawn("service", move || Service {
                fault,
                idempotency: IdempotencyTable::default(),
                timeline: Arc::clone(&actor_timeline),
            })
            .await?;

        let node = Node::builder(name, "127.0.0.1:0").start(&system).await?;
        node.publish("service", &service);

        Ok(Self {
            name,
            node,
            timeline,
            _system: system,
        })
    }

    /// Returns the service's name and the node's address.
    pub fn name_and_address(&self) -> (String, String) {
        (self.name.to_owned(), self.node.address().to_string())
    }

    pub fn timeline(&self) -> Timeline {
        self.timeline
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}
