//! Entity tags of grains, and `if-match` (RFC 9110, section 13.1.1).

use axum::http::{HeaderMap, HeaderValue, header};
use granary_core::api::{CallFailure, Code};
use granary_core::id::Seq;
use granary_core::message::Precondition;

/// The entity tag of a grain whose latest commit is `seq`.
pub(super) fn entity_tag(seq: Seq) -> HeaderValue {
    HeaderValue::from_str(&format!("\"{}\"", seq.0)).expect("digits in quotes are a header value")
}

/// Reads `if-match`. Weak tags and tags that no grain has are valid, but never match.
pub(crate) fn if_match(headers: &HeaderMap) -> Result<Option<Precondition>, CallFailure> {
    let values: Vec<&HeaderValue> = headers.get_all(header::IF_MATCH).iter().collect();
    match values[..] {
        [] => return Ok(None),
        [only] if only == "*" => return Ok(Some(Precondition::Exists)),
        _ => {}
    }
    let mut seqs = Vec::new();
    for value in values {
        read_tags(&String::from_utf8_lossy(value.as_bytes()), &mut seqs).ok_or_else(|| {
            let detail = "the header if-match must be `*`, or a grain's `seq` in double quotes such as `\"7\"`";
            CallFailure::before(Code::BadArguments, detail)
        })?;
    }
    Ok(Some(Precondition::AtSeq(seqs)))
}

fn read_tags(mut list: &str, seqs: &mut Vec<Seq>) -> Option<()> {
    loop {
        list = list.trim_start_matches([' ', '\t', ',']);
        if list.is_empty() {
            return Some(());
        }
        let weak = list.strip_prefix("W/");
        let (tag, rest) = weak.unwrap_or(list).strip_prefix('"')?.split_once('"')?;
        let seq = tag
            .parse::<u64>()
            .ok()
            .filter(|seq| weak.is_none() && seq.to_string() == tag);
        seqs.extend(seq.map(Seq));
        list = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(values: &[&'static str]) -> Result<Option<Precondition>, CallFailure> {
        let named = |value: &&'static str| (header::IF_MATCH, HeaderValue::from_static(value));
        if_match(&values.iter().map(named).collect())
    }

    #[test]
    fn if_match_is_a_star_or_a_list_of_tags() {
        let at = |seqs: &[u64]| Ok(Some(Precondition::AtSeq(seqs.iter().copied().map(Seq).collect())));
        assert_eq!(read(&[]), Ok(None));
        assert_eq!(read(&["*"]), Ok(Some(Precondition::Exists)));
        assert_eq!(read(&[r#""7", "a,b", W/"8""#, r#""9""#]), at(&[7, 9]));
        assert_eq!(read(&[r#""07""#, ""]), at(&[]));
        for invalid in [&["7"][..], &["\"7"], &["*", "\"7\""]] {
            assert_eq!(read(invalid).unwrap_err().code, Code::BadArguments, "{invalid:?}");
        }
    }
}
