//! The routes of deploys, tasks, rows, deliveries and mounts, on a standalone host.

use serde_json::json;

use super::{Observer, request};
use crate::releases::{get, revised};
use crate::{Host, built, mounts, tasks, wait};

impl Observer {
    pub(super) fn applications(&mut self) {
        let host = Host::start_with(&mounts::APP);
        self.client = host.owner();
        self.deploys();
        self.tasks(&host);
        self.rows(&host);
        self.deliveries(&host);
        self.client.deploy("site", &self.depot).expect(201);
        let mount = json!({ "type": "site", "key": "main", "handler": "show" });
        self.send("PUT /v1/mounts/%2Fsite", mount.to_string());
        self.send("GET /v1/mounts", "");
        self.send("DELETE /v1/mounts/%2Fsite", "");
        self.send("POST /v1/tickets", "");
    }

    fn deploys(&mut self) {
        let counter = built::module_bytes("counter");
        // The path has the module's length, which differs between releases.
        for (place, module) in [
            ("POST /v1/deploys", counter.clone()),
            ("POST /v1/deploys (second revision)", revised(&counter, 0)),
        ] {
            let line = format!("POST /v1/deploys?modules=counter:{}", module.len());
            self.note(place, &request(&line).body(module));
        }
        self.send("GET /v1/deploys", "");
        self.send("POST /v1/deploys/rollback?types=counter:2", "");
    }

    fn tasks(&mut self, host: &Host) {
        host.deploy("approval");
        let place = "POST /v1/grains/approval/a/submit";
        self.note(place, &request(place).header("prefer", "respond-async").body("[9000]"));
        let task = tasks::start(host, "approval/b/submit", "[9000]");
        wait::until("the task waits", || tasks::view(host, &task)["waits"].get(0).cloned());
        self.send("GET /v1/tasks/approval", "");
        self.send("GET /v1/tasks/approval/b", "");
        for place in [
            "GET /v1/tasks/{task}",
            "POST /v1/tasks/{task}/cancel",
            "GET /v1/tasks/{task}/result",
        ] {
            self.note(place, &request(&place.replace("{task}", &task)));
        }
        self.send("POST /v1/tasks/approval/a?action=kill", "");
        let task = tasks::start(host, "approval/c/submit", "[9000]");
        for place in [
            "POST /v1/tasks/{task}/kill",
            "POST /v1/tasks/{task}/rerun?repeat_effects=true",
        ] {
            self.note(place, &request(&place.replace("{task}", &task)));
        }
        self.send("POST /v1/tasks/approval?action=drain", "");
        self.send("GET /v1/stalled-tasks", "");
    }

    fn rows(&mut self, host: &Host) {
        self.client.deploy("member", &self.depot).expect(201);
        self.send("POST /v1/grains/member/a/rename", r#"["ann"]"#);
        self.send("POST /v1/grains/member/b/rename (taken)", r#"["ann"]"#);
        wait::until_equal("the index is complete", json!(true), || {
            get(host, "/v1/find/member/by_name")["complete"].take()
        });
        self.send("GET /v1/find/member/by_name?equals=ann", "");
        self.send("POST /v1/find/member/by_name", r#"{"limit": 1}"#);
        self.send("GET /v1/find/member/nothing", "");
        self.send("GET /v1/find/member/by_name/count?equals=ann", "");
        self.send("GET /v1/indexes/member", "");
        self.send("GET /v1/changes/member", "");
    }

    fn deliveries(&mut self, host: &Host) {
        self.send("POST /v1/send/counter/d/add?delay=1d", "[1]");
        self.send("POST /v1/deliveries/counter/d/pause", "");
        wait::until("the paused grain is listed", || {
            get(host, "/v1/deliveries")["backlogs"].get(0).cloned()
        });
        self.send("GET /v1/deliveries", "");
        self.send("POST /v1/deliveries/counter/d/resume", "");
        self.send("DELETE /v1/deliveries/counter/d", "");
        self.send("POST /v1/dead-letters/counter", "");
    }
}
