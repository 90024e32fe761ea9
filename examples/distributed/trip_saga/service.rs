//! [`Service`]: something that a trip needs, at a node of its own.

use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom_protocols::saga::{IdempotencyKey, IdempotencyTable, ReceiverError};
use tokio::time::{Instant, sleep};

use crate::chart::{Span, Timeline};

/// What a service does wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Refuse,
    Slow,
    /// It does what it is asked for, and its first answer is lost.
    DropReply,
}

/// Reads `SERVICE=FAULT`.
pub fn parse_fault(text: &str) -> Result<(String, Fault), String> {
    let (service, fault) = text.split_once('=').ok_or("there is no `=`")?;
    if !crate::SERVICES.contains(&service) {
        return Err(format!("the services are {}", crate::SERVICES.join(", ")));
    }
    let fault = match fault {
        "refuses" => Fault::Refuse,
        "slow" => Fault::Slow,
        "silent" => Fault::DropReply,
        _ => return Err("a fault is `refuses`, `slow` or `silent`".to_owned()),
    };
    Ok((service.to_owned(), fault))
}

/// Reserves something, once for each step of a saga.
pub struct Service {
    fault: Option<Fault>,
    idempotency: IdempotencyTable<String>,
    timeline: Arc<Mutex<Timeline>>,
}

/// Takes its time, and writes down what it was for.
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
        let (fault, timeline) = (self.fault, &self.timeline);
        let reserve = async {
            if fault == Some(Fault::Refuse) {
                simulate_work(fault, timeline, "refused").await;
                return Err("there is nothing left".to_owned());
            }
            simulate_work(fault, timeline, "reserved").await;
            Ok("number 7".to_owned())
        };
        let reserved = self.idempotency.execute_once(&key, reserve).await;
        if self
            .fault
            .take_if(|injected| *injected == Fault::DropReply)
            .is_none()
        {
            reply.send(reserved);
        }
    }

    /// Undoes a step, if it was done. It is refused from then on.
    #[message]
    async fn cancel(&mut self, key: IdempotencyKey) -> Result<(), ReceiverError> {
        let (fault, timeline) = (self.fault, &self.timeline);
        let cancel = async |_| {
            simulate_work(fault, timeline, "cancelled").await;
            Ok(())
        };
        self.idempotency.compensate(&key, cancel).await
    }

    /// Says what has become of a step, and refuses it if nothing has.
    #[message]
    fn resolve(&mut self, key: IdempotencyKey) -> Result<String, ReceiverError> {
        self.idempotency.resolve_or_reject(&key)
    }
}

/// A node with one service.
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
        let service = system.spawn("service", move || Service {
            fault,
            idempotency: IdempotencyTable::default(),
            timeline: Arc::clone(&actor_timeline),
        });
        let node = Node::builder(name, "127.0.0.1:0").start(&system).await?;
        node.publish("service", &service.await?);
        Ok(Self {
            name,
            node,
            timeline,
            _system: system,
        })
    }

    /// Its name, and where it is reached.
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
