//! Generates the `Actor` implementation.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;

use super::{messages, not_send, phantom};
use crate::model::{AcceptedProtocol, Actor, Hook, HookInput, HookKind, Input, Message, Output};

/// Where generated code finds the methods that it calls.
pub(super) struct Callee {
    /// The path before the name of a method.
    pub(super) owner: TokenStream,
    /// The first argument.
    pub(super) receiver: TokenStream,
}

impl Callee {
    /// Returns the methods of the actor's own block, as its `impl Actor` reaches them.
    fn of(actor: &Actor) -> Self {
        Self {
            owner: not_send::owner(actor),
            receiver: not_send::receiver(actor),
        }
    }

    fn call<'a>(
        &self,
        span: Span,
        method: &Ident,
        arguments: impl Iterator<Item = &'a Ident>,
    ) -> TokenStream {
        let Self { owner, receiver } = self;
        quote_spanned!(span=> #owner::#method(#receiver, #(#arguments),*))
    }
}

/// Generates the `impl Actor`, which dispatches each message and hook to its method.
pub(super) fn expand(actor: &Actor) -> TokenStream {
    let implementor = not_send::implementor(actor);
    let message_type = messages::enum_type(actor);
    let (parameters, _, bounds) = actor.generics.split_for_impl();

    let handle = handle(actor);
    let describe = describe(actor);

    let is_traced = actor.config.is_untraced.then(|| {
        quote!(
            fn is_traced(_: &Self::Msg) -> bool {
                false
            }
        )
    });

    // The runtime recognizes a default hook by the type of its future, so only those that the
    // block defines are generated.
    let hooks = actor
        .hooks
        .iter()
        .filter(|hook| !hook.kind.moves_state())
        .map(|hook| expand_hook(actor, hook));
    let state_transfer = state_transfer(actor);

    quote_spanned! {actor.span()=>
        #[automatically_derived]
        #[allow(deprecated, reason = "generated code also dispatches to deprecated methods")]
        impl #parameters ::greenroom::Actor for #implementor #bounds {
            type Msg = #message_type;
            #handle
            #describe
            #is_traced
            #(#hooks)*
            #state_transfer
        }
    }
}

