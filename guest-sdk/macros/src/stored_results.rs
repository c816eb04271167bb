//! Follows a `Result` that a function of an edition 2 block stores with `let` and returns later.
//!
//! In `let paid = charge(ctx); audit(ctx)?; paid?;` the audit's success must not hide the failed charge. So each such
//! variable gets a companion, the SDK's `StoredFailure`, which keeps the failure that occurred during its `let`.

use proc_macro2::Span;
use quote::format_ident;
use syn::visit_mut::{self, VisitMut};
use syn::{Block, Expr, Ident, Item, Local, PatIdent, Stmt, parse_quote};

/// The variables of one function whose errors it returns.
pub(crate) struct StoredResults {
    ctx: Ident,
    names: Vec<Ident>,
}

impl StoredResults {
    pub(crate) fn new(ctx: Ident) -> Self {
        Self { ctx, names: Vec::new() }
    }

    /// Takes a `Result` whose error the function returns, and reports that to the companion of its [`variable`].
    pub(crate) fn follow(&mut self, name: &Ident, result: &mut Expr) {
        let known = self.names.iter().position(|known| known == name);
        let companion = companion(known.unwrap_or(self.names.len()));
        self.names.extend(known.is_none().then(|| name.clone()));
        let ctx = &self.ctx;
        *result = parse_quote!(#companion.returned(#ctx, #result));
    }

    /// Declares the companions and lets them watch their variables' `let`. Returns whether there are any.
    pub(crate) fn finish(mut self, body: &mut Block) -> bool {
        self.visit_block_mut(body);
        for companion in (0..self.names.len()).map(companion) {
            let declaration = parse_quote! {
                #[allow(unused_mut, reason = "the variable may be a parameter")]
                let mut #companion = ::granary_sdk::__private::StoredFailure::default();
            };
            body.stmts.insert(0, declaration);
        }
        !self.names.is_empty()
    }
}

impl VisitMut for StoredResults {
    fn visit_block_mut(&mut self, block: &mut Block) {
        visit_mut::visit_block_mut(self, block);
        let ctx = &self.ctx;
        for mut statement in std::mem::take(&mut block.stmts) {
            let mut bound = Bound::default();
            if let Stmt::Local(local) = &mut statement {
                bound.visit_pat_mut(&mut local.pat);
            }
            let indices = (0..self.names.len()).filter(|index| bound.0.contains(&self.names[*index]));
            let companions = indices.map(companion);
            if let Stmt::Local(Local { init: Some(init), .. }) = &mut statement
                && companions.clone().next().is_some()
            {
                hold_causes(ctx, &mut init.expr);
            }
            let before = companions
                .clone()
                .map(|name| -> Stmt { parse_quote!(#name.begin(#ctx);) });
            let after = companions.map(|name| -> Stmt { parse_quote!(#name.end(#ctx);) });
            block.stmts.extend(before.chain([statement]).chain(after));
        }
    }

    fn visit_expr_mut(&mut self, expr: &mut Expr) {
        // These would capture the companions, or cannot reach them.
        if !matches!(expr, Expr::Closure(_) | Expr::Async(_) | Expr::Const(_)) {
            visit_mut::visit_expr_mut(self, expr);
        }
    }

    fn visit_item_mut(&mut self, _: &mut Item) {}
}

/// The names that a pattern binds.
#[derive(Default)]
struct Bound(Vec<Ident>);

impl VisitMut for Bound {
    fn visit_pat_ident_mut(&mut self, pattern: &mut PatIdent) {
        self.0.push(pattern.ident.clone());
    }
}

/// The variable in `name`, or in `name.map_err(..)` and the like, which fail exactly if it holds an error.
pub(crate) fn variable(expr: &Expr) -> Option<&Ident> {
    match expr {
        Expr::Path(path) => path.path.get_ident(),
        Expr::MethodCall(call)
            if ["map", "map_err", "inspect", "inspect_err"]
                .iter()
                .any(|name| call.method == name) =>
        {
            variable(&call.receiver)
        }
        _ => None,
    }
}

/// Marks each method that runs other code while an error passes through a chain of `Result`'s methods. After `map_err`,
/// the error's type no longer shows a failure, and a later call that succeeds would seem to have handled it. Returns
/// whether there is any.
pub(crate) fn hold_causes(ctx: &Ident, result: &mut Expr) -> bool {
    let call = match result {
        Expr::Paren(inner) => return hold_causes(ctx, &mut inner.expr),
        Expr::MethodCall(call) if call.args.len() == 1 => call,
        _ => return false,
    };
    match &*call.method.to_string() {
        "and_then" | "inspect" | "map" => return hold_causes(ctx, &mut call.receiver),
        // On its own, it could be that of `Option`, and it keeps the error's type.
        "and" if hold_causes(ctx, &mut call.receiver) => {}
        "inspect_err" | "map_err" => _ = hold_causes(ctx, &mut call.receiver),
        _ => return false,
    }
    let receiver = &call.receiver;
    call.receiver = parse_quote!(#receiver.hold_cause(#ctx));
    true
}

fn companion(index: usize) -> Ident {
    format_ident!("__failure_{index}", span = Span::mixed_site())
}
