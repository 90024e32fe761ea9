//! Parses and expands the `#[task]` methods of an entity, and its handlers of outcomes.

use proc_macro2::{Ident, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{
    Attribute, Expr, ImplItem, ImplItemFn, ItemImpl, Meta, ReceiverKind, Signature, Type,
    Visibility, parse_quote,
};

use crate::error::Errors;
use crate::model::{Actor, Input, Message, Output};
use crate::parse::{self, types};

const ARGUMENTS: [&str; 6] = [
    "attempt_timeout",
    "max_attempts",
    "backoff",
    "max_concurrent",
    "key",
    "max_per_key",
];

/// The arguments of a `#[task]`, by name.
type TaskArguments = Vec<(Ident, Expr)>;

/// A `#[task]` method.
pub(crate) struct Task {
    /// The method, parsed like a handler. Its argument of type `Task` is an `Input::Context`.
    pub(crate) message: Message,
    arguments: TaskArguments,
    pub(crate) output: Box<Type>,
}

/// Replaces each `#[task]` by `#[message]`, so that the method is parsed like a handler. Returns
/// the names of those methods with their arguments.
pub(crate) fn take_attributes(
    block: &mut ItemImpl,
    errors: &mut Errors,
) -> Vec<(Ident, TaskArguments)> {
    let mut marked = Vec::new();
    for item in &mut block.items {
        let ImplItem::Fn(method) = item else { continue };
        let Some(index) = method
            .attrs
            .iter()
            .position(|attr| attr.path().is_ident("task"))
        else {
            continue;
        };

        let arguments = parse_arguments(&method.attrs.remove(index), errors);
        if !check_receiver(&method.sig, errors) {
            continue;
        }

        match method.attrs.iter().find(|attr| parse::is_message(attr)) {
            Some(message) => {
                let text = "a task is not a handler: remove `#[message]`, and start the task from \
                            a handler with `ctx.run()`";
                errors.push_spanned(message, text);
            }
            None => method.attrs.push(parse_quote!(#[message])),
        }

        marked.push((method.sig.ident.clone(), arguments));
    }

    marked
}

/// Returns the valid arguments of `attribute`, and reports the others.
fn parse_arguments(attribute: &Attribute, errors: &mut Errors) -> TaskArguments {
    let mut arguments = TaskArguments::new();
    if matches!(attribute.meta, Meta::Path(_)) {
        return arguments;
    }

    let parsed = attribute.parse_nested_meta(|meta| {
        let name = meta.path.require_ident()?;
        if !ARGUMENTS.iter().any(|argument| name == argument) {
            let known = ARGUMENTS.join("`, `");
            let text = format!("unknown argument `{name}`: expected `{known}` or `stored_as`");
            return Err(meta.error(text));
        }

        if arguments.iter().any(|(other, _)| other == name) {
            return Err(meta.error(format!("`{name}` is specified more than once")));
        }

        let value = meta.value()?.parse()?;
        check_value(name, &value)?;
        arguments.push((name.clone(), value));
        Ok(())
    });

    if let Err(error) = parsed {
        errors.push(error);
        return arguments;
    }

    let has = |name| arguments.iter().any(|(argument, _)| argument == name);
    if has("max_per_key") && !has("key") {
        let text = "`max_per_key` needs a key from the task's arguments: add `key = tenant`";
        errors.push_spanned(attribute, text);
    }

    arguments
}

fn check_value(name: &Ident, value: &Expr) -> syn::Result<()> {
    let text = match (name.to_string().as_str(), value) {
        ("attempt_timeout", Expr::Lit(_)) => {
            "`attempt_timeout` takes a `Duration`: `Duration::from_secs(5)`"
        }
        ("backoff", Expr::Lit(_) | Expr::Range(_)) => {
            "`backoff` takes a `Backoff`: `Backoff::constant(delay)` or \
             `Backoff::exponential(min..=max)`"
        }
        ("key", Expr::Lit(_)) => {
            "a literal gives all tasks the same key: name an argument, as in `key = tenant`"
        }
        _ => return Ok(()),
    };

    Err(syn::Error::new_spanned(value, text))
}

/// Reports any receiver but `&self`, and returns whether it is valid.
fn check_receiver(signature: &Signature, errors: &mut Errors) -> bool {
    let is_shared = signature
        .receiver()
        .is_some_and(|receiver| match &receiver.kind {
            ReceiverKind::Reference(_, _, mutability) => mutability.is_none(),
            ReceiverKind::Typed(_, ty) => {
                matches!(&**ty, Type::Reference(reference) if reference.mutability.is_none())
            }
            _ => false,
        });

    if !is_shared {
        let text = "a task takes `&self`, because each attempt runs on a new instance: to keep a \
                    value, return it to the handler of the outcome";
        errors.push_spanned(&signature.ident, text);
    }

    is_shared
}

/// Removes the `marked` methods from the handlers of `actor`.
pub(crate) fn extract(
    marked: Vec<(Ident, TaskArguments)>,
    actor: &mut Actor,
    errors: &mut Errors,
) -> Vec<Task> {
    let mut tasks = Vec::new();
    for (method, arguments) in marked {
        let Some(index) = actor
            .messages
            .iter()
            .position(|message| message.method == method)
        else {
            continue;
        };

        let mut message = actor.messages.remove(index);
        let takes_context = message
            .inputs
            .iter()
            .any(|input| matches!(input, Input::Context));
        let takes_task = message.inputs.iter().any(is_task);
        let ends_with_task = message.inputs.last().is_some_and(is_task);

        let text = match &message.output {
            _ if takes_context => {
                "a task runs outside its entity and has no context: pass it what it needs"
            }
            _ if takes_task && !ends_with_task => {
                "`Task` must be the last argument; if this is a type of your own, import it under \
                 another name"
            }
            Output::Value(output) if message.is_async => {
                let output = output.clone();
                if let Some(last) = message.inputs.last_mut()
                    && is_task(last)
                {
                    *last = Input::Context;
                }

                tasks.push(Task {
                    message,
                    arguments,
                    output,
                });
                continue;
            }
            _ => "a task must be an `async fn` that returns `Result<_, StepError>`",
        };

        errors.push_spanned(method, text);
    }

    tasks
}

fn is_task(input: &Input) -> bool {
    matches!(input, Input::Argument(argument) if types::is_named(&argument.ty, "Task"))
}

/// Returns whether `method`, which still has its attributes, can follow `then`.
pub(crate) fn is_outcome_handler(method: &ImplItemFn) -> bool {
    method.attrs.iter().any(parse::is_message)
        && parse::typed_inputs(&method.sig).any(|input| types::outcome_type(&input.ty).is_some())
}

/// Returns the name of the argument of type `TaskOutcome<T>`, and `T`.
fn outcome_of(message: &Message) -> Option<(&Ident, &Type)> {
    message.arguments().find_map(|argument| {
        let value = types::outcome_type(&argument.ty)?;
        Some((&argument.name, value))
    })
}

impl Task {
    /// Generates the arm of `dispatch` that fails if the task is sent as a command.
    pub(crate) fn refusing_arm(&self, command: &Ident) -> TokenStream {
        let Message {
            cfgs,
            variant,
            method,
            ..
        } = &self.message;

        let text = format!("`{method}` is a task, which only its own entity can start");
        quote! {
            #(#cfgs)* #command::#variant { .. } => {
                ::core::result::Result::Err(::greenroom::Failure::message(#text))
            }
        }
    }

    /// Generates a constant for each argument, which compiles only if that can be stored.
    fn argument_checks(&self) -> impl Iterator<Item = TokenStream> {
        self.message.arguments().map(|argument| {
            let cfgs = &self.message.cfgs;
            let ty = &argument.ty;
            quote!(#(#cfgs)* const _: () = <#ty as ::greenroom::durable::TaskArgument>::CHECK;)
        })
    }

    fn kind(&self) -> TokenStream {
        let cfgs = &self.message.cfgs;
        let name = self.message.stored_name();
        let fields = self
            .arguments
            .iter()
            .map(|(name, value)| match &*name.to_string() {
                "key" => quote!(),
                "attempt_timeout" | "backoff" => quote!(#name: #value,),
                _ => quote!(#name: ::core::option::Option::Some(#value),),
            });

        let kind = quote!(::greenroom::durable::TaskKind);
        quote!(#(#cfgs)* #kind { #(#fields)* ..#kind::new(#name) })
    }

    fn attempt_arm(&self, actor: &Actor, command: &Ident) -> TokenStream {
        let Message {
            cfgs,
            variant,
            method,
            inputs,
            ..
        } = &self.message;

        let [entity, task] = ["entity", "task"].map(|name| Ident::new(name, actor.span()));
        let names = self.message.arguments().map(|argument| &argument.name);
        let inputs = inputs.iter().map(|input| match input {
            Input::Argument(argument) => &argument.name,
            Input::Context | Input::Reply(_) => &task,
        });

        quote_spanned! {self.output.span().resolved_at(actor.span())=>
            #(#cfgs)*
            #command::#variant { #(#names),* } => ::std::boxed::Box::pin(async move {
                let result = Self::#method(&#entity, #(#inputs),*).await;
                let version = <Self as ::greenroom::durable::DurableEntity>::REPLY_VERSION;
                ::greenroom::durable::TaskResult::into_result(result)
                    .map(|value| ::greenroom::codec::encode(version, &value))
            }),
        }
    }

    fn start_method(&self, actor: &Actor, command: &Ident) -> TokenStream {
        let Message {
            docs,
            cfgs,
            variant,
            method,
            ..
        } = &self.message;

        let entity = &actor.self_type;
        let output = &self.output;
        let kind = self.message.stored_name();
        let (names, types): (Vec<_>, Vec<_>) = self
            .message
            .arguments()
            .map(|argument| (&argument.name, &argument.ty))
            .unzip();

        let key = match self.arguments.iter().find(|(name, _)| name == "key") {
            Some((_, key)) => quote!(&::std::string::ToString::to_string(&(#key))),
            None => quote!(""),
        };

        let value = quote_spanned! {output.span().resolved_at(actor.span())=>
            <#output as ::greenroom::durable::TaskResult>::Value
        };

        quote_spanned! {actor.span()=>
            #(#docs)* #(#cfgs)*
            fn #method(self #(, #names: #types)*)
                -> ::greenroom::durable::Started<'a, #entity, #value>
            {
                ::greenroom::durable::NewTask::start(
                    self.into(), #kind, #key, &#command::#variant { #(#names),* },
                )
            }
        }
    }
}

/// Returns the method that names `message` as a handler, and the arm that gives it its outcome.
fn outcome_handler(
    actor: &Actor,
    message: &Message,
    command: &Ident,
) -> Option<(TokenStream, TokenStream)> {
    let (outcome, value) = outcome_of(message)?;
    let Message {
        docs,
        cfgs,
        variant,
        method,
        ..
    } = message;

    let (names, types): (Vec<_>, Vec<_>) = message
        .arguments()
        .filter(|argument| argument.name != *outcome)
        .map(|argument| (&argument.name, &argument.ty))
        .unzip();

    let method = quote_spanned! {actor.span()=>
        #(#docs)* #(#cfgs)*
        fn #method(self #(, #names: #types)*) where __R: ::greenroom::durable::Yields<#value> {
            let error = ::greenroom::durable::TaskError::Cancelled { may_have_run: true };
            let placeholder = ::greenroom::durable::TaskOutcome::Unknown(error);
            let command = #command::#variant { #outcome: placeholder, #(#names),* };
            ::greenroom::durable::Then::set_handler::<#value>(self.into(), &command);
        }
    };

    let arm = quote_spanned! {actor.span()=>
        #(#cfgs)* #command::#variant { #outcome: argument, .. } => *argument = outcome.decode()?,
    };

    Some((method, arm))
}

/// The code that is generated for tasks and their outcomes.
#[derive(Default)]
pub(crate) struct Generated {
    /// The items for the implementation of `DurableEntity`.
    pub(crate) items: TokenStream,
    /// The traits whose methods start tasks and name the handlers of outcomes.
    pub(crate) traits: TokenStream,
}

pub(crate) fn generate(
    actor: &Actor,
    tasks: &[Task],
    command: &Ident,
    visibility: &Visibility,
) -> Generated {
    let Generated {
        mut items,
        mut traits,
    } = generate_outcomes(actor, command, visibility);
    if tasks.is_empty() {
        return Generated { items, traits };
    }

    let entity = &actor.self_type;
    let name = trait_name(command, "Tasks");
    let kinds = tasks.iter().map(Task::kind);
    let arms = tasks.iter().map(|task| task.attempt_arm(actor, command));
    let methods = tasks.iter().map(|task| task.start_method(actor, command));

    items.extend(quote_spanned! {actor.span()=>
        fn task_kinds() -> ::std::vec::Vec<::greenroom::durable::TaskKind> {
            ::std::vec::Vec::from([#(#kinds),*])
        }

        #[allow(unused, reason = "all commands can be tasks, and none may need its `Task`")]
        fn attempt_task(entity: Self, command: #command, task: ::greenroom::durable::Task)
            -> ::core::option::Option<::greenroom::durable::AttemptFuture>
        {
            let attempt: ::greenroom::durable::AttemptFuture = match command {
                #(#arms)*
                _ => return ::core::option::Option::None,
            };
            ::core::option::Option::Some(attempt)
        }
    });

    let target = quote!(::greenroom::durable::NewTask<'a, #entity>);
    traits.extend(tasks.iter().flat_map(Task::argument_checks));
    traits.extend(quote_spanned! {actor.span()=>
        /// Methods that start a task.
        #[allow(dead_code, missing_docs, clippy::wrong_self_convention, reason = "generated")]
        #[allow(private_bounds, private_interfaces, reason = "the entity may be private")]
        #visibility trait #name<'a>: ::core::convert::Into<#target> { #(#methods)* }

        // The compiler shows a custom message only for the bound of a blanket implementation.
        const _: () = {
            #[diagnostic::on_unimplemented(
                message = "only a handler of its entity can start a task, with `ctx.run()`"
            )]
            trait __NewTask<'a>: ::core::convert::Into<#target> {}
            impl<'a> __NewTask<'a> for #target {}

            #[automatically_derived]
            impl<'a, T: __NewTask<'a>> #name<'a> for T {}
        };
    });

    Generated { items, traits }
}

fn generate_outcomes(actor: &Actor, command: &Ident, visibility: &Visibility) -> Generated {
    let (methods, arms): (Vec<_>, Vec<_>) = actor
        .messages
        .iter()
        .filter_map(|message| outcome_handler(actor, message, command))
        .unzip();
    if methods.is_empty() {
        return Generated::default();
    }

    let entity = &actor.self_type;
    let name = trait_name(command, "Outcomes");

    let items = quote_spanned! {actor.span()=>
        #[allow(unused, reason = "all commands can take an outcome")]
        fn set_outcome(command: &mut #command, outcome: ::greenroom::durable::EncodedOutcome)
            -> ::core::result::Result<bool, ::greenroom::codec::CodecError>
        {
            match command {
                #(#arms)*
                _ => return ::core::result::Result::Ok(false),
            }
            ::core::result::Result::Ok(true)
        }
    };

    let target = quote!(::greenroom::durable::Then<'a, #entity, __R>);
    let traits = quote_spanned! {actor.span()=>
        /// Methods that name the handler of an outcome.
        #[allow(dead_code, missing_docs, clippy::wrong_self_convention, reason = "generated")]
        #[allow(private_bounds, private_interfaces, reason = "the entity may be private")]
        #visibility trait #name<'a, __R>: ::core::convert::Into<#target> { #(#methods)* }

        #[automatically_derived]
        impl<'a, __R> #name<'a, __R> for #target {}
    };

    Generated { items, traits }
}

fn trait_name(command: &Ident, suffix: &str) -> Ident {
    let name = command.to_string();
    let type_name = name.strip_suffix("Command").unwrap_or_default();
    format_ident!("{type_name}{suffix}", span = command.span())
}
