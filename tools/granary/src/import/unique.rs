//! Predicts which lines of an import would be refused for their unique values. A host cannot, because it sees one batch.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use granary_api::states::{GrainFailure, ImportFailure, LineValues};

/// Plays the import through. A line that waits for a value is tried again once its holder is imported, as in a real one.
pub(super) fn refusals(kind: &str, lines: &[LineValues]) -> Vec<ImportFailure> {
    let (mut imported, mut taken) = (HashSet::<&str>::new(), HashMap::<&str, &LineValues>::new());
    let (mut waiting, mut refused) = (HashMap::<&str, Vec<&LineValues>>::new(), BTreeMap::new());
    let mut queue = VecDeque::from_iter(lines);
    while let Some(line) = queue.pop_front() {
        let mut new = line.values.iter().filter(|it| it.holder.as_ref() != Some(&line.key));
        let obstacle = new.find_map(|value| {
            let what = format!("the same value in the unique index `{}`", value.index);
            if let Some(other) = taken.get(&*value.digest) {
                return Some(format!("`{kind}/{}` of line {} has {what}", other.key, other.line));
            }
            let holder = value.holder.as_deref().filter(|holder| !imported.contains(holder))?;
            waiting.entry(holder).or_default().push(line);
            Some(format!("`{kind}/{holder}` already has {what}"))
        });
        if let Some(detail) = obstacle {
            refused.insert(line.line, (line.key.clone(), detail));
            continue;
        }
        refused.remove(&line.line);
        imported.insert(&line.key);
        taken.extend(line.values.iter().map(|value| (&*value.digest, line)));
        queue.extend(waiting.remove(&*line.key).into_iter().flatten());
    }
    let failure = |(line, (key, detail))| ImportFailure {
        line,
        grain: GrainFailure {
            key,
            code: "duplicate".to_owned(),
            detail,
            retryable: false,
        },
    };
    refused.into_iter().map(failure).collect()
}
