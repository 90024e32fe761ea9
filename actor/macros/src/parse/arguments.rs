//! Parses the arguments of `#[actor(..)]`.

use proc_macro2::Ident;
use syn::ext::IdentExt;
use syn::parse::{Parse, ParseStream};
use syn::{LitStr, Path, Token, Type, Visibility, parenthesized, token};

use super::types;
use crate::model::{AcceptedProtocol, Argument};

mod keyword {
    syn::custom_keyword!(local);
}

/// The arguments of `#[actor(..)]`, which may appear in any order.
pub(crate) struct Arguments {
    pub(crate) visibility: Visibility,
    pub(crate) enum_name: Option<Ident>,
    pub(crate) trait_name: Option<Ident>,
    pub(crate) derive: Vec<Path>,
    pub(crate) accepts: Vec<AcceptedProtocol>,
    pub(crate) remote: Option<LitStr>,
    pub(crate) upgrade_from: Vec<Path>,
    pub(crate) downgrade_to: Vec<Path>,
    pub(crate) is_untraced: bool,
    pub(crate) is_not_send: bool,
}

impl Default for Arguments {
    fn default() -> Self {
        Self {
            visibility: Visibility::Inherited,
            enum_name: None,
            trait_name: None,
            derive: Vec::new(),
            accepts: Vec::new(),
            remote: None,
            upgrade_from: Vec::new(),
            downgrade_to: Vec::new(),
            is_untraced: false,
            is_not_send: false,
        }
    }
}

impl Parse for Arguments {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        let mut arguments = Self::default();
        while !input.is_empty() {
            arguments.parse_one(input)?;
            if !input.is_empty() {
                input.parse::<Token![,]>()?;
            }
        }

        Ok(arguments)
    }
}

impl Arguments {
    /// Returns whether there is an argument other than `not_send`.
    pub(super) fn describes_messages(&self) -> bool {
        let has_name =
            self.enum_name.is_some() || self.trait_name.is_some() || self.remote.is_some();
        let has_list = [&self.derive, &self.upgrade_from, &self.downgrade_to]
            .iter()
            .any(|list| !list.is_empty());
        let has_visibility = !matches!(self.visibility, Visibility::Inherited);

        has_name || has_list || has_visibility || !self.accepts.is_empty() || self.is_untraced
    }

    fn parse_one(&mut self, input: ParseStream<'_>) -> syn::Result<()> {
        if input.peek(Token![pub]) {
            let visibility: Visibility = input.parse()?;
            if !matches!(self.visibility, Visibility::Inherited) {
                return Err(duplicate_error(&visibility, "the visibility"));
            }

            self.visibility = visibility;
            return Ok(());
        }

        let name = input.call(Ident::parse_any)?;
        match name.to_string().as_str() {
            "msg" => parse_value_once(&mut self.enum_name, &name, input),
            "calls" => parse_value_once(&mut self.trait_name, &name, input),
            "remote" => parse_value_once(&mut self.remote, &name, input),
            "derive" => parse_path_list(&mut self.derive, input),
            "accepts" => {
                let content;
                parenthesized!(content in input);
                self.accepts
                    .extend(content.parse_terminated(parse_accepted, Token![,])?);
                Ok(())
            }
            "upgrade_from" => parse_path_list(&mut self.upgrade_from, input),
            "downgrade_to" => parse_path_list(&mut self.downgrade_to, input),
            "untraced" => {
                self.is_untraced = true;
                Ok(())
            }
            "not_send" => {
                self.is_not_send = true;
                Ok(())
            }
            other => {
                let text = format!(
                    "unknown argument `{other}`: expected a visibility such as `pub`, \
                     `msg = Name`, `calls = Name`, `derive(Trait, ..)`, \
                     `accepts(ProtocolMsg, ..)`, `untraced`, `not_send`, `remote = \"name@1\"`, \
                     `upgrade_from(Messages, ..)` or \
                     `downgrade_to(Messages, ..)` (the last two require `remote`)"
                );
                Err(syn::Error::new_spanned(name, text))
            }
        }
    }
}

/// Parses `PlayerMsg` or `PlayerMsg as Variant`, either of which may be in `local(..)`.
fn parse_accepted(input: ParseStream<'_>) -> syn::Result<AcceptedProtocol> {
    if input.peek(keyword::local) && input.peek2(token::Paren) {
        input.parse::<keyword::local>()?;
        let content;
        parenthesized!(content in input);
        return Ok(AcceptedProtocol {
            is_local: true,
            ..parse_accepted(&content)?
        });
    }

    let ty: Type = input.parse()?;
    let variant = match input.parse::<Option<Token![as]>>()? {
        Some(_) => input.parse()?,
        None => default_variant(&ty)?,
    };

    let message = Argument {
        name: Ident::new("message", variant.span()),
        ty: Box::new(ty),
    };
    Ok(AcceptedProtocol {
        variant,
        message,
        is_local: false,
    })
}

/// Returns `Player` for `PlayerMsg`.
fn default_variant(ty: &Type) -> syn::Result<Ident> {
    let variant = types::last_segment(ty).and_then(|segment| {
        let name = segment.ident.to_string();
        let mut variant: Ident = syn::parse_str(name.strip_suffix("Msg")?).ok()?;
        variant.set_span(segment.ident.span());
        Some(variant)
    });

    variant.ok_or_else(|| {
        let text = "expected the message type of a protocol, such as `PlayerMsg` for the trait \
                    `Player`: if its name does not end in `Msg`, name its variant with `as Name`";
        syn::Error::new_spanned(ty, text)
    })
}

pub(crate) fn parse_path_list(paths: &mut Vec<Path>, input: ParseStream<'_>) -> syn::Result<()> {
    let content;
    parenthesized!(content in input);
    paths.extend(content.parse_terminated(Path::parse_mod_style, Token![,])?);
    Ok(())
}

pub(crate) fn parse_value_once<T: Parse>(
    slot: &mut Option<T>,
    argument: &Ident,
    input: ParseStream<'_>,
) -> syn::Result<()> {
    if slot.is_some() {
        return Err(duplicate_error(argument, &format!("`{argument}`")));
    }

    input.parse::<Token![=]>()?;
    *slot = Some(input.parse()?);
    Ok(())
}

fn duplicate_error(tokens: impl quote::ToTokens, description: &str) -> syn::Error {
    syn::Error::new_spanned(tokens, format!("{description} is specified more than once"))
}
