//! The `#[grain]` options that say what an upgrade may lose: `deny_drops`, `drops(...)` and `skip_save_check`.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::meta::ParseNestedMeta;
use syn::punctuated::Punctuated;
use syn::{Error, LitStr, Result, Token, parenthesized};

const DROPS: &str = "list the fields to drop as strings: `drops(\"email\", \"lines.note\")`";

/// Expands to the constants of `Grain` that differ from their defaults.
#[derive(Debug, Default)]
pub(crate) struct UpgradeOptions {
    deny_drops: bool,
    drops: Vec<LitStr>,
    skip_save_check: bool,
}

impl UpgradeOptions {
    pub(crate) const NAMES: [&str; 3] = ["deny_drops", "drops", "skip_save_check"];

    /// Parses one of [`Self::NAMES`].
    pub(crate) fn set(&mut self, option: &str, meta: &ParseNestedMeta<'_>) -> Result<()> {
        match option {
            "drops" => self.drops = paths(meta).map_err(|error| Error::new(error.span(), DROPS))?,
            _ if !meta.input.is_empty() && !meta.input.peek(Token![,]) => {
                return Err(meta.error(format!("`{option}` takes no value: write `#[grain({option})]`")));
            }
            "deny_drops" => self.deny_drops = true,
            _ => self.skip_save_check = true,
        }
        Ok(())
    }
}

impl ToTokens for UpgradeOptions {
    fn to_tokens(&self, tokens: &mut TokenStream) {
        let drops = &self.drops;
        if self.deny_drops {
            tokens.extend(quote! { const DENY_DROPS: bool = true; });
        }
        if !drops.is_empty() {
            tokens.extend(quote! { const DROPS: &'static [&'static str] = &[#(#drops),*]; });
        }
        if self.skip_save_check {
            tokens.extend(quote! { const SKIP_SAVE_CHECK: bool = true; });
        }
    }
}

fn paths(meta: &ParseNestedMeta<'_>) -> Result<Vec<LitStr>> {
    let content;
    parenthesized!(content in meta.input);
    let paths = Punctuated::<LitStr, Token![,]>::parse_terminated(&content)?;
    Ok(paths.into_iter().collect())
}
