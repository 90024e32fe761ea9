//! [`RegisteredType`]: what a node knows about a type of entities or sagas that it hosts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use greenroom::codec::CodecError;
use greenroom::panic::catch_panic;
use greenroom_protocols::internal::Sample;

use crate::capability::{Capability, is_variant_of};
use crate::handle::SharedEngine;
use crate::wire::Refusal;
use crate::workers::loader::Loader;

/// Converts a reply to the current version, given its command.
pub(crate) type MigrateReply = fn(&[u8], Bytes) -> Result<Bytes, CodecError>;

/// The functions that understand the commands of an entity type. They run user code and can panic.
#[derive(Clone, Copy)]
pub(crate) struct CommandCodec {
    /// Returns the name of the handler of a command, or `None` if that cannot be decoded.
    pub(crate) handler_name: fn(&[u8]) -> Option<&'static str>,
    pub(crate) migrate_reply: MigrateReply,
}

pub(crate) struct RegisteredType {
    pub(crate) engine: Arc<SharedEngine>,
    capabilities: BTreeSet<Capability>,
    /// `None` for sagas, which have no commands.
    commands: Option<CommandCodec>,
    /// Whether the release lacks the code for some stored work, and so is likely to be rolled back.
    strands_work: AtomicBool,
    /// Whether this node runs a projection, for which commits then copy their events.
    has_projections: AtomicBool,
}

impl RegisteredType {
    pub(crate) fn new(
        engine: &Arc<SharedEngine>,
        capabilities: BTreeSet<Capability>,
        commands: Option<CommandCodec>,
    ) -> Arc<Self> {
        Arc::new(Self {
            engine: Arc::clone(engine),
            capabilities,
            commands,
            strands_work: AtomicBool::new(false),
            has_projections: AtomicBool::new(false),
        })
    }

    pub(crate) fn name(&self) -> &str {
        self.engine.name()
    }

    pub(crate) const fn capabilities(&self) -> &BTreeSet<Capability> {
        &self.capabilities
    }

    pub(crate) fn samples(&self) -> Vec<Sample> {
        let now = self.engine.now();
        self.engine.read(|engine| engine.samples(now))
    }

    /// Fails if any shard of the type in `partition` is stored in another format.
    pub(crate) async fn check_format(&self, partition: usize) -> Result<(), Refusal> {
        Loader::new(&self.engine, partition).check_format().await
    }

    /// Returns the name of the handler of `command`, or `None` if that cannot be decoded.
    pub(crate) fn handler_name(&self, command: &[u8]) -> Option<&'static str> {
        let handler_name = self.commands?.handler_name;
        catch_panic(|| handler_name(command)).ok()?
    }

    /// Returns whether a `#[message]` takes `command`, after its migration.
    pub(crate) fn has_handler_for(&self, command: &[u8]) -> bool {
        let Some(variant) = self.handler_name(command) else {
            return false;
        };

        self.capabilities.iter().any(|capability| {
            matches!(capability, Capability::Handler(method) if is_variant_of(variant, method))
        })
    }

    pub(super) fn reply_migration(&self) -> Option<MigrateReply> {
        Some(self.commands?.migrate_reply)
    }

    pub(crate) fn has_projections(&self) -> bool {
        self.has_projections.load(Ordering::Relaxed)
    }

    pub(crate) fn set_has_projections(&self) {
        self.has_projections.store(true, Ordering::Relaxed);
    }

    pub(crate) fn set_strands_work(&self, strands_work: bool) {
        self.strands_work.store(strands_work, Ordering::Relaxed);
    }

    /// Keeps `command` from being parked if it has failed only because the release strands it.
    pub(crate) fn defer_stranded(&self, command: &[u8], refusal: Refusal) -> Refusal {
        let strands_work = self.strands_work.load(Ordering::Relaxed);
        match refusal {
            Refusal::Failed(error) if strands_work && !self.has_handler_for(command) => {
                Refusal::Overloaded(error)
            }
            refusal => refusal,
        }
    }
}
