//! Many calls with effects to one grain.

use granary_sdk::prelude::*;
use granary_sdk::testing::Host;

#[derive(Default, Serialize, Deserialize)]
pub struct Importer {
    received: u32,
}

#[grain]
impl Importer {
    /// Calls one grain so many times. Its first call sends `messages`, and its last one fails.
    pub fn import(&mut self, ctx: &Context, calls: u32, messages: u32) -> Result<(), CallError> {
        let store = ctx.grain::<Self>("store");
        store.fan_out(messages, true).unwrap();
        (0..calls).for_each(|_| drop(store.fan_out(0, true)));
        drop(store.fan_out(1, false));
        Ok(())
    }

    pub fn delegate(&mut self, ctx: &Context, calls: u32, messages: u32) -> Result<(), CallError> {
        ctx.grain::<Self>("clerk").import(calls, messages)
    }

    pub fn fan_out(&mut self, ctx: &Context, messages: u32, succeeds: bool) -> Result<(), &'static str> {
        (0..messages).for_each(|_| ctx.send::<Self>("inbox").receive().unwrap());
        succeeds.then_some(()).ok_or("refused")
    }

    pub fn receive(&mut self) {
        self.received += 1;
    }
}

#[test]
fn savepoints_are_bounded_except_for_the_roots_own_calls() {
    let host = Host::new().with::<Importer>();
    let refused = host.grain::<Importer>("a").delegate(2100, 2100).unwrap_err();
    assert_eq!(refused.code(), "too_large");
    host.grain::<Importer>("a").import(2100, 2100).unwrap();
    host.settle();
    assert_eq!(host.state("inbox", |it: &Importer| it.received), Some(2100));
}