fn handle(actor: &Actor) -> TokenStream {
    let span = actor.span();
    // Prefixed with `_` because `cfg` may remove every message that uses the context.
    let context = Ident::new("_context", span);
    let callee = Callee::of(actor);
    let own = actor
        .messages
        .iter()
        .map(|message| message_arm(actor, message, &callee, &context));
    let accepted = actor
        .protocols
        .iter()
        .map(|protocol| protocol_arm(actor, protocol, &context));
    let body = quote_spanned!(span=> match message { #(#own)* #(#accepted)* });
    let body = not_send::body(actor, body);

    quote_spanned! {span=>
        async fn handle(
            &mut self,
            message: Self::Msg,
            #context: &mut ::greenroom::Context<Self>,
        ) -> ::greenroom::ActorResult { #body }
    }
}

fn protocol_arm(actor: &Actor, protocol: &AcceptedProtocol, context: &Ident) -> TokenStream {
    let name = &actor.config.enum_name;
    let self_type = &actor.self_type;
    let receiver = not_send::receiver(actor);
    let variant = &protocol.variant;
    let accepted = &protocol.message.ty;
    let span = accepted.span().resolved_at(actor.span());

    let mut future =
        quote_spanned!(span=> <#accepted>::__dispatch::<#self_type>(message, #receiver, #context));

    // Inside the future of `handle`, the compiler would forget that a lifetime in these types is
    // `'static`, and fail to prove `Send`. This proves it at the call instead.
    if actor.config.wrapper_name.is_none() {
        future = quote_spanned! {span=> {
            fn sendable<F: ::core::future::Future + ::core::marker::Send>(
                future: F,
            ) -> impl ::core::future::Future<Output = F::Output> + ::core::marker::Send {
                future
            }

            sendable(#future)
        }};
    }

    quote_spanned!(span=> #name::#variant(message) => #future.await,)
}

/// Generates the match arm that passes `message` to its method.
pub(super) fn message_arm(
    actor: &Actor,
    message: &Message,
    callee: &Callee,
    context: &Ident,
) -> TokenStream {
    let span = actor.span();
    let name = &actor.config.enum_name;
    let Message {
        cfgs,
        method,
        variant,
        ..
    } = message;

    let reply = Ident::new("reply", span);
    let bindings: Vec<Ident> = (0..message.arguments().count())
        .map(|index| format_ident!("_{index}", span = span))
        .collect();

    let mut remaining = bindings.iter();
    let call_args = message.inputs.iter().filter_map(|input| match input {
        Input::Context => Some(context),
        Input::Reply(_) => Some(&reply),
        Input::Argument(_) => remaining.next(),
    });
    let maybe_await = message.is_async.then(|| quote_spanned!(span=> .await));
    let call = callee.call(span, method, call_args);
    let call = quote_spanned!(span=> #call #maybe_await);

    let fields: Vec<&Ident> = bindings
        .iter()
        .chain(message.reply_type().map(|_| &reply))
        .collect();
    let fields = (!fields.is_empty()).then(|| quote!((#(#fields),*)));

    let body = match &message.output {
        Output::Unit => quote_spanned!(span=> #call; ::core::result::Result::Ok(())),
        Output::Result => call,
        Output::ConvertedResult(result) => convert_error(actor, *result, &call),
        Output::Value(_) => quote_spanned! {span=>
            ::greenroom::Reply::send(#reply, #call);
            ::core::result::Result::Ok(())
        },
    };

    let is_reply = |input: &Input| matches!(input, Input::Reply(_));
    let takes_reply = message.inputs.iter().any(is_reply);
    let defer = takes_reply.then(|| quote_spanned!(span=> ::greenroom::Reply::defer(&#reply);));

    quote_spanned!(span=> #(#cfgs)* #name::#variant #fields => { #defer #body })
}

/// Converts the `Result` of `call` to an `ActorResult`. Errors point at the return type, `result`.
fn convert_error(actor: &Actor, result: Span, call: &TokenStream) -> TokenStream {
    quote_spanned! {result.resolved_at(actor.span())=>
        ::core::result::Result::map_err(#call, ::core::convert::Into::<::greenroom::Failure>::into)
    }
}

fn describe(actor: &Actor) -> TokenStream {
    let arms = describe_arms(actor);

    quote_spanned! {actor.span()=>
        fn describe(message: &Self::Msg) -> &'static str {
            match *message { #arms }
        }
    }
}

/// Generates the match arms that return the name of a message.
pub(super) fn describe_arms(actor: &Actor) -> TokenStream {
    let name = &actor.config.enum_name;
    let own = actor.messages.iter().map(|Message { cfgs, variant, .. }| {
        let text = variant.to_string();
        quote!(#(#cfgs)* #name::#variant { .. } => #text,)
    });
    let accepted = actor.protocols.iter().map(|AcceptedProtocol { variant, .. }| {
        quote_spanned!(actor.span()=> #name::#variant(ref message) => message.__describe(),)
    });
    let phantom = phantom::arm(actor);

    quote!(#(#own)* #(#accepted)* #phantom)
}

/// Generates `Actor::state_transfer`, once for each pair of hooks that `cfg` can select.
fn state_transfer(actor: &Actor) -> TokenStream {
    let of_kind = |kind| actor.hooks.iter().filter(move |hook| hook.kind == kind);
    let owner = not_send::owner(actor);
    let instance = match actor.config.wrapper_name {
        Some(_) => quote_spanned!(actor.span()=> instance.0.get_mut()),
        None => quote_spanned!(actor.span()=> instance),
    };

    let mut generated = TokenStream::new();
    for handoff in of_kind(HookKind::Handoff) {
        for takeover in of_kind(HookKind::Takeover) {
            let cfgs = handoff.cfgs.iter().chain(&takeover.cfgs);
            let handoff = &handoff.method;
            let takeover = &takeover.method;

            generated.extend(quote_spanned! {actor.span()=>
                #(#cfgs)*
                fn state_transfer()
                    -> ::core::option::Option<::greenroom::remote::StateTransfer<Self>>
                {
                    ::core::option::Option::Some(::greenroom::remote::StateTransfer::<Self>::new(
                        |instance| #owner::#handoff(#instance),
                        |instance, state| #owner::#takeover(#instance, state),
                    ))
                }
            });
        }
    }

    generated
}

fn expand_hook(actor: &Actor, hook: &Hook) -> TokenStream {
    let span = actor.span();
    let Hook {
        cfgs, method, kind, ..
    } = hook;

    if *kind == HookKind::Supervision {
        let owner = not_send::owner(actor);
        return quote_spanned! {span=>
            #(#cfgs)*
            fn supervision() -> ::greenroom::supervision::Strategy { #owner::#method() }
        };
    }

    let param_ident = |input: HookInput, name: &str| {
        let prefix = if hook.inputs.contains(&input) {
            ""
        } else {
            "_"
        };
        Ident::new(&format!("{prefix}{name}"), span)
    };

    let context = param_ident(HookInput::Context, "context");
    let event = param_ident(HookInput::Event, "event");
    let call_args = hook.inputs.iter().map(|input| match input {
        HookInput::Context => &context,
        HookInput::Event => &event,
    });

    let maybe_await = hook.is_async.then(|| quote_spanned!(span=> .await));
    let call = Callee::of(actor).call(span, method, call_args);
    let call = quote_spanned!(span=> #call #maybe_await);
    let result = match hook.result {
        Some(result) => convert_error(actor, result, &call),
        None => quote_spanned!(span=> #call; ::core::result::Result::Ok(())),
    };
    let body = not_send::body(actor, result);

    let name = Ident::new(kind.name(), span);
    let event = kind.event_type().map(|event_type| {
        let event_type = Ident::new(event_type, span);
        quote_spanned!(span=> #event: ::greenroom::#event_type,)
    });

    quote_spanned! {span=>
        #(#cfgs)*
        async fn #name(
            &mut self,
            #event
            #context: &mut ::greenroom::Context<Self>,
        ) -> ::greenroom::ActorResult { #body }
    }
}
