//! Visitors under rules with conditions, and the tokens that the host refuses.

use std::time::Duration;

use granary_sdk::access::{Token, User, sign_in_cookie};
use granary_sdk::effects::EffectError;
use granary_sdk::handlers::Request;
use granary_sdk::prelude::*;
use granary_sdk::serde_json::{self, Value, json};
use granary_sdk::testing::Host;

#[derive(Default, Serialize, Deserialize)]
pub struct Cart;

#[grain]
#[topic("offers", users(visitors))]
#[topic("orders", users)]
impl Cart {
    #[users(key = "sub", visitors, hook = is_welcome)]
    pub fn add(&mut self) {}

    #[read]
    pub fn is_welcome(&self, ctx: &Context) -> bool {
        ctx.key() != "visitor:banned"
    }

    #[read]
    pub fn issue(&self, ctx: &Context, subject: String, claim: String, days: u64) -> Result<String, EffectError> {
        let token = Token::for_user(subject).claim(&claim, true);
        token.lifetime(Duration::from_secs(days * 86_400)).issue(ctx)
    }
}

#[test]
fn a_visitor_must_meet_the_other_conditions_too() {
    let description: Value = serde_json::from_slice(&granary_sdk::describe::json::<Cart>()).unwrap();
    let rule = json!({"key": "sub", "hook": "is_welcome", "visitors": true});
    assert_eq!(description["methods"][0]["users"], rule);
    assert_eq!(description["topics"][0]["users"], json!({"visitors": true}));
    assert_eq!(description["topics"][1]["users"], json!({}));

    let host = Host::new().with::<Cart>();
    let may_add = |name, key| host.user(User::visitor(name)).grain::<Cart>(key).add().is_ok();
    assert!(may_add("7", "visitor:7"));
    assert!(!may_add("7", "visitor:8"));
    assert!(!may_add("banned", "visitor:banned"));
    let may_subscribe = |topic| host.may_subscribe::<Cart>(&User::visitor("7"), "any", topic);
    assert_eq!(["offers", "orders"].map(may_subscribe), [true, false]);
}

#[test]
fn a_token_cannot_pose_as_a_visitor_or_set_the_claims_of_the_host() {
    let host = Host::new().with::<Cart>();
    host.set_config::<Cart>("issues-user-tokens", "true");
    let issue = |subject: &str, claim: &str, days| host.grain::<Cart>("a").issue(subject.into(), claim.into(), days);
    let of_host = ["iss", "sub", "exp", "iat", "azp", "nbf", "aud"].map(|claim| ("ann", claim, 1));
    let long = "x".repeat(3000);
    let others = [
        ("", "x", 1),
        ("visitor:7", "x", 1),
        ("ann", "x", 0),
        ("ann", "x", 401),
        ("ann", &long, 1),
    ];
    for (subject, claim, days) in of_host.into_iter().chain(others) {
        let refusal = issue(subject, claim, days).unwrap_err();
        assert_eq!(refusal.code(), "bad_arguments", "{subject} {claim} {days}");
    }
    let token = issue("ann", "visitor", 400).unwrap();
    assert!(!host.user_of(&token).unwrap().is_visitor());
    host.set_config::<Cart>("issues-user-tokens", "false");
    assert_eq!(host.user_of(&token), None);
}

#[test]
#[should_panic = "not a valid cookie value"]
fn a_token_cannot_add_attributes_to_its_cookie() {
    sign_in_cookie(&Request::new(()), "x;Domain=example", Duration::ZERO);
}
