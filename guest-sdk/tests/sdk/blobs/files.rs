//! Puts, lists, uploads and downloads.

use std::time::Duration;

use granary_sdk::access::User;
use granary_sdk::blobs::{BlobInfo, Upload};
use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;
use granary_sdk::serde_json::json;
use granary_sdk::testing::{Host, simulate};

#[derive(Default, Serialize, Deserialize)]
pub struct Drive {
    uploaders: Vec<String>,
}

#[grain]
impl Drive {
    pub fn put(&mut self, ctx: &Context, names: Vec<String>) -> Result<(), EffectError> {
        let put = |name: &String| ctx.blobs().put_as(name, name, "text/html").map(drop);
        names.iter().try_for_each(put)
    }

    pub fn delete_all(&mut self, ctx: &Context, prefix: String) -> Result<u32, EffectError> {
        ctx.blobs().delete_all(&prefix)
    }

    #[read]
    pub fn list(&self, ctx: &Context, prefix: String) -> Result<Vec<BlobInfo>, EffectError> {
        ctx.blobs().list(&prefix)
    }

    #[read]
    pub fn put_in_a_read(&self, ctx: &Context) -> Result<BlobInfo, EffectError> {
        ctx.blobs().put("a", "a")
    }

    /// The error code of each function for this name.
    pub fn try_all(&mut self, ctx: &Context, name: String) -> Vec<Option<String>> {
        let blobs = ctx.blobs();
        let errors = [
            blobs.put(&name, "").err(),
            blobs.get(&name).err(),
            blobs.get_range(&name, 1..).err(),
            blobs.stat(&name).err(),
            blobs.list(&name).err(),
            blobs.delete(&name).err(),
            blobs.delete_all(&name).err(),
            blobs.upload_url::<Self>(Upload::new(&name, 1)).arrived().err(),
        ];
        errors.map(|error| Some(error?.code)).into()
    }

    #[users]
    pub fn url(&mut self, ctx: &Context, name: String) -> Result<String, EffectError> {
        let upload = Upload::new(name, 5).content_type("image/png");
        (ctx.blobs()
            .upload_url::<Self>(upload.expires_in(Duration::from_secs(10))))
        .arrived()
    }

    #[internal]
    pub fn arrived(&mut self, ctx: &Context, file: BlobInfo) -> Result<(u64, String), String> {
        if ctx.blobs().get(&file.name)?.as_deref() == Some(b"virus") {
            return Err("infected".into());
        }
        self.uploaders.extend(ctx.user().map(|user| user.subject));
        Ok((file.size, file.content_type))
    }
}

#[test]
fn lists_span_pages() {
    let host = Host::new().with::<Drive>();
    let (drive, names) = (host.grain::<Drive>("a"), (0..1001).map(|it| format!("a/{it:04}")));
    drive.put(names.clone().chain(["b".into()]).collect()).unwrap();
    assert!(drive.list("a/".into()).unwrap().into_iter().map(|it| it.name).eq(names));
    assert_eq!(drive.delete_all("a/".into()), Ok(1001));
    assert_eq!(host.blob::<Drive>("a", "a/0000"), None);
    assert_eq!(host.blob::<Drive>("a", "b").unwrap(), b"b");
}

#[test]
fn reads_cannot_put_and_nothing_reaches_the_names_of_logs() {
    let host = Host::new().with::<Drive>();
    let drive = host.grain::<Drive>("a");
    assert_eq!(drive.put_in_a_read().unwrap_err().code(), "effect_not_allowed");
    assert_eq!(drive.try_all(".log".into()).unwrap(), vec![None; 8]);
    assert_eq!(
        drive.try_all(".log/1/".into()).unwrap(),
        vec![Some("bad_arguments".into()); 8]
    );
}

#[test]
fn an_upload_runs_its_method_once_as_the_user_who_asked() {
    simulate(0..20, |host| {
        let host = host.with::<Drive>();
        let url = host
            .user(User::new("alice"))
            .grain::<Drive>("a")
            .url("cat".into())
            .unwrap();
        assert_eq!(host.upload(&url, "text/html", "meow"), Ok(json!([4, "image/png"])));
        assert_eq!(host.upload(&url, "", "purr").unwrap_err().code(), "not_found");
        assert_eq!(host.blob::<Drive>("a", "cat").unwrap(), b"meow");
        assert_eq!(host.state("a", |it: &Drive| it.uploaders.clone()).unwrap(), ["alice"]);
    });
}

#[test]
fn a_failed_upload_leaves_no_blob() {
    let host = Host::new().with::<Drive>();
    let url = || host.grain::<Drive>("a").url("file".into()).unwrap();
    let code = |url: &str, body| host.upload(url, "", body).unwrap_err().code().to_owned();
    assert_eq!(code(&url(), "virus"), "guest_error");
    assert_eq!(code(&url(), "too long"), "too_large");
    let expired = url();
    host.advance(Duration::from_secs(11));
    assert_eq!(code(&expired, "late"), "not_found");
    host.set_blob_store_down(true);
    assert_eq!(code(&url(), "fine"), "overloaded");
    assert_eq!(host.grain::<Drive>("a").list(String::new()), Ok(vec![]));
}

#[cfg(feature = "http")]
mod downloads {
    use granary_sdk::handlers::{Request, Response};
    use granary_sdk::tasks::Task;

    use super::*;

    const NAME: &str = "a b+c=d&é/%41";

    #[derive(Default, Serialize, Deserialize)]
    pub struct Pages;

    #[grain]
    impl Pages {
        #[http]
        pub fn page(&mut self, ctx: &Context, request: Request) -> Result<Response, EffectError> {
            let blobs = ctx.blobs();
            assert!(blobs.response("other")?.is_none() && blobs.response(".log/1/2")?.is_none());
            blobs.put_as(NAME, "<p>", "text/html")?;
            let response = match request.uri().path() {
                "/trusted" => blobs.response_without_sandbox(NAME)?,
                _ => blobs.response(NAME)?,
            };
            if request.uri().path() == "/replaced" {
                blobs.put(NAME, "secret")?;
            }
            Ok(response.unwrap())
        }

        #[http]
        #[task]
        pub async fn later(task: Task<Self>, _request: Request) -> Response {
            task.context().blobs().response(NAME).unwrap().unwrap()
        }
    }

    #[test]
    fn a_blobs_response_has_its_contents_and_type_in_a_sandbox() {
        let host = Host::new().with::<Pages>();
        let get = |handler, path| host.request::<Pages>("a", handler, Request::get(path).body("").unwrap());
        for handler in ["page", "later"] {
            let page = get(handler, "/").unwrap();
            assert_eq!(page.body(), b"<p>");
            assert_eq!(page.headers()["content-type"], "text/html; charset=utf-8");
            assert_eq!(page.headers()["content-security-policy"], "sandbox");
        }
        let trusted = get("page", "/trusted").unwrap();
        assert!(!trusted.headers().contains_key("content-security-policy"));
        assert_eq!(get("page", "/replaced").unwrap_err().code(), "not_found");
    }
}
