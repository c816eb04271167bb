//! Turns a lookup's conditions into a range of its index's entries.

use granary_core::rows::entries::Range;
use granary_core::rows::key::{END, Kind, PRESENT, encode_prefix};
use granary_core::rows::layout::{Field, Index};

use super::bodies::Lookup;

/// The entries that a lookup asks for.
pub fn range(index: &Index, equals: &[&str], lookup: &Lookup) -> Result<Range, String> {
    let names = || Vec::from_iter(index.fields.iter().map(|it| it.property())).join(", ");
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
        let (kind, name) = (field.kind, field.property());
        let misfit = || format!("expected {kind} for {element}`{name}`, not {json:.80}");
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
                range.start = append(&start, field, &bound(field, json.get(), lookup.gt.is_some()))?;
                range.start.extend(lookup.gt.as_ref().map(|_| END));
            }
            if let Some(json) = upper {
                range.end = append(&start, field, &bound(field, json.get(), lookup.lte.is_some()))?;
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

/// A bound as a value of its field. A date stands for its whole day in UTC, so it becomes the day's first or last instant.
fn bound(field: &Field, json: &str, is_after_day: bool) -> String {
    let time = if is_after_day { "23:59:59.999999999" } else { "00:00:00" };
    let date = json.strip_suffix('"').filter(|_| field.kind == Kind::Instant);
    // Only a valid date becomes a timestamp this way. Anything else stays as it is, for the error's text.
    let instant = date.map(|date| format!("{date}T{time}Z\""));
    let instant = instant.filter(|it| field.kind.encode(it, &mut Vec::new()).is_some());
    instant.unwrap_or_else(|| json.to_owned())
}

#[cfg(test)]
mod tests {
    use granary_core::rows::layout::IndexId;

    use super::*;

    /// Which of four instants, around the first and the last of 31 January, are in the lookup's range.
    fn matches(lookup: &str) -> Result<[bool; 4], String> {
        let index = Index {
            id: IndexId(1),
            fields: vec![Field {
                name: "at".to_owned(),
                kind: Kind::Instant,
                is_list: false,
            }],
            is_unique: false,
        };
        let range = range(&index, &[], &serde_json::from_str(lookup).unwrap())?;
        let instants = [
            "2026-01-30T23:59:59.999999999Z",
            "2026-01-31T00:00:00Z",
            "2026-01-31T23:59:59.999999999Z",
            "2026-02-01T00:00:00Z",
        ];
        Ok(instants.map(|instant| {
            let mut entry = Vec::new();
            Kind::Instant.encode(&format!("{instant:?}"), &mut entry).unwrap();
            range.contains(&[&entry[..], b"key"].concat())
        }))
    }

    #[test]
    fn a_date_as_a_bound_is_its_whole_day() {
        assert_eq!(matches(r#"{"gte": "2026-01-31"}"#), Ok([false, true, true, true]));
        assert_eq!(matches(r#"{"gt": "2026-01-31"}"#), Ok([false, false, false, true]));
        assert_eq!(matches(r#"{"lte": "2026-01-31"}"#), Ok([true, true, true, false]));
        assert_eq!(matches(r#"{"lt": "2026-01-31"}"#), Ok([true, false, false, false]));
        for refused in ["2026-02-30", "2026-01", "2026-01-31T12:00:00"] {
            let why = matches(&format!(r#"{{"gt": "{refused}"}}"#)).unwrap_err();
            assert!(why.ends_with(&format!("not {refused:?}")), "{why}");
        }
    }
}
