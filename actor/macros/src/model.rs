//! The model of an actor or a protocol, parsed from its `impl` block or its trait.

use proc_macro2::{Ident, Span};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{Attribute, Generics, LitStr, Path, Type, Visibility};

/// A parsed `#[actor]` block. A protocol is parsed like an actor that has only messages.
pub(crate) struct Actor {
    /// The actor's type, or the protocol's trait.
    pub(crate) self_type: Type,
    /// The generics of the block, with the bounds that it implies, and with `Self` replaced.
    pub(crate) generics: Generics,
    /// The generics of the enum and of the trait of call methods.
    pub(crate) message_generics: Generics,
    pub(crate) config: ActorConfig,
    pub(crate) messages: Vec<Message>,
    /// The protocols whose messages the actor accepts besides its own.
    pub(crate) protocols: Vec<AcceptedProtocol>,
    pub(crate) hooks: Vec<Hook>,
}

impl Actor {
    /// Returns the span for generated code. Errors point at the actor's type in the user's source,
    /// and local variables are hygienic, so they cannot collide with the user's.
    pub(crate) fn span(&self) -> Span {
        self.self_type.span().resolved_at(Span::mixed_site())
    }

    /// Returns the variants of the message enum.
    pub(crate) fn variants(&self) -> impl Iterator<Item = Variant<'_>> {
        let messages = self.messages.iter().map(|message| Variant {
            name: &message.variant,
            cfgs: &message.cfgs,
            arguments: message.arguments().collect(),
            reply_type: message.reply_type(),
            is_local: message.is_local,
        });
        let protocols = self.protocols.iter().map(|protocol| Variant {
            name: &protocol.variant,
            cfgs: &[],
            arguments: vec![&protocol.message],
            reply_type: None,
            is_local: protocol.is_local,
        });

        messages.chain(protocols)
    }
}

/// A variant of the message enum, which stands for a method or for a protocol.
pub(crate) struct Variant<'a> {
    pub(crate) name: &'a Ident,
    pub(crate) cfgs: &'a [Attribute],
    pub(crate) arguments: Vec<&'a Argument>,
    pub(crate) reply_type: Option<&'a Type>,
    /// Whether the variant is left out of the wire format.
    pub(crate) is_local: bool,
}

impl<'a> Variant<'a> {
    /// Returns the types of the arguments and the reply.
    pub(crate) fn types(&self) -> Vec<&'a Type> {
        let arguments = self.arguments.iter().map(|argument| &*argument.ty);
        arguments.chain(self.reply_type).collect()
    }
}

/// An entry of `accepts(..)`.
pub(crate) struct AcceptedProtocol {
    pub(crate) variant: Ident,
    /// The variant's only field, whose type is the protocol's enum.
    pub(crate) message: Argument,
    /// Whether the protocol is left out of the actor's wire format.
    pub(crate) is_local: bool,
}

/// The arguments of `#[actor]`, with defaults applied.
pub(crate) struct ActorConfig {
    /// The visibility of the enum and the trait.
    pub(crate) visibility: Visibility,
    /// The name of the message enum.
    pub(crate) enum_name: Ident,
    /// The name of the trait of call methods.
    pub(crate) trait_name: Ident,
    /// The traits to derive for the enum.
    pub(crate) derive: Vec<Path>,
    /// The wire name of the message type, if other nodes may send it.
    pub(crate) remote: Option<LitStr>,
    /// Other versions of the message type that the actor accepts.
    pub(crate) upgrade_from: Vec<Path>,
    /// Other versions of the message type that messages can be converted to for sending.
    pub(crate) downgrade_to: Vec<Path>,
    /// Whether the messages get no spans.
    pub(crate) is_untraced: bool,
    /// The name of the wrapper that implements `Actor`, if the actor's own type is not `Send`.
    pub(crate) wrapper_name: Option<Ident>,
}

/// A `#[message]` method.
pub(crate) struct Message {
    /// The `doc` attributes, copied to the variant and the call method.
    pub(crate) docs: Vec<Attribute>,
    /// The `cfg` attributes, copied to all code generated for this message.
    pub(crate) cfgs: Vec<Attribute>,
    /// The `deprecated` attribute, copied to the call method.
    pub(crate) deprecated: Option<Attribute>,
    pub(crate) method: Ident,
    pub(crate) variant: Ident,
    /// The former name of a method of an entity, from which `variant` is then derived.
    pub(crate) stored_as: Option<Ident>,
    pub(crate) is_async: bool,
    /// Whether the arguments may be cloned for a retry.
    pub(crate) idempotent: bool,
    /// Whether the message is left out of the wire format.
    pub(crate) is_local: bool,
    /// The parameters after `self`, in order.
    pub(crate) inputs: Vec<Input>,
    pub(crate) output: Output,
}

