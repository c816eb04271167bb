//! WebSockets that a grain has accepted.

use serde_json::json;

use crate::world::World;

scenarios! {
    smoke_on_hosts: [trap_closes_only_its_socket],
    virtual_only: [],
}

pub(crate) fn trap_closes_only_its_socket(world: &mut dyn World) {
    world.deploy("portal");
    let [mut ann, mut bob] = ["ann", "bob"].map(|name| world.connect("room", name));
    assert_eq!([ann.receive(), bob.receive()], ["hello ann", "hello bob"]);
    for text in ["count", "others:first", "count", "trap"] {
        ann.send(text);
    }
    assert_eq!([ann.receive(), ann.receive()], ["ann 1", "ann 2"]);
    assert_eq!(ann.closed(), (1011, "trap".to_owned()));
    world.until_read("portal/room/log", json!(["ann 1011 trap"]));
    assert_eq!(world.read("portal/room/messages"), 3);

    world.call("portal/room/announce", json!(["second"]));
    assert_eq!([bob.receive(), bob.receive()], ["first", "second"]);
    for text in ["count", "list", "close"] {
        bob.send(text);
    }
    assert_eq!([bob.receive(), bob.receive()], ["bob 1", "1"]);
    assert_eq!(bob.closed(), (4000, "bye".to_owned()));
    world.until_read("portal/room/log", json!(["ann 1011 trap", "bob 4000 bye"]));
}
