//! A read changes nothing, not even by activating its grain.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;

use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;
use granary_sdk::testing::{self, Host};

use super::grains::MINUTE;

#[derive(Default, Serialize, Deserialize)]
pub struct Page {
    edits: u32,
    views: Cell<u32>,
    readers: RefCell<HashSet<u32>>,
    #[serde(skip)]
    cache_hits: Cell<u32>,
}

#[grain]
impl Page {
    fn activate(ctx: &Context) -> Result<Self, EffectError> {
        ctx.schedule::<Self>("review").after(MINUTE).edit()?;
        Ok(Self {
            readers: RefCell::new((0..20).collect()),
            ..Self::default()
        })
    }

    pub fn edit(&mut self) {
        self.edits += 1;
    }

    #[read]
    pub fn counts(&self) -> (u32, u32, usize) {
        (self.edits, self.views.get(), self.readers.borrow().len())
    }

    #[read]
    pub fn view(&self) {
        self.views.set(self.views.get() + 1);
    }

    #[read]
    pub fn view_as(&self, reader: u32) {
        self.readers.borrow_mut().insert(reader);
    }

    #[read]
    pub fn cached(&self) -> u32 {
        self.cache_hits.replace(self.cache_hits.get() + 1)
    }

    #[read]
    pub fn edit_other(&self, ctx: &Context) -> Result<(), CallError> {
        ctx.grain::<Self>("other").edit()
    }

    #[read]
    pub fn remind(&self, ctx: &Context) -> Result<(), EffectError> {
        ctx.send::<Self>("other").edit()
    }
}

#[test]
fn the_schedule_of_activate_begins_with_the_first_write() {
    let host = Host::new().with::<Page>();
    let page = host.grain::<Page>("p");
    assert_eq!(page.counts(), Ok((0, 0, 20)));
    assert!(host.schedules::<Page>("p").is_empty());
    page.edit().unwrap();
    host.advance(MINUTE);
    assert_eq!(page.counts(), Ok((2, 0, 20)));
}

#[test]
fn a_read_that_changes_the_state_fails_and_is_undone() {
    let check = |host: Host| {
        let host = host.with::<Page>();
        let page = host.grain::<Page>("p");
        page.edit().unwrap();
        assert_eq!(page.view().unwrap_err().code(), "effect_not_allowed");
        assert_eq!(page.view_as(99).unwrap_err().code(), "effect_not_allowed");
        page.edit().unwrap();
        assert_eq!(page.counts(), Ok((2, 0, 20)));
    };
    check(Host::new());
    testing::seeds(0..3, check);
}

#[test]
fn the_first_read_of_a_new_grain_has_no_more_rights_than_others() {
    let host = Host::new().with::<Page>();
    let page = host.grain::<Page>("p");
    assert_eq!(page.view().unwrap_err().code(), "effect_not_allowed");
    assert_eq!(page.remind().unwrap_err().code(), "effect_not_allowed");
    assert_eq!(page.edit_other().unwrap_err().code(), "effect_not_allowed");
}

#[test]
fn a_read_may_fill_a_cache_that_is_not_saved() {
    let host = Host::new().with::<Page>();
    let page = host.grain::<Page>("p");
    page.edit().unwrap();
    assert_eq!([page.cached(), page.cached()], [Ok(0), Ok(1)]);
}

#[test]
fn a_read_cannot_make_a_writing_call() {
    let host = Host::new().with::<Page>();
    let page = host.grain::<Page>("p");
    page.edit().unwrap();
    assert_eq!(page.edit_other().unwrap_err().code(), "effect_not_allowed");
    assert_eq!(host.state("other", Page::counts), None);
}
