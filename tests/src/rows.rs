//! The guest `rows`, whose fields a test chooses.

use serde_json::Value;

use crate::{Host, built};

/// The module with this schema, in the syntax that the guest describes.
pub fn module(schema: &str) -> Vec<u8> {
    let mut module = built::module_bytes("rows");
    let at = module.windows(256).position(|bytes| bytes == [b'~'; 256]);
    let at = at.expect("the guest has a placeholder");
    module[at..at + 256].copy_from_slice(format!("{schema:256}").as_bytes());
    module
}

/// Deploys the module with this schema as the type `rows`.
pub fn deploy(host: &Host, schema: &str) {
    host.client().deploy("rows", &module(schema)).expect(201);
}

/// Calls a grain, given as `TYPE/KEY`, and returns the revision that answered.
pub fn call(host: &Host, grain: &str, method: &str, args: Value) -> u32 {
    let request = crate::Request::new("POST", format!("/v1/grains/{grain}/{method}"));
    let request = request.header("granary-timeout", "60s").body(args.to_string());
    let reply = host.client().send(&request);
    reply.expect(200).header("granary-revision").unwrap().parse().unwrap()
}

/// Why a grain could not be upgraded; empty if it could.
pub fn failure(host: &Host, grain: &str) -> String {
    let status = host.client().fetch(&format!("/v1/grains/{grain}")).value();
    let reason = status["upgrade_failure"]["reason"].as_str();
    reason.unwrap_or_default().to_owned()
}
