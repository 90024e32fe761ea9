//! Parses and expands `#[entity]`. Its handlers are parsed like those of an actor.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::parse::Parser;
use syn::spanned::Spanned;
use syn::{ImplItem, ItemImpl, LitStr, Path, Type, Visibility, parse_quote};

use crate::asked_types;
use crate::context_calls;
use crate::error::Errors;
use crate::model::{Actor, Input, Message, Output};
use crate::parse::{self, Arguments, BlockKind, types};
use crate::stored_as;
use crate::task::{self, Task};

/// The items of the block that belong to `DurableEntity`.
const TRAIT_ITEMS: [&str; 9] = [
    "apply",
    "migrate_state",
    "migrate_event",
    "migrate_command",
    "migrate_reply",
    "STATE_VERSION",
    "EVENT_VERSION",
    "COMMAND_VERSION",
    "REPLY_VERSION",
];

const USAGE: &str = "expected `name = \"carts\"` and `state = Type`, and optionally a visibility, \
                     `key = Type`, `event = Type` and `derive(Trait, ..)`";

#[derive(Default)]
struct EntityArguments {
    name: Option<LitStr>,
    key: Option<Type>,
    state: Option<Type>,
    event: Option<Type>,
    visibility: Option<Visibility>,
    derive: Vec<Path>,
}

fn parse_arguments(input: syn::parse::ParseStream<'_>) -> syn::Result<EntityArguments> {
    let mut arguments = EntityArguments::default();
    while !input.is_empty() {
        if input.peek(syn::Token![pub]) {
            arguments.visibility = Some(input.parse()?);
        } else {
            let name = input.call(Ident::parse_any)?;
            match name.to_string().as_str() {
                "name" => parse::parse_value_once(&mut arguments.name, &name, input)?,
                "key" => parse::parse_value_once(&mut arguments.key, &name, input)?,
                "state" => parse::parse_value_once(&mut arguments.state, &name, input)?,
                "event" => parse::parse_value_once(&mut arguments.event, &name, input)?,
                "derive" => parse::parse_path_list(&mut arguments.derive, input)?,
                other => {
                    let text = format!("unknown argument `{other}`: {USAGE}");
                    return Err(syn::Error::new_spanned(name, text));
                }
            }
        }

        if !input.is_empty() {
            input.parse::<syn::Token![,]>()?;
        }
    }

    let (Some(name), Some(_)) = (&arguments.name, &arguments.state) else {
        return Err(syn::Error::new(Span::call_site(), USAGE));
    };

    let value = name.value();
    let is_allowed =
        |character: char| character.is_ascii_alphanumeric() || "-._".contains(character);
    if !(1..=30).contains(&value.len()) || !value.chars().all(is_allowed) {
        let text = "the name must have 1 to 30 ASCII letters, digits, hyphens, dots or underscores";
        return Err(syn::Error::new_spanned(name, text));
    }

    Ok(arguments)
}

