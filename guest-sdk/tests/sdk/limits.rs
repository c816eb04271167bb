//! The test host refuses the requests and replies that are too large for a real one.

use granary_sdk::prelude::*;
use granary_sdk::testing::Host;

const MIB: usize = 1 << 20;

#[derive(Default, Serialize, Deserialize)]
pub struct Store {
    calls: u32,
}

#[grain]
impl Store {
    pub fn put(&mut self, text: String) -> usize {
        text.len()
    }

    /// Returns so many bytes of JSON.
    pub fn take(&mut self, bytes: usize) -> String {
        self.calls += 1;
        "x".repeat(bytes - 2)
    }
}

#[test]
fn a_reply_above_the_limit_undoes_its_turn() {
    let host = Host::new().with::<Store>();
    let take = |bytes| host.grain::<Store>("s").take(bytes).map(drop);
    assert_eq!(take(8 * MIB), Ok(()));
    assert_eq!(take(8 * MIB + 1).unwrap_err().code(), "too_large");
    assert_eq!(host.state("s", |store: &Store| store.calls), Some(1));
}

#[test]
fn arguments_above_the_limit_are_refused() {
    let host = Host::new().with::<Store>();
    let refused = host.grain::<Store>("s").put("x".repeat(8 * MIB));
    assert_eq!(refused.unwrap_err().code(), "too_large");
}

#[cfg(feature = "http")]
mod handlers {
    use granary_sdk::handlers::{Request, Response};
    use granary_sdk::prelude::*;

    use super::{Host, MIB};

    #[derive(Default, Serialize, Deserialize)]
    pub struct Upload;

    #[grain]
    impl Upload {
        #[http]
        pub fn put(&mut self, _request: Request) -> Response {
            Response::default()
        }
    }

    #[test]
    fn a_body_above_the_limit_is_refused() {
        let host = Host::new().with::<Upload>();
        let put = |bytes| host.request::<Upload>("u", "put", Request::put("/").body(vec![0; bytes]).unwrap());
        assert_eq!(put(6 * MIB).unwrap().status(), 200);
        assert_eq!(put(6 * MIB + 1).unwrap_err().code(), "too_large");
    }
}
