//! Explains invalid calls on the context of an entity.
//!
//! The types already reject each of them, but the compiler's errors name generated traits and
//! advise implementing them. This check sees only the chains of calls that start at the context
//! argument of a method in the block.

use syn::visit_mut::{self, VisitMut};
use syn::{Expr, ExprMethodCall, FnArg, Ident, ImplItem, ItemImpl, Pat, PatIdent, Signature};

use crate::parse::types;
use crate::task;

const EXAMPLE: &str = "as in `.then().charged()`";

/// The methods whose result takes the method of a task or of a recipient's handler.
const STARTS: [&str; 4] = ["run", "run_named", "replace_task", "ask"];

/// Replaces each invalid chain in `block` by its error. Call it before the attributes are removed.
pub(crate) fn check(block: &mut ItemImpl, has_events: bool) {
    let methods: Vec<_> = block
        .items
        .iter()
        .filter_map(|item| match item {
            ImplItem::Fn(method) => Some(Method {
                name: method.sig.ident.clone(),
                is_outcome_handler: task::is_outcome_handler(method),
            }),
            _ => None,
        })
        .collect();

    for item in &mut block.items {
        if let ImplItem::Fn(method) = item
            && let Some(context) = context_name(&method.sig)
        {
            let mut checker = Checker {
                context: Some(context),
                methods: &methods,
                has_events,
            };
            checker.visit_block_mut(&mut method.block);
        }
    }
}

pub(crate) fn context_name(signature: &Signature) -> Option<&Ident> {
    signature.inputs.iter().find_map(|input| {
        let FnArg::Typed(input) = input else {
            return None;
        };

        match &*input.pat {
            Pat::Ident(pattern) if types::is_own_entity_context(&input.ty) => Some(&pattern.ident),
            _ => None,
        }
    })
}

struct Method {
    name: Ident,
    is_outcome_handler: bool,
}

struct Checker<'a> {
    /// `None` once another variable has taken the name.
    context: Option<&'a Ident>,
    methods: &'a [Method],
    has_events: bool,
}

impl Checker<'_> {
    /// Returns the calls of `ctx.a().b()` in order, or `None` for any other expression.
    fn chain<'e>(&self, expression: &'e Expr) -> Option<Vec<&'e ExprMethodCall>> {
        match expression {
            Expr::Path(path) if path.path.is_ident(self.context?) => Some(Vec::new()),
            Expr::MethodCall(call) => {
                let mut calls = self.chain(&call.receiver)?;
                calls.push(call);
                Some(calls)
            }
            _ => None,
        }
    }

    /// Returns the error in the last call or the `.await` of `expression`.
    fn mistake(&self, expression: &Expr) -> Option<syn::Error> {
        if let Expr::Await(awaited) = expression {
            let calls = self.chain(&awaited.base)?;
            after_start(&calls)?;

            let text = format!(
                "this starts after the commit, so a handler cannot wait for it: remove `.await`, \
                 and name the handler of the outcome, {EXAMPLE}"
            );
            return Some(syn::Error::new_spanned(awaited.await_token, text));
        }

        let calls = self.chain(expression)?;
        let text = match calls[..] {
            [call] if call.method == "state_mut" && self.has_events => {
                "an entity with events has no `state_mut`: call `persist(event)`, and change the \
                 state in `apply`"
                    .to_owned()
            }
            [send, _, then] if send.method == "send" && then.method == "then" => {
                "a message from `send` has no outcome: use `ask` instead of `send`".to_owned()
            }
            _ => self.outcome_mistake(after_start(&calls)?)?,
        };

        Some(syn::Error::new_spanned(&calls.last()?.method, text))
    }

    fn outcome_mistake(&self, calls: &[&ExprMethodCall]) -> Option<String> {
        let name = &calls.last()?.method;

        // `cfg` can give several methods the same name.
        let namesakes = || self.methods.iter().filter(|method| method.name == *name);
        let is_outcome_handler = namesakes().any(|namesake| namesake.is_outcome_handler);

        match calls {
            [then] if name == "then" && !then.args.is_empty() => Some(format!(
                "`then` takes no argument: call the handler of the outcome, {EXAMPLE}"
            )),
            [_] if name == "then" => None,
            [_] if is_outcome_handler => Some(format!(
                "the handler of an outcome follows `then`: write `.then().{name}(..)`"
            )),
            [then, _] if then.method == "then" && !is_outcome_handler => {
                // The compiler reports a method that the block does not have.
                namesakes().next()?;

                Some(format!(
                    "`{name}` cannot take an outcome: it must be a `#[message]` with an argument \
                     whose type is spelled `TaskOutcome<T>`"
                ))
            }
            _ => None,
        }
    }
}

/// Returns the rest of `calls`, if they begin by starting something that has an outcome.
fn after_start<'c, 'e>(calls: &'c [&'e ExprMethodCall]) -> Option<&'c [&'e ExprMethodCall]> {
    match calls {
        [first, _, rest @ ..] if STARTS.iter().any(|name| first.method == name) => Some(rest),
        [first, rest @ ..] if first.method == "start_saga" => Some(rest),
        _ => None,
    }
}

impl VisitMut for Checker<'_> {
    fn visit_expr_mut(&mut self, expression: &mut Expr) {
        visit_mut::visit_expr_mut(self, expression);

        if let Some(error) = self.mistake(expression) {
            // At the start of a statement, a macro with braces would end the expression.
            let error = error.into_compile_error();
            *expression = syn::parse_quote!((#error));
        }
    }

    fn visit_pat_ident_mut(&mut self, pattern: &mut PatIdent) {
        if self.context == Some(&pattern.ident) {
            self.context = None;
        }

        visit_mut::visit_pat_ident_mut(self, pattern);
    }
}
