//! Refuses an atomic method that catches the error of `self.method(..)`.
//!
//! The host undoes only the calls that it makes. So the changes that such a call has made before it failed would commit,
//! although the same call of another grain would have done nothing.

use syn::visit_mut::{self, VisitMut};
use syn::{Error, Expr, Ident, ImplItem, ItemImpl, Result, Stmt};

use crate::signature::Method;

/// The methods of `Result` that end its error.
const CATCHING: [&str; 13] = [
    "err",
    "is_err",
    "is_err_and",
    "is_ok",
    "is_ok_and",
    "map_or",
    "map_or_else",
    "ok",
    "or",
    "or_else",
    "unwrap_or",
    "unwrap_or_default",
    "unwrap_or_else",
];
/// Those that keep it.
const PASSING: [&str; 5] = ["and_then", "inspect", "inspect_err", "map", "map_err"];

pub(crate) fn check(block: &ItemImpl, methods: &[Method]) -> Result<()> {
    let commits_errors = |method: &Method| method.is_task() || method.transaction_mark == Some("non_atomic");
    let mut search = Search { methods, found: None };
    for item in &block.items {
        let ImplItem::Fn(function) = item else { continue };
        if !(methods.iter()).any(|method| method.ident == function.sig.ident && commits_errors(method)) {
            search.visit_block_mut(&mut function.block.clone());
        }
    }
    let why = "the error of this call through `self` is caught, so its changes and calls would commit: pass the error \
               on with `?`, or call a private function that fails before it changes anything";
    search.found.map_or(Ok(()), |name| Err(Error::new_spanned(name, why)))
}

struct Search<'a> {
    methods: &'a [Method],
    found: Option<Ident>,
}

impl Search<'_> {
    /// Takes an expression whose value is looked at, stored or dropped.
    fn catches(&mut self, value: &Expr) {
        let Expr::MethodCall(call) = value else { return };
        let can_fail = |it: &Method| it.ident == call.method && it.read.is_none() && it.error.is_some();
        if matches!(&*call.receiver, Expr::Path(receiver) if receiver.path.is_ident("self")) {
            if self.found.is_none() && self.methods.iter().any(can_fail) {
                self.found = Some(call.method.clone());
            }
        } else if PASSING.iter().any(|name| call.method == name) {
            self.catches(&call.receiver);
        }
    }
}

impl VisitMut for Search<'_> {
    fn visit_stmt_mut(&mut self, statement: &mut Stmt) {
        match &*statement {
            Stmt::Local(local) => local.init.iter().for_each(|init| self.catches(&init.expr)),
            Stmt::Expr(value, Some(_)) => self.catches(value),
            _ => {}
        }
        visit_mut::visit_stmt_mut(self, statement);
    }

    fn visit_expr_mut(&mut self, expression: &mut Expr) {
        match &*expression {
            Expr::Assign(it) => self.catches(&it.right),
            Expr::Let(it) => self.catches(&it.expr),
            Expr::Match(it) => self.catches(&it.expr),
            Expr::MethodCall(it) if CATCHING.iter().any(|name| it.method == name) => self.catches(&it.receiver),
            _ => {}
        }
        visit_mut::visit_expr_mut(self, expression);
    }
}
