//! Files of the guest `files` whose contents follow from their names, and what clients were told about them.

use std::collections::BTreeMap;

use serde_json::json;

use crate::seed::Random;
use crate::{Client, Host, Reply, Request};

/// What a client knows of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Known {
    /// Its put or upload was acknowledged.
    Present,
    /// Its deletion was, or its put was refused.
    Absent,
    /// It may exist.
    Unknown,
}

/// Files by their grain's key and their name.
pub type Files = BTreeMap<(String, String), Known>;

/// A new name. Every `large`th file has two pieces.
pub fn new_name(random: &mut Random, large: u64) -> String {
    let least = if random.below(large) == 0 { 4 << 20 } else { 0 };
    format!("{:016x}-{}", random.bits(), least + random.below(100_000))
}

/// The contents of the file with such a name.
pub fn contents(name: &str) -> String {
    let size: usize = name.rsplit('-').next().unwrap().parse().unwrap();
    let mut text = name.repeat(size.div_ceil(name.len()));
    text.truncate(size);
    text
}

/// The call that puts a small file, or else the one that returns the URL for its upload.
pub fn first_request(key: &str, name: &str, is_upload: bool) -> Request<'static> {
    let (method, args) = match is_upload {
        true => ("upload_url", json!([name, contents(name).len()])),
        false => ("put", json!([name, contents(name)])),
    };
    Request::new("POST", format!("/v1/grains/files/{key}/{method}")).body(args.to_string())
}

/// Whether a file is too large for a put.
pub fn needs_upload(name: &str) -> bool {
    contents(name).len() > 1 << 20
}

/// The upload to the URL that a reply has.
pub fn upload(url: &Reply, name: &str) -> Request<'static> {
    Request::new("PUT", url.value().as_str().unwrap()).body(contents(name))
}

/// The call that deletes a file.
pub fn removal(key: &str, name: &str) -> Request<'static> {
    Request::new("POST", format!("/v1/grains/files/{key}/remove")).body(json!([name]).to_string())
}

/// The names that a grain lists. Fails with the first that has the wrong contents or cannot be read.
pub fn read_all(client: &mut Client, key: &str) -> Result<Vec<String>, String> {
    let blobs = list(client, key)?;
    let read = |blob: &serde_json::Value| {
        let name = blob["name"].as_str().unwrap();
        let (reply, expected) = (client.fetch(&format!("/v1/blobs/files/{key}/{name}")), contents(name));
        let is_right = reply.body == expected.as_bytes() && blob["hash"] == blake3::hash(&reply.body).to_hex().as_str();
        (is_right.then(|| name.to_owned())).ok_or_else(|| format!("{key}/{name} is wrong: {:.300}", reply.text()))
    };
    blobs.iter().map(read).collect()
}

/// The entries of all pages. A grain has more than one page after a long run, or on a fast machine.
fn list(client: &mut Client, key: &str) -> Result<Vec<serde_json::Value>, String> {
    let (mut blobs, mut query) = (Vec::new(), String::new());
    loop {
        let reply = client.fetch(&format!("/v1/blobs/files/{key}{query}"));
        if reply.status != 200 {
            return Err(format!("cannot list the files of {key}: {:.300}", reply.text()));
        }
        let page = reply.json();
        blobs.extend_from_slice(page["blobs"].as_array().unwrap());
        match page["next"].as_str() {
            Some(cursor) => query = format!("?cursor={cursor}"),
            None => return Ok(blobs),
        }
    }
}

/// How a grain's names contradict what its clients were told.
pub fn contradictions(files: &Files, key: &str, names: &[String]) -> Vec<String> {
    let is_wrong = |((of, name), known): &(&(String, String), &Known)| {
        of == key
            && **known
                == if names.contains(name) {
                    Known::Absent
                } else {
                    Known::Present
                }
    };
    let wrong = files.iter().filter(is_wrong);
    wrong
        .map(|((_, name), known)| format!("{key}/{name} should be {known:?}"))
        .collect()
}

/// Gives a host that has not started the server and the access key for a store in the bucket.
pub fn use_bucket(host: &mut Host, bucket: &crate::bucket::Bucket) {
    host.add_flags(&["--blobs", "s3://granary/files", "--blobs-endpoint", bucket.endpoint()]);
    for (name, value) in crate::bucket::variables(crate::bucket::WRITER) {
        host.set_variable(name, value);
    }
}
