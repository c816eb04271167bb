//! Reads `#[on_join]` and `#[on_leave]`.

use syn::{Attribute, Error, Meta, Result};

use crate::effects::Access;
use crate::signature::Method;

/// Applies a method's attributes, given as `[on_join, on_leave]`. `earlier` are the block's methods so far.
pub(crate) fn hook(mut method: Method, marks: [Option<Attribute>; 2], earlier: &[Method]) -> Result<Method> {
    for (mark, presence) in marks.into_iter().zip(["join", "leave"]) {
        let Some(mark) = mark else { continue };
        let is_rival = |other: &Method| other.presence == Some(presence) && other.cfgs.is_empty();
        let is_callable = method.read.is_none() && method.params.len() == 1 && method.access != Access::Callback;
        let why = if !matches!(mark.meta, Meta::Path(_)) {
            "this attribute takes no options".to_owned()
        } else if method.presence.is_some() || earlier.iter().any(is_rival) {
            "a grain has at most one `#[on_join]` method and one other `#[on_leave]` method".to_owned()
        } else if !is_callable || method.users.is_some() {
            let name = &method.ident;
            format!("a presence hook takes no other attribute, and looks like `pub fn {name}(&mut self, user: String)`")
        } else {
            (method.access, method.presence) = (Access::Internal, Some(presence));
            continue;
        };
        return Err(Error::new_spanned(mark, why));
    }
    Ok(method)
}
