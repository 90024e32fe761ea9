//! [`Arrivals`]: what has come over a connection, on its way to actors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::inlet::Land;
use crate::remote::line::Line;
use crate::remote::link::flow::Overrun;
use crate::remote::link::long::Parts;
use crate::remote::wire::{Handle, Head, PREFIX, Parcel, measure};

/// How often it looks at who has messages that are not handled: there can be many.
const SETTLES: Duration = Duration::from_secs(1);

/// What has come over a connection, on its way to actors.
pub(in crate::remote) struct Arrivals {
    line: Arc<Line>,
    parts: Parts,
    /// Who has messages that are to be moved on, in the order in which they came.
    landed: Vec<(Handle, Arc<dyn Land>)>,
    /// Who has others that the other side does not know to be handled.
    unsettled: BTreeMap<Handle, Arc<dyn Land>>,
    /// When it was last told of those.
    settled: Duration,
}

impl Arrivals {
    pub(in crate::remote) fn new(line: &Arc<Line>) -> Self {
        Self {
            line: Arc::clone(line),
            parts: Parts::default(),
            landed: Vec::new(),
            unsettled: BTreeMap::new(),
            settled: Duration::ZERO,
        }
    }

    /// Something has come; or says how the other side does not keep to the protocol.
    pub(in crate::remote) fn receive(&mut self, parcel: Parcel) -> Result<(), &'static str> {
        if let Head::Part(to) = parcel.head {
            return Ok(self.parts.add(to, &parcel.body)?);
        }
        let parcel = self.parts.join(parcel)?;
        match parcel.head {
            Head::Messages { to, place, waited } => {
                if parcel.body.len() as u64 > self.line.terms.body() + PREFIX as u64 {
                    return Err(Overrun.into());
                }
                let waited = Duration::from_micros(waited);
                let amount = measure(&parcel.body).ok_or("a bundle of messages that is none")?;
                match self.inlet(to) {
                    Some(inlet) => inlet.land(parcel.body, amount, place, waited)?,
                    None => self.line.turn_away(&parcel.body),
                }
            }
            _ => self.line.receive(&parcel),
        }
        Ok(())
    }

    /// Who takes messages for an actor of this node.
    fn inlet(&mut self, to: Handle) -> Option<&dyn Land> {
        let is_last = self.landed.last().is_some_and(|(last, _)| *last == to);
        if !is_last {
            let inlet = self.line.lent.lock().find(&to)?;
            self.landed.push((to, inlet));
        }
        self.landed.last().map(|(_, inlet)| &**inlet)
    }

    /// Moves what has landed into the mailboxes.
    pub(in crate::remote) fn move_in(&mut self) {
        for (handle, inlet) in self.landed.drain(..) {
            Arc::clone(&inlet).move_in();
            self.unsettled.entry(handle).or_insert(inlet);
        }
    }

    /// Tells the other side now and then what is handled.
    pub(in crate::remote) fn settle(&mut self, now: Duration) {
        if now >= self.settled + SETTLES {
            self.settled = now;
            self.unsettled.retain(|_, inlet| !inlet.settle());
            self.line.settle();
        }
    }

    /// The other node is another one from now on.
    pub(in crate::remote) fn clear(&mut self) {
        self.move_in();
        self.parts.clear();
        self.unsettled.clear();
    }
}