impl Message {
    /// Returns the name under which an entity stores the method.
    pub(crate) fn stored_name(&self) -> String {
        self.stored_as
            .as_ref()
            .unwrap_or(&self.method)
            .unraw()
            .to_string()
    }

    /// Returns the arguments that become fields of the variant.
    pub(crate) fn arguments(&self) -> impl Iterator<Item = &Argument> {
        self.inputs.iter().filter_map(|input| match input {
            Input::Argument(argument) => Some(argument),
            Input::Context | Input::Reply(_) => None,
        })
    }

    /// Returns the types of the arguments and the reply.
    pub(crate) fn types(&self) -> impl Iterator<Item = &Type> {
        self.arguments()
            .map(|argument| &*argument.ty)
            .chain(self.reply_type())
    }

    /// Returns the reply type, or `None` if the message is a tell.
    pub(crate) fn reply_type(&self) -> Option<&Type> {
        let returned = match &self.output {
            Output::Value(ty) => Some(&**ty),
            Output::Unit | Output::Result | Output::ConvertedResult(_) => None,
        };

        returned.or_else(|| {
            self.inputs.iter().find_map(|input| match input {
                Input::Reply(ty) => Some(&**ty),
                Input::Context | Input::Argument(_) => None,
            })
        })
    }
}

/// A parameter of a `#[message]` method.
pub(crate) enum Input {
    /// The actor's context.
    Context,
    /// An explicit `Reply<T>`, which lets the method reply later. Holds `T`, with `Self` replaced.
    Reply(Box<Type>),
    Argument(Argument),
}

/// An argument that becomes a field of the variant.
pub(crate) struct Argument {
    pub(crate) name: Ident,
    /// The type, with `Self` replaced by the actor's type.
    pub(crate) ty: Box<Type>,
}

/// The return type of a `#[message]` method.
pub(crate) enum Output {
    /// `()`. The message is a tell, unless the method takes a `Reply`.
    Unit,
    /// `ActorResult`. Like `Unit`, but an error fails the actor.
    Result,
    /// Another `Result` that is not a reply. Like `Result`, after converting the error. Holds the
    /// span of the type.
    ConvertedResult(Span),
    /// Any other type, with `Self` replaced. The message is an ask, and the value is its reply.
    Value(Box<Type>),
}

/// A lifecycle method that the runtime calls.
pub(crate) struct Hook {
    pub(crate) kind: HookKind,
    pub(crate) cfgs: Vec<Attribute>,
    pub(crate) method: Ident,
    pub(crate) is_async: bool,
    /// The parameters after `self`, in order.
    pub(crate) inputs: Vec<HookInput>,
    /// The span of the return type, if the method returns a `Result`.
    pub(crate) result: Option<Span>,
}

/// The `Actor` method that a hook implements.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum HookKind {
    Started,
    Signal,
    Stopping,
    Stopped,
    Supervision,
    Handoff,
    Takeover,
}

impl HookKind {
    pub(crate) const ALL: [Self; 7] = [
        Self::Started,
        Self::Signal,
        Self::Stopping,
        Self::Stopped,
        Self::Supervision,
        Self::Handoff,
        Self::Takeover,
    ];

    /// Returns the name of the hook's attribute. Unless the hook [moves state](Self::moves_state),
    /// that is also the name of its `Actor` method.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::Signal => "signal",
            Self::Stopping => "stopping",
            Self::Stopped => "stopped",
            Self::Supervision => "supervision",
            Self::Handoff => "handoff",
            Self::Takeover => "takeover",
        }
    }

    /// Returns whether this is one of the two hooks that make up `Actor::state_transfer`.
    pub(crate) fn moves_state(self) -> bool {
        matches!(self, Self::Handoff | Self::Takeover)
    }

    /// Returns the name of the event type that the runtime passes to the hook, if any.
    pub(crate) fn event_type(self) -> Option<&'static str> {
        match self {
            Self::Signal => Some("Signal"),
            Self::Stopping | Self::Stopped => Some("StopReason"),
            Self::Started | Self::Supervision | Self::Handoff | Self::Takeover => None,
        }
    }
}

/// A parameter of a hook.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum HookInput {
    /// The actor's context.
    Context,
    /// The `Signal` or `StopReason` that the runtime passes.
    Event,
}
