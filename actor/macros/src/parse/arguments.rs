//! Parses the arguments of `#[actor(..)]`.

use proc_macro2::Ident;
use syn::ext::IdentExt;
use syn::parse::{Parse, ParseStream};
use syn::{LitStr, Path, Token, Visibility, parenthesized};

/// The arguments of `#[actor(..)]`, which may appear in any order.
pub(crate) struct Arguments {
    pub(crate) visibility: Visibility,
    pub(crate) enum_name: Option<Ident>,
    pub(crate) trait_name: Option<Ident>,
    pub(crate) derive: Vec<Path>,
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
                     `msg = Name`, `calls = Name`, `derive(Trait, ..)`, `untraced`, `not_send`, \
                     `remote = \"name@1\"`, `upgrade_from(Messages, ..)` or \
                     `downgrade_to(Messages, ..)` (the last two require `remote`)"
                );
                Err(syn::Error::new_spanned(name, text))
            }
        }
    }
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
