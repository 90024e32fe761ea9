//! The actor system: the root of a supervision tree, and the services that its actors share.

mod builder;
mod fatal_error;
mod root;
mod shutdown;
#[expect(clippy::module_inception, reason = "named after its main type")]
mod system;

pub use builder::SystemBuilder;
pub use system::System;
