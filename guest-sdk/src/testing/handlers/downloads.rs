//! Puts a blob's contents into the response that names it. Ranges and conditions are left to real hosts.

use granary_core::id::{GrainKey, GrainName, GrainType};
use http::{HeaderValue, header};

use crate::blobs::response::{BLOB_HEADER, SANDBOX_HEADER};
use crate::handlers::Response;
use crate::testing::Host;
use crate::testing::errors::failure;
use crate::{AnyError, CallError};

use super::{Target, failed};

/// Leaves any other response as it is.
pub(super) fn fill(host: &Host, target: &Target, response: Response) -> Result<Response, CallError> {
    let (mut head, body) = response.into_parts();
    let is_trusted = head.headers.remove(SANDBOX_HEADER).is_some_and(|it| it == "off");
    let Some(named) = head.headers.remove(BLOB_HEADER) else {
        return Ok(Response::from_parts(head, body));
    };
    let named = named.to_str().ok().and_then(|it| it.split_once(' '));
    let Some((hash, name)) = named.filter(|_| head.status == 200 && body.is_empty()) else {
        let why = "a blob's response must keep its status 200, its empty body and its header `granary-blob`";
        return Err(failed("bad_reply", why));
    };
    let name = String::from_iter(form_urlencoded::parse(name.as_bytes()).map(|(name, _)| name));
    let owner = GrainType::new(&target.r#type).ok().zip(GrainKey::new(&target.key).ok());
    let (kind, key) = owner.expect("the grain has made this response");
    let found = host.local().blob(&GrainName::new(kind, key), &name);
    let found = found.map_err(|refusal| failure(refusal).read::<AnyError>())?;
    let found = found.filter(|it| it.blob.hash_text() == hash);
    let found = found.ok_or_else(|| failed("not_found", "the file has been deleted or replaced"))?;
    let value = |text: &str| HeaderValue::from_str(text).expect("a hash and a media type are printable ASCII");
    let headers = &mut head.headers;
    (headers.entry(header::CONTENT_TYPE)).or_insert(value(&found.blob.served_type()));
    headers.insert(header::ETAG, value(&found.blob.etag()));
    if !is_trusted {
        headers.append(header::CONTENT_SECURITY_POLICY, value("sandbox"));
    }
    let contents = found.contents.map(|it| it.to_vec()).unwrap_or_default();
    Ok(Response::from_parts(head, contents))
}
