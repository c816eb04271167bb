//! The routes of applications, blobs and sessions, on a standalone host with the recorded type `depot`.

use serde_json::json;

use super::{Observer, request};
use crate::keys::Keys;
use crate::releases::{application, get, tasks};
use crate::{Client, Host, cli, mounts, wait};

const PROJECT: &str = r#"
build = "true"
module = "depot.wasm"

[app]
name = "shop"
mounts = { "/files/{key}" = "depot/{key} show" }
"#;

impl Observer {
    pub(super) fn shipping(&mut self) {
        let (keys, key) = (Keys::generate(), tasks::key());
        let public_key = keys.path("public.pem");
        let host = Host::start_with(&[application::flags(&public_key), key.flags().to_vec()].concat());
        self.client = host.owner();
        self.app(&host);
        self.blobs(&host);
        self.send("GET /v1/modules/depot", "");
        self.send("GET /v1/grains/depot/a", "");
        let settle = json!({ "type": "depot", "key": "a", "transaction": "0".repeat(32), "commit": false });
        self.send("POST /v1/cluster/settle (no intent)", settle.to_string());
        self.sessions(&host, &keys);
    }

    fn app(&mut self, host: &Host) {
        let project = host.scratch();
        std::fs::write(project.join("grain.toml"), PROJECT).unwrap();
        std::fs::write(project.join("depot.wasm"), &self.depot).unwrap();
        for command in [&["grant", "--yes"][..], &["deploy"]] {
            cli::granary_in(project, host, command, &[]).ok();
        }
        self.send("GET /v1/apps", "");
        self.send("GET /v1/mounts (declared)", "");
        self.send("POST /v1/grants?dry_run=true", r#"{"name": "shop"}"#);
    }

    fn blobs(&mut self, host: &Host) {
        let url = self.client.call("depot/a/upload_url", r#"["file"]"#).value();
        let upload = format!("PUT {}", url.as_str().unwrap());
        self.note("PUT /v1/resume/upload/{id}", &request(&upload).body("contents"));
        wait::until_equal("the blob is in the store", json!(true), || {
            get(host, "/v1/blobs/depot/a")["blobs"][0]["stored"].clone()
        });
        for place in [
            "GET /v1/blobs/depot/a?prefix=f&limit=1",
            "GET /v1/blobs/depot/a/file",
            "GET /v1/cluster/blobs",
            "POST /v1/cluster/blobs/adopt",
            "POST /v1/cluster/blobs/sweep",
            "DELETE /v1/blobs/depot/a/file",
            "DELETE /v1/blobs/depot/a?prefix=f",
        ] {
            self.send(place, "");
        }
    }

    fn sessions(&mut self, host: &Host, keys: &Keys) {
        let order = r#"{"subject": "bob", "session": "1", "lifetime": "1h"}"#;
        self.send("POST /v1/revocations", order);
        self.send("GET /v1/revocations", "");
        self.client = Client::new(mounts::address(host));
        self.send("POST /v1/visitors", "");
        let bearer = format!("Bearer {}", keys.token(json!({ "sub": "ann" })));
        for place in ["DELETE /v1/tickets", "DELETE /v1/tickets (signed out)"] {
            self.note(place, &request(place).header("authorization", &bearer));
        }
    }
}
