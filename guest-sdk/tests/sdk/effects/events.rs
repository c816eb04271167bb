//! Events and presence on the test host.

use std::time::Duration;

use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;
use granary_sdk::testing::Host;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Room {
    online: Vec<String>,
}

#[grain]
#[topic("messages", event = String)]
impl Room {
    pub fn say(&mut self, ctx: &Context, topic: String, text: String) -> Result<String, EffectError> {
        ctx.publish(&topic, &text)?;
        assert!(!text.is_empty());
        Ok(ctx.cursor(&topic))
    }

    #[read]
    pub fn typing(&self, ctx: &Context) -> Result<(bool, String), EffectError> {
        ctx.publish_ephemeral("messages", "...")?;
        Ok((ctx.publish("messages", "no").is_err(), ctx.cursor("messages")))
    }

    #[on_join]
    pub fn joined(&mut self, user: String) {
        self.online.push(user);
    }

    #[on_leave]
    pub fn left(&mut self, user: String) {
        self.online.retain(|other| *other != user);
    }

    #[read]
    pub fn online(&self) -> Vec<String> {
        self.online.clone()
    }
}

#[test]
fn a_read_publishes_although_its_grain_has_no_state() {
    let host = Host::new().with::<Room>();
    host.grain::<Room>("a").typing().unwrap();
    assert_eq!(host.take_events::<Room, String>("a", "messages"), ["..."]);
}

#[test]
fn a_test_sees_the_events_of_turns_that_did_not_panic() {
    let host = Host::new().with::<Room>();
    host.join::<Room>("a", "ann");
    let room = host.grain::<Room>("a");
    assert_eq!(room.typing(), Ok((true, "start".into())));
    let cursor = room.say("messages".into(), "hi".into()).unwrap();
    assert!(room.say("messages".into(), String::new()).is_err());
    assert!(room.say("massages".into(), "hi".into()).is_err());
    assert_eq!(room.typing(), Ok((true, cursor)));
    assert_eq!(host.take_events::<Room, String>("a", "messages"), ["...", "hi", "..."]);
    assert!(host.take_events::<Room, String>("a", "messages").is_empty());
}

#[test]
fn users_join_and_leave_by_hooks_that_clients_cannot_call() {
    let host = Host::new().with::<Room>();
    host.join::<Room>("a", "ann");
    host.join::<Room>("a", "bob");
    host.leave::<Room>("a", "ann");
    assert!(host.grain::<Room>("a").joined("eve".into()).is_err());
    assert_eq!(host.grain::<Room>("a").online(), Ok(vec!["bob".into()]));
}

#[derive(Default, Serialize, Deserialize)]
pub struct Table {
    players: Vec<String>,
}

#[grain]
impl Table {
    #[users]
    pub fn sit(&mut self, ctx: &Context) -> Vec<String> {
        self.players.extend(ctx.connection());
        self.players.clone()
    }

    #[task]
    pub async fn sit_later(task: granary_sdk::tasks::Task<Self>) -> Option<String> {
        task.sleep(Duration::from_secs(1)).await.ok()?;
        task.context().connection()
    }

    #[on_disconnect]
    pub fn left(&mut self, connection: String) {
        self.players.retain(|other| *other != connection);
    }
}

#[test]
fn two_connections_of_a_user_are_two_players() {
    let host = Host::new().with::<Table>();
    let [first, second] = ["1", "2"].map(|id| host.connection(granary_sdk::access::User::new("ann"), id));
    first.grain::<Table>("a").sit().unwrap();
    assert_eq!(second.grain::<Table>("a").sit().unwrap(), ["1", "2"]);
    assert!(second.grain::<Table>("a").left("1".into()).is_err());
    host.disconnect::<Table>("a", "1");
    assert_eq!(host.grain::<Table>("a").sit().unwrap(), ["2"]);
}

#[test]
fn a_task_cannot_read_its_connection() {
    let host = Host::new().with::<Table>();
    host.start(host.prepare::<Table>("a").sit_later()).unwrap();
    host.advance(Duration::from_secs(1));
    assert!(host.take_failures()[0].message.contains("can outlive its connection"));
}
