//! From a `Vec` to a log, and from one type of entries to another.

use std::collections::{BTreeMap, HashSet};

use granary_sdk::blobs::Log;
use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;
use granary_sdk::testing::{Host, upgrade};

use super::grains::{Journal, entries, segments};

/// Declares a revision of `journal` whose only field is `log`.
macro_rules! revision {
    ($name:ident($log:ty)) => {
        #[derive(Default, Serialize, Deserialize)]
        pub struct $name {
            log: $log,
        }

        #[grain(name = "journal", deny_drops)]
        impl $name {
            pub fn touch(&mut self) {}
        }
    };
}

/// Serde buffers its fields, so that an upgrade cannot see which of them are read.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
pub enum Event {
    Tagged { tags: HashSet<u32>, note: String },
}

#[derive(Serialize, Deserialize)]
pub struct Note {
    note: String,
}

revision!(Events(Vec<Event>));
revision!(EventLog(Log<Event>));
revision!(NoteLog(Log<Note>));
revision!(NumberLog(Log<u32>));
revision!(Floats(Vec<f64>));
revision!(FloatLog(Log<f64>));

#[test]
fn a_vec_becomes_a_log_without_loss_or_not_at_all() {
    let (host, tags, note) = (Host::new(), (0..20).collect(), "note".to_owned());
    let old = Events {
        log: vec![Event::Tagged { tags, note }],
    };
    let mut new: EventLog = upgrade(&old).unwrap();
    assert_eq!(new.log.slice(host.outside(), ..).unwrap(), old.log);
    assert_eq!(upgrade::<_, Events>(&new).unwrap().log, old.log);

    let dropped = upgrade::<_, NoteLog>(&old).err().unwrap().message;
    assert!(dropped.contains("`log.tags` would be dropped"), "{dropped}");
    let floats = Floats {
        log: vec![1.0, f64::NAN],
    };
    let lost = upgrade::<_, FloatLog>(&floats).err().unwrap().message;
    assert!(lost.contains("entry 1") && lost.contains("NaN"), "{lost}");

    new.log.push(host.outside(), old.log[0].clone()).unwrap();
    assert!(upgrade::<_, Events>(&new).is_err());
    let misfit = upgrade::<_, NumberLog>(&new).err().unwrap().message;
    assert!(misfit.contains("entry 0 of a log does not match"), "{misfit}");
    let narrow: NoteLog = upgrade(&new).unwrap();
    let back: EventLog = upgrade(&narrow).unwrap();
    assert_eq!(back.log.get(host.outside(), 1).unwrap().as_ref(), old.log.first());
}

#[derive(Default, Serialize, Deserialize)]
pub struct Before {
    lines: Vec<String>,
}

#[grain(name = "journal")]
impl Before {
    pub fn fill(&mut self, count: u64) {
        self.lines = entries(0..count);
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct After {
    log: Log<String>,
}

#[grain(name = "journal", version = 2, migrate = Self::migrate, deny_drops)]
impl After {
    fn migrate(old: Before) -> Self {
        Self { log: old.lines.into() }
    }

    pub fn push(&mut self, ctx: &Context, entry: String) -> Result<u64, EffectError> {
        self.log.push(ctx, entry)
    }

    #[read]
    pub fn all(&self, ctx: &Context) -> Result<Vec<String>, EffectError> {
        self.log.slice(ctx, ..)
    }
}

#[test]
fn a_migrated_list_is_stored_over_the_following_pushes() {
    let host = Host::new().with::<Before>();
    host.grain::<Before>("a").fill(1500).unwrap();
    assert_eq!(host.upgrade::<After>(), BTreeMap::new());
    let counts = entries(1500..1504).into_iter().map(|entry| {
        host.grain::<After>("a").push(entry).unwrap();
        segments(&host).len()
    });
    assert_eq!(Vec::from_iter(counts), [9, 18, 22, 23]);
    assert_eq!(host.grain::<After>("a").all().unwrap(), entries(0..1504));
}

#[derive(Default, Serialize, Deserialize)]
pub struct Letters {
    log: Log<char>,
}

#[grain(name = "journal")]
impl Letters {
    #[read]
    pub fn get(&self, ctx: &Context, index: u64) -> Result<Option<char>, EffectError> {
        self.log.get(ctx, index)
    }
}

#[test]
fn a_stored_entry_that_no_longer_fits_is_named() {
    let host = Host::new().with::<Journal>();
    let pushed = ["a".into(), "x".repeat(100_000), "b".into()];
    host.grain::<Journal>("a").push(pushed.into()).unwrap();
    assert_eq!(host.upgrade::<Letters>(), BTreeMap::new());
    let get = |index| host.grain::<Letters>("a").get(index);
    assert_eq!([get(0), get(2)], [Ok(Some('a')), Ok(Some('b'))]);
    assert!(get(1).unwrap_err().to_string().contains("entry 1 of a log does not"));
}
