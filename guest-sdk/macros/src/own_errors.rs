//! Marks the places where a function of an edition 2 block returns an `Err(..)` that it wrote out.
//!
//! Such an error is the function's decision, so it handles the failure of an earlier call. The SDK's `cause` explains
//! how the marks are used. The same walk finds the returned values for `stored_results`.

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::ToTokens;
use syn::spanned::Spanned;
use syn::visit_mut::{self, VisitMut};
use syn::{
    Block, Expr, FnArg, Ident, ImplItem, ImplItemFn, Item, ItemImpl, Pat, PatTupleStruct, Path, ReturnType, Stmt,
    parse_quote, parse_quote_spanned,
};

use crate::stored_results::{StoredResults, hold_causes, variable};
use crate::types::{is_context, result_parts};

pub(crate) fn mark(block: &mut ItemImpl) {
    for item in &mut block.items {
        if let ImplItem::Fn(function) = item
            && function.sig.constness.is_none()
        {
            mark_function(function);
        }
    }
}

fn mark_function(function: &mut ImplItemFn) {
    let contexts: Vec<Ident> = function.sig.inputs.iter().filter_map(context_name).collect();
    if contexts.is_empty() {
        return;
    }
    let mut caught = CaughtErrors(vec![Ident::new("unwrap_err", Span::call_site())]);
    caught.visit_block_mut(&mut function.block);
    // A copy under a hygienic name, because the function may shadow its parameter.
    let copy = Ident::new("__context", Span::mixed_site());
    let is_fallible = matches!(&function.sig.output, ReturnType::Type(_, ty) if result_parts(ty).is_some());
    let mut marker = Marker {
        ctx: copy.clone(),
        stored: is_fallible.then(|| StoredResults::new(copy.clone())),
        caught,
        is_used: false,
    };
    marker.visit_block_mut(&mut function.block);
    marker.mark_tail(&mut function.block);
    let has_stored = marker.stored.is_some_and(|stored| stored.finish(&mut function.block));
    if marker.is_used || has_stored {
        let prologue: Vec<Stmt> = parse_quote! {
            #[allow(unused_imports, reason = "few functions need both")]
            use ::granary_sdk::__private::{ForeignContext as _, HoldCause as _};
            let #copy = ::core::option::Option::None #(.or(::granary_sdk::__private::NamedContext(#contexts).own()))*;
        };
        function.block.stmts.splice(..0, prologue);
    }
}

fn context_name(input: &FnArg) -> Option<Ident> {
    let FnArg::Typed(param) = input else { return None };
    let Pat::Ident(name) = &*param.pat else { return None };
    is_context(&param.ty).then(|| name.ident.clone())
}

fn is_err(path: &Path) -> bool {
    path.segments.last().is_some_and(|last| last.ident == "Err")
}

/// The names through which a function reaches a whole error, such as `error` in the pattern `Err(error)`.
/// `Err(error) => return Err(error.into())` is `?` written out, so it must not be marked.
struct CaughtErrors(Vec<Ident>);

impl CaughtErrors {
    fn occur_in(&self, tokens: TokenStream) -> bool {
        tokens.into_iter().any(|token| match token {
            TokenTree::Ident(ident) => self.0.contains(&ident),
            TokenTree::Group(group) => self.occur_in(group.stream()),
            TokenTree::Punct(_) | TokenTree::Literal(_) => false,
        })
    }
}

impl VisitMut for CaughtErrors {
    fn visit_pat_tuple_struct_mut(&mut self, pattern: &mut PatTupleStruct) {
        if let Some(Pat::Ident(name)) = pattern.elems.first().filter(|_| is_err(&pattern.path)) {
            self.0.push(name.ident.clone());
        }
        visit_mut::visit_pat_tuple_struct_mut(self, pattern);
    }
}

struct Marker {
    ctx: Ident,
    caught: CaughtErrors,
    /// `None` unless the function returns a `Result`.
    stored: Option<StoredResults>,
    is_used: bool,
}

impl Marker {
    fn mark_tail(&mut self, block: &mut Block) {
        if let Some(Stmt::Expr(tail, None)) = block.stmts.last_mut() {
            self.mark_returned(tail);
        }
    }

    /// Marks each `Err(..)` that can be the value of `expr`.
    fn mark_returned(&mut self, expr: &mut Expr) {
        match expr {
            Expr::Call(call) if matches!(&*call.func, Expr::Path(callee) if is_err(&callee.path)) => {
                if !self.caught.occur_in(call.args.to_token_stream()) {
                    let ctx = &self.ctx;
                    *expr = parse_quote!({ ::granary_sdk::__private::own_error(#ctx); #call });
                    self.is_used = true;
                }
            }
            Expr::If(branch) => {
                self.mark_tail(&mut branch.then_branch);
                if let Some((_, otherwise)) = &mut branch.else_branch {
                    self.mark_returned(otherwise);
                }
            }
            Expr::Match(choice) => choice.arms.iter_mut().for_each(|arm| self.mark_returned(&mut arm.body)),
            Expr::Block(inner) => self.mark_tail(&mut inner.block),
            Expr::Unsafe(inner) => self.mark_tail(&mut inner.block),
            Expr::Paren(inner) => self.mark_returned(&mut inner.expr),
            Expr::Group(inner) => self.mark_returned(&mut inner.expr),
            _ => self.follow(expr),
        }
    }

    fn mark_converted(&mut self, result: &mut Expr) {
        match result {
            _ if self.stored.is_none() => {}
            Expr::Paren(inner) => self.mark_converted(&mut inner.expr),
            _ => {
                let (ctx, place) = (&self.ctx, Span::mixed_site().located_at(result.span()));
                *result = parse_quote_spanned!(place=> ::granary_sdk::__private::converted(#ctx, #result));
                self.is_used = true;
            }
        }
    }

    fn follow(&mut self, result: &mut Expr) {
        let name = variable(result).cloned();
        self.is_used |= self.stored.is_some() && hold_causes(&self.ctx, result);
        if let Some((stored, name)) = self.stored.as_mut().zip(name) {
            stored.follow(&name, result);
        }
    }
}

impl VisitMut for Marker {
    fn visit_expr_mut(&mut self, expr: &mut Expr) {
        // In these, `return` and `?` do not return from the function.
        if matches!(expr, Expr::Closure(_) | Expr::Async(_)) {
            return;
        }
        visit_mut::visit_expr_mut(self, expr);
        match expr {
            Expr::Return(exit) => exit.expr.iter_mut().for_each(|value| self.mark_returned(value)),
            Expr::Try(question) => {
                self.follow(&mut question.expr);
                self.mark_converted(&mut question.expr);
            }
            _ => {}
        }
    }

    fn visit_item_mut(&mut self, _: &mut Item) {}
}
