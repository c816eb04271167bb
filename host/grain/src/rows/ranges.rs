//! Turns a lookup's conditions into a range of its index's entries.

use granary_core::rows::entries::Range;
use granary_core::rows::key::{END, Kind, PRESENT, encode_prefix};
use granary_core::rows::layout::{Field, Index};

use super::bodies::Lookup;

/// The entries that a lookup asks for.
pub fn range(index: &Index, equals: &[&str], lookup: &Lookup) -> Result<Range, String> {
    let names = || Vec::from_iter(index.fields.iter().map(|it| it.name.as_str())).join(", ");
    if equals.len() > index.fields.len() {
        return Err(format!(
            "`equals` has {} values, but the fields are: {}",
            equals.len(),
            names()
        ));
    }
    let append = |start: &[u8], field: &Field, json: &str| {
        let mut bytes = start.to_vec();
        let element = if field.is_list { "an element of " } else { "" };
        let misfit = || format!("expected {} for {element}`{}`, not {json:.80}", field.kind, field.name);
        field.kind.encode(json, &mut bytes).map(|()| bytes).ok_or_else(misfit)
    };
    let start = index
        .fields
        .iter()
        .zip(equals)
        .try_fold(Vec::new(), |start, (field, json)| append(&start, field, json))?;
    let (lower, upper) = (
        lookup.gt.as_ref().or(lookup.gte.as_ref()),
        lookup.lt.as_ref().or(lookup.lte.as_ref()),
    );
    let has_bounds = lower.is_some() || upper.is_some();
    if lookup.gt.is_some() && lookup.gte.is_some() || lookup.lt.is_some() && lookup.lte.is_some() {
        return Err("give one of `gt` and `gte`, and one of `lt` and `lte`".to_owned());
    }
    let mut range = match (index.fields.get(equals.len()), &lookup.prefix) {
        (_, None) if !has_bounds => Range::prefix(&start),
        (None, _) => {
            return Err(format!(
                "`equals` leaves no field for a prefix or a bound; the fields are: {}",
                names()
            ));
        }
        (Some(_), Some(_)) if has_bounds => return Err("`prefix` cannot be combined with a bound".to_owned()),
        (Some(Field { name, kind, .. }), Some(_)) if *kind != Kind::Text => {
            return Err(format!(
                "`prefix` is for strings, but `{name}` is {kind}: use bounds such as `gte` and `lt`"
            ));
        }
        (Some(_), Some(prefix)) => {
            let mut bytes = start;
            encode_prefix(prefix.get(), &mut bytes).ok_or("`prefix` must be a string")?;
            Range::prefix(&bytes)
        }
        (Some(field), None) => {
            let mut range = Range::prefix(&[&start[..], &[PRESENT]].concat());
            range.end = [&start[..], &[END]].concat();
            if let Some(json) = lower {
                range.start = append(&start, field, json.get())?;
                range.start.extend(lookup.gt.as_ref().map(|_| END));
            }
            if let Some(json) = upper {
                range.end = append(&start, field, json.get())?;
                range.end.extend(lookup.lte.as_ref().map(|_| END));
            }
            range
        }
    };
    range.is_descending = match lookup.order.as_deref() {
        None | Some("asc") => false,
        Some("desc") => true,
        Some(other) => return Err(format!("invalid `order` `{other:.40}`: expected asc or desc")),
    };
    Ok(range)
}
