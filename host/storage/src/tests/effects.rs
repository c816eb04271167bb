//! Commits in format 2: their effects, their agenda and the due index, in the log and in images.

use granary_core::commit::CommitChange;
use granary_core::system::{Edit, EffectsChange, Header, SystemChange};

use super::suite::{append, commit, each, grain, memory, wait_durable, write};
use crate::*;

/// `commit` with one more entry, due at `due_ms`.
fn due_at(due_ms: u64, commit: Commit) -> Commit {
    let change = EffectsChange {
        header: Header {
            agenda: Agenda::at(due_ms),
            ..Header::default()
        },
        edits: vec![Edit::Unknown((99, due_ms.to_be_bytes().into()), Some([1].into()))],
    };
    let system = SystemChange {
        replies: Vec::new(),
        effects: Some(Box::new(change)),
    };
    Commit { system, ..commit }
}

#[test]
fn a_commit_without_memory_keeps_the_memory_and_the_pre_upgrade_image() {
    each(|bench| {
        let (name, mut expected) = (grain("a"), SystemState::default());
        let upgraded = |commit| Commit {
            module: ModuleHash([9; 32]),
            revision: Revision(2),
            ..commit
        };
        let (first, _) = append(bench.storage(), &write(&name, None, 8, 1));
        let (mut head, _) = append(bench.storage(), &upgraded(write(&name, Some(&first), 8, 2)));
        let before = bench.storage().load_before(&name).unwrap();
        assert!(before.is_some());
        for due_ms in 1..=4 {
            let next = upgraded(due_at(due_ms, commit(&name, Some(&head), CommitChange::SystemOnly)));
            expected.apply(next.system.clone());
            let lsn;
            (head, lsn) = append(bench.storage(), &next);
            for _ in 0..2 {
                let stored = bench.storage().load(&name).unwrap().unwrap();
                assert_eq!(
                    (&stored.head, &stored.system, memory(&stored)[8]),
                    (&head, &expected, 2)
                );
                assert_eq!(bench.storage().load_before(&name).unwrap(), before);
                let mut agendas = Vec::new();
                bench.storage().each(&mut |_, head| agendas.push(head.agenda)).unwrap();
                assert_eq!(agendas, [Some(Agenda::at(due_ms))]);
                wait_durable(bench.storage(), lsn.min(stored.lsn));
                bench.reopen();
            }
        }
        append(bench.storage(), &upgraded(due_at(5, write(&name, Some(&head), 8, 3))));
        assert_eq!(bench.storage().load_before(&name).unwrap(), None);
    });
}

#[test]
fn every_kind_of_append_updates_the_due_index() {
    each(|bench| {
        let (name, storage) = (grain("a"), bench.storage());
        let sleeping = || storage.due().lock().sleeping();
        let (head, _) = append(storage, &due_at(7, write(&name, None, 8, 1)));
        assert_eq!(sleeping(), 1);
        append(storage, &commit(&name, Some(&head), CommitChange::Delete));
        assert_eq!(sleeping(), 0);
        let (hash, state) = ([3; 16], Some(Delta::vacancy()));
        append(
            storage,
            &due_at(7, commit(&name, None, CommitChange::Whole { hash, state })),
        );
        assert_eq!(sleeping(), 1);
        append(storage, &Commit::absence(name.clone()));
        assert_eq!(sleeping(), 0);
    });
}

#[test]
fn a_listing_names_the_vacancies_that_may_have_an_intent() {
    each(|bench| {
        for (key, is_sending) in [("a", false), ("b", true)] {
            let mut vacancy = due_at(7, commit(&grain(key), None, CommitChange::Delta(Delta::vacancy())));
            vacancy.system.effects.as_mut().unwrap().header.agenda.is_sending = is_sending;
            wait_durable(bench.storage(), append(bench.storage(), &vacancy).1);
        }
        for _ in 0..2 {
            let listing = bench.storage().list(&grain("a").kind, "", None, 10).unwrap();
            assert_eq!((listing.keys, listing.busy_vacancies), (vec![], vec![grain("b").key]));
            bench.reopen();
        }
    });
}
