//! Rewrites `?` in the functions of a `#[grain]` block, so that it accepts any callee's error. The SDK's `propagate`
//! explains how.

use proc_macro2::Span;
use syn::spanned::Spanned;
use syn::visit_mut::{self, VisitMut};
use syn::{Expr, Ident, ImplItem, Item, ItemImpl, ReturnType, Type, parse_quote_spanned};

use crate::types::{bare, is_named, result_parts};

pub(crate) fn rewrite(block: &mut ItemImpl) {
    for item in &mut block.items {
        if let ImplItem::Fn(function) = item
            && let Some(mut operands) = Operands::returning(&function.sig.output)
        {
            operands.visit_block_mut(&mut function.block);
        }
    }
}

/// Rewrites the operands of `?` in one function or closure.
struct Operands {
    error: Type,
}

impl Operands {
    /// `None` unless the error is a named type that could have a `#[from]` variant.
    fn returning(output: &ReturnType) -> Option<Operands> {
        let ReturnType::Type(_, ty) = output else { return None };
        let error = result_parts(ty)?.nth(1)?.clone();
        let Type::Path(path) = bare(&error) else { return None };
        let is_plain = path.path.segments.iter().all(|segment| segment.arguments.is_none());
        (is_plain && !is_named(&error, "String") && !is_named(&error, "CallError")).then_some(Operands { error })
    }
}

impl VisitMut for Operands {
    fn visit_expr_mut(&mut self, expr: &mut Expr) {
        match expr {
            // In these, `?` does not return from the function.
            Expr::Closure(closure) => {
                if let Some(mut operands) = Operands::returning(&closure.output) {
                    operands.visit_expr_mut(&mut closure.body);
                }
            }
            Expr::Async(_) | Expr::TryBlock(_) => {}
            Expr::Try(question) => {
                self.visit_expr_mut(&mut question.expr);
                let (error, operand) = (&self.error, &question.expr);
                // Errors point at the operand, but lints and name resolution see generated code.
                let place = Span::mixed_site().located_at(operand.span());
                let result = Ident::new("__operand", place);
                // `match`, unlike `let`, keeps the operand's temporaries alive until the end of the statement. The
                // tuple allows a struct literal in the operand.
                *question.expr = parse_quote_spanned! {place=>
                    (match (#operand,) {
                        (#result,) => {
                            #[allow(unused_imports, reason = "at most one of them applies")]
                            use ::granary_sdk::__private::{AnyOperand as _, TypedCallError as _};
                            (&::granary_sdk::__private::Operand::<_, #error>::of(&#result)).conversion().apply(#result)
                        }
                    })
                };
            }
            _ => visit_mut::visit_expr_mut(self, expr),
        }
    }

    fn visit_item_mut(&mut self, _: &mut Item) {}
}