/// Expands `#[entity(arguments)]` on `item`.
pub(crate) fn expand(arguments: TokenStream, item: &TokenStream) -> TokenStream {
    let Ok(mut block) = parse::block(item.clone()) else {
        let text = "`#[entity]` can only be used on an inherent `impl` block: `impl Cart { .. }`";
        let error = syn::Error::new(Span::call_site(), text).to_compile_error();
        return quote!(#item #error);
    };

    let mut errors = Errors::default();
    let arguments = errors.ok_or_record(parse_arguments.parse2(arguments));

    let has_events = arguments
        .as_ref()
        .is_some_and(|arguments| arguments.event.is_some());
    context_calls::check(&mut block, has_events);
    let asked_types = asked_types::generate(&mut block);

    let renames = stored_as::take_arguments(&mut block, &mut errors);
    let marked = task::take_attributes(&mut block, &mut errors);
    let actor = parse::actor(
        BlockKind::Entity,
        Arguments::default(),
        &mut block,
        &mut errors,
    );

    let generated = arguments.zip(actor).map(|(arguments, mut actor)| {
        check(&mut actor, &mut errors);
        stored_as::apply(renames, &mut actor, &mut errors);
        let trait_items = take_trait_items(&mut block, &actor);
        let tasks = task::extract(marked, &mut actor, &mut errors);
        generate(&arguments, &actor, &tasks, &trait_items, &asked_types)
    });

    let errors = errors.to_tokens();
    quote!(#block #generated #errors)
}

/// Reports what an actor can have but an entity cannot, and omits the affected handlers.
fn check(actor: &mut Actor, errors: &mut Errors) {
    if !actor.generics.params.is_empty() {
        let text = "an entity cannot be generic: different types would share one name";
        errors.push_spanned(&actor.generics.params, text);
    }

    for hook in &actor.hooks {
        let text = "an entity has no hooks: its state is loaded before the first command";
        errors.push_spanned(&hook.method, text);
    }

    actor.messages.retain(|message| {
        let takes_reply = message
            .inputs
            .iter()
            .any(|input| matches!(input, Input::Reply(_)));
        let takes_result = message.arguments().any(|argument| {
            let has_error = |name| types::ok_type(&argument.ty, name).is_some();
            has_error("StepError") || has_error("TaskError")
        });

        let text = if takes_reply {
            "the handler of an entity takes no `Reply`: return the reply instead"
        } else if takes_result {
            "an outcome is no `Result`, because it can be unknown: use `TaskOutcome<T>`"
        } else if message.is_local {
            "a command of an entity cannot be local, because the entity may be on another node: \
             remove `local`"
        } else if message.method == "subscribe" || message.method == "call_command" {
            "this name conflicts with a method of entity references: rename the method"
        } else {
            return true;
        };

        errors.push_spanned(&message.method, text);
        false
    });
}

fn take_trait_items(block: &mut ItemImpl, actor: &Actor) -> Vec<ImplItem> {
    let is_trait_item = |item: &mut ImplItem| {
        let name = match item {
            ImplItem::Fn(function) => &function.sig.ident,
            ImplItem::Const(constant) => &constant.ident,
            _ => return false,
        };

        TRAIT_ITEMS.iter().any(|trait_item| name == trait_item)
            && actor.messages.iter().all(|message| message.method != *name)
    };

    block.items.extract_if(.., is_trait_item).collect()
}

/// What a handler returns.
struct ReplyType {
    /// The type of the reply.
    ty: TokenStream,
    /// Whether the handler wraps the reply in a `Result` whose error fails the command.
    is_fallible: bool,
}

fn reply_type(message: &Message) -> ReplyType {
    let (ty, is_fallible) = match &message.output {
        Output::Unit => (quote!(()), false),
        Output::Result | Output::ConvertedResult(_) => (quote!(()), true),
        Output::Value(ty) => {
            match types::ok_type(ty, "Failure").or_else(|| types::anyhow_ok_type(ty)) {
                Some(reply) => (quote!(#reply), true),
                None => (quote!(#ty), false),
            }
        }
    };

    ReplyType { ty, is_fallible }
}

fn command_enum<'a>(
    arguments: &EntityArguments,
    actor: &Actor,
    visibility: &Visibility,
    command: &Ident,
    commands: impl Iterator<Item = &'a Message>,
) -> TokenStream {
    let name = command.to_string();
    let doc = format!(
        "The commands of `{}`.",
        name.strip_suffix("Command").unwrap_or_default()
    );
    let derive = &arguments.derive;
    let variants = commands.map(variant);

    quote_spanned! {actor.span()=>
        #[doc = #doc]
        #[derive(::greenroom::remote::serde::Serialize, ::greenroom::remote::serde::Deserialize)]
        #[derive(#(#derive),*)]
        #[serde(crate = "::greenroom::remote::serde")]
        #[allow(missing_docs, reason = "the fields are the arguments of the handler")]
        #[allow(private_interfaces, reason = "an argument may have a private type")]
        #visibility enum #command { #(#variants,)* }
    }
}

fn generate(
    arguments: &EntityArguments,
    actor: &Actor,
    tasks: &[Task],
    trait_items: &[ImplItem],
    asked_types: &TokenStream,
) -> TokenStream {
    let name = &arguments.name;
    let state = &arguments.state;

    // The macro cannot see the visibility of the type, and only `pub` is valid for all of them.
    let public = parse_quote!(pub);
    let visibility = arguments.visibility.as_ref().unwrap_or(&public);

    let self_type = &actor.self_type;
    let calls = &actor.config.trait_name;
    let type_name = calls.to_string();
    let type_name = type_name.strip_suffix("Calls").unwrap_or_default();
    let command = format_ident!("{type_name}Command", span = calls.span());

    let key = match &arguments.key {
        Some(key) => quote!(#key),
        None => quote!(::std::string::String),
    };
    let event = event_items(arguments);
    let handler_list = stored_as::handler_list(actor);

    // The commands are the handlers, followed by the tasks.
    let commands = actor
        .messages
        .iter()
        .chain(tasks.iter().map(|task| &task.message));
    let command_enum = command_enum(arguments, actor, visibility, &command, commands.clone());
    let names = commands.map(|message| name_arm(message, &command));

    let context = Ident::new("_context", actor.span());
    let arms = actor
        .messages
        .iter()
        .map(|handler| arm(actor, handler, &command, &context))
        .chain(tasks.iter().map(|task| task.refusing_arm(&command)));

    let calls_trait = calls_trait(actor, &command, visibility);
    let task::Generated {
        items: task_items,
        traits: task_traits,
    } = task::generate(actor, tasks, &command, visibility);
    let reply_types = reply_types(actor, tasks);

    quote_spanned! {actor.span()=>
        // First, so that the error for an argument of a task precedes those of serde.
        #task_traits

        #command_enum

        #[automatically_derived]
        #[allow(deprecated, reason = "generated code also dispatches to deprecated methods")]
        impl ::greenroom::durable::DurableEntity for #self_type {
            const NAME: &'static str = #name;
            type Key = #key;
            type State = #state;
            type Command = #command;
            #event
            #(#trait_items)*
            #task_items
            #reply_types
            #asked_types
            #handler_list

            fn describe(command: &#command) -> &'static str { match *command { #(#names)* } }

            async fn dispatch(
                &mut self,
                command: #command,
                #context: &mut ::greenroom::durable::EntityContext<Self>,
            ) -> ::core::result::Result<::greenroom::durable::Output, ::greenroom::Failure> {
                match command { #(#arms)* }
            }
        }

        #calls_trait
    }
}

/// Generates `reply_types`. It is inline, so that it is only compiled if the test kit calls it.
fn reply_types(actor: &Actor, tasks: &[Task]) -> TokenStream {
    let add = |message: &Message, ty: &dyn ToTokens, function: TokenStream| {
        let cfgs = &message.cfgs;
        let name = message.variant.unraw().to_string();
        quote!(#(#cfgs)* ::greenroom::durable::ReplyType::<#ty>::#function(#name, types);)
    };

    let handlers = actor
        .messages
        .iter()
        .map(|handler| add(handler, &reply_type(handler).ty, quote!(add_handler)));
    let tasks = tasks
        .iter()
        .map(|task| add(&task.message, &task.output, quote!(add_task)));

    quote! {
        #[inline]
        #[allow(unused, reason = "the trait is a fallback, and there may be no handlers")]
        fn reply_types(types: &mut ::greenroom::durable::ReplyTypes) {
            use ::greenroom::durable::SkipReplyType as _;
            #(#handlers)*
            #(#tasks)*
        }
    }
}

/// Generates the trait that has a method for each handler.
fn calls_trait(actor: &Actor, command: &Ident, visibility: &Visibility) -> TokenStream {
    let self_type = &actor.self_type;
    let calls = &actor.config.trait_name;
    let methods = actor
        .messages
        .iter()
        .map(|handler| call_method(actor, handler, command));
    let calls_doc = format!("Methods that send a [`{command}`] as a call, a message or a timer.");

    quote_spanned! {actor.span()=>
        #[doc = #calls_doc]
        #[allow(dead_code, reason = "a handler may be unused")]
        #[allow(clippy::wrong_self_convention, reason = "the names are those of the handlers")]
        #[allow(private_bounds, private_interfaces, reason = "the entity may be private")]
        #visibility trait #calls: ::greenroom::durable::CommandTarget<#self_type> { #(#methods)* }

        #[automatically_derived]
        impl<T: ::greenroom::durable::CommandTarget<#self_type>> #calls for T {}
    }
}

/// Generates the items that depend on whether the entity has events.
fn event_items(arguments: &EntityArguments) -> TokenStream {
    match &arguments.event {
        Some(event) => quote! {
            type Event = #event;
            type ProjectedState = !;
        },
        None => quote! {
            type Event = ::greenroom::durable::NoEvents;
            type ProjectedState = Self::State;
            fn project_state(state: Self::State) -> ::core::option::Option<Self::State> {
                ::core::option::Option::Some(state)
            }
            fn apply(_: &mut Self::State, event: &Self::Event) { match *event {} }
        },
    }
}

fn name_arm(Message { cfgs, variant, .. }: &Message, command: &Ident) -> TokenStream {
    let text = variant.to_string();
    quote!(#(#cfgs)* #command::#variant { .. } => #text,)
}

fn variant(message: &Message) -> TokenStream {
    let Message {
        docs,
        cfgs,
        variant,
        ..
    } = message;

    let names: Vec<_> = message
        .arguments()
        .map(|argument| argument.name.unraw().to_string())
        .collect();

    let fields = message.arguments().zip(&names).map(|(argument, stored)| {
        // Marking an argument as unused must not change the stored format.
        let bare = stored
            .strip_prefix('_')
            .filter(|bare| !names.iter().any(|other| other == bare));
        let stored = bare.unwrap_or(stored);

        let name = &argument.name;
        let ty = &argument.ty;
        quote!(#[serde(rename = #stored)] #name: #ty)
    });

    quote!(#(#docs)* #(#cfgs)* #variant { #(#fields),* })
}

fn arm(actor: &Actor, message: &Message, command: &Ident, context: &Ident) -> TokenStream {
    let Message {
        cfgs,
        method,
        variant,
        ..
    } = message;

    let names = message.arguments().map(|argument| &argument.name);
    let inputs = message.inputs.iter().map(|input| match input {
        Input::Argument(argument) => &argument.name,
        Input::Context | Input::Reply(_) => context,
    });

    let maybe_await = message.is_async.then(|| quote!(.await));
    let ReplyType {
        ty: reply_type,
        is_fallible,
    } = reply_type(message);
    let maybe_try = is_fallible.then(|| quote!(?));
    let span = reply_type.span().resolved_at(actor.span());
    let this = Ident::new("self", actor.span());
    let reply = Ident::new("reply", actor.span());

    quote_spanned! {span=>
        #(#cfgs)*
        #command::#variant { #(#names),* } => {
            use ::greenroom::durable::DetectRejection as _;
            let #reply: #reply_type = Self::#method(#this, #(#inputs),*) #maybe_await #maybe_try;
            let rejection = (&&&&::greenroom::durable::Probe(&#reply)).rejection();
            let version = <Self as ::greenroom::durable::DurableEntity>::REPLY_VERSION;
            ::greenroom::durable::Output::new(version, &#reply, rejection)
        }
    }
}

fn call_method(actor: &Actor, message: &Message, command: &Ident) -> TokenStream {
    let Message {
        docs,
        cfgs,
        deprecated,
        method,
        variant,
        ..
    } = message;

    let names: Vec<_> = message.arguments().map(|argument| &argument.name).collect();
    let types = message.arguments().map(|argument| &argument.ty);
    let reply_type = reply_type(message).ty;

    let default_doc = format!("Sends the command `{variant}`.");
    let default_doc = docs.is_empty().then(|| quote!(#[doc = #default_doc]));

    quote_spanned! {actor.span()=>
        #(#docs)*
        #default_doc
        #(#cfgs)*
        #deprecated
        fn #method(self #(, #names: #types)*) -> Self::Call<#reply_type> {
            ::greenroom::durable::CommandTarget::call_command::<#reply_type>(
                self,
                #command::#variant { #(#names),* },
            )
        }
    }
}
