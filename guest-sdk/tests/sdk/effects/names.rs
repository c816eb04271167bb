//! Source code that uses the names of effects for its own purposes keeps compiling.

use granary_sdk::prelude::*;
use granary_sdk::testing::Host;

use own::*;

/// Imported by a glob, so an equal name in the prelude or among the generated items would be ambiguous.
mod own {
    use granary_sdk::prelude::*;

    macro_rules! types {
        ($($name:ident),*) => {
            $(#[derive(Serialize, Deserialize, JsonSchema)] pub struct $name;)*
        };
    }
    types!(PostMessages, PostUploads, Request, Response, Schedule, Message, Sink, S);

    #[derive(Debug, Serialize, Deserialize, JsonSchema, GrainError)]
    pub struct EffectError;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum PostError {
    #[from]
    Call(CallError),
    #[from]
    Own(EffectError),
}

#[derive(Default, Serialize, Deserialize)]
pub struct Post {
    calls: Vec<String>,
}

macro_rules! post {
    ($($method:ident($($ty:ty),*)),*) => {
        #[grain]
        impl Post {
            $(pub fn $method(&mut self, _value: ($($ty,)*)) -> Result<(), PostError> {
                self.calls.push(stringify!($method).to_owned());
                Ok(())
            })*
        }
    };
}
post!(
    send(PostMessages, PostUploads),
    fetch(Request, Response),
    schedule(Schedule),
    record(Message),
    target(Sink),
    after(S),
    into(),
    from(),
    clone()
);

#[test]
fn a_grain_keeps_its_own_names() {
    let host = Host::new().with::<Post>();
    let to = || host.outside().send::<Post>("a");
    let sent = [
        to().send((PostMessages, PostUploads)),
        to().fetch((Request, Response)),
        to().schedule((Schedule,)),
        to().record((Message,)),
        to().target((Sink,)),
        to().after((S,)),
        to().into(()),
        to().from(()),
        to().clone(()),
    ];
    assert!(sent.iter().all(Result::is_ok));
    host.settle();
    let calls = host.state("a", |post: &Post| post.calls.join(" ")).unwrap();
    assert_eq!(calls, "send fetch schedule record target after into from clone");
}
