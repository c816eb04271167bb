//! The routes of messages, dead letters, whole states, history and types, on a standalone host with an archive.

use serde_json::json;

use super::{Observer, request};
use crate::releases::{get, revised};
use crate::{Host, built, courier, past, wait};

impl Observer {
    pub(super) fn features(&mut self) {
        let archive = tempfile::tempdir().unwrap();
        let path = archive.path().to_str().unwrap();
        let host = Host::start_with(&["--archive", path, "--archive-interval", "200ms"]);
        self.client = host.owner();
        host.deploy("counter");
        self.client.deploy("courier", &self.depot).expect(201);
        self.messages(&host);
        self.states(&host);
        self.send("GET /v1/modules/courier", "");
        self.send("GET /v1/modules/counter/footprint", "");
        let next = revised(&built::module_bytes("counter"), 0);
        let dry_run = format!("POST /v1/deploys?modules=counter:{}&dry_run=true", next.len());
        self.note("POST /v1/deploys?dry_run=true", &request(&dry_run).body(next));
        self.send("POST /v1/cluster/resume", "");
        self.send("DELETE /v1/modules/counter (unconfirmed)", "");
    }

    fn messages(&mut self, host: &Host) {
        self.send("POST /v1/send/counter/m/add?delay=1d", "[1]");
        self.send("GET /v1/grains/counter/m?effects=true", "");
        let dead_letter = || {
            let invalid = courier::send("counter/dead/add", json!(["not a number"]));
            host.client().send(&invalid).expect(202);
            wait::until("the message is a dead letter", || {
                get(host, "/v1/dead-letters")["dead_letters"].get(0).cloned()
            });
        };
        dead_letter();
        self.send("GET /v1/dead-letters", "");
        self.send("GET /v1/dead-letters?type=counter&key=dead", "");
        self.send("DELETE /v1/dead-letters/counter/dead", "");
        dead_letter();
        self.send("POST /v1/dead-letters/counter/dead/retry", "");
    }

    fn states(&mut self, host: &Host) {
        host.client().call("counter/s/add", "[1]").expect(200);
        host.client().call("counter/s/add", "[2]").expect(200);
        past::archived(host, "counter");
        self.send("GET /v1/history/counter/s?limit=5&changes=true", "");
        self.send("POST /v1/history/counter/s/get?commit=1", "");
        self.send("POST /v1/restore/counter/s?commit=1&dry_run=true", "");
        self.send("GET /v1/states/counter/s?format=json&digest=true", "");
        self.send("GET /v1/states/counter/s?format=binary", "");
        self.send("GET /v1/states/counter/absent", "");
        let lines = r#"{"key":"imported","state":{"value":5}}
{"key":"invalid","state":{"value":"five"}}"#;
        self.send("POST /v1/states/counter?overwrite=true", lines);
        self.send("POST /v1/states/counter/s/fork?to=fork", "");
        self.send("POST /v1/states/counter/s/fork?to=fork (exists)", "");
        let image = self.send("GET /v1/states/counter/s/image", "").body;
        let put = "PUT /v1/states/counter/copy/image";
        self.note(put, &request(put).body(image));
    }
}
