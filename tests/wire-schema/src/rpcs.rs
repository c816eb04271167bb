//! Compares a topic's RPCs with a golden file, which lists each RPC with its tags, and then the types in them.

use serde::de::DeserializeOwned;

use super::{WireSchema, compare, text};

/// Adds RPCs to a [`WireSchema`]. The trait `Rpc` must be in scope.
#[macro_export]
macro_rules! rpcs {
    ($schema:expr, $($rpc:ty),+ $(,)?) => {
        $schema$(.rpc::<$rpc, <$rpc as Rpc>::Response>(<$rpc as Rpc>::TAGS.unwrap()))+
    };
}

impl WireSchema {
    /// Adds an RPC with its tags.
    pub fn rpc<Request: DeserializeOwned, Response: DeserializeOwned>(mut self, tags: (u8, u8)) -> WireSchema {
        let (request, response) = (self.message::<Request>(), self.message::<Response>());
        let line = format!("request {} {request} response {} {response}\n", tags.0, tags.1);
        self.rpcs.push((tags.0, line));
        self
    }

    /// Adds a response that any RPC may have.
    pub fn response<T: DeserializeOwned>(mut self, tag: u8) -> WireSchema {
        let response = self.message::<T>();
        self.responses.push(format!("response {tag} {response}\n"));
        self
    }

    /// The tags of the requests, in ascending order.
    pub fn request_tags(&self) -> Vec<u8> {
        let mut tags: Vec<u8> = self.rpcs.iter().map(|(tag, _)| *tag).collect();
        tags.sort_unstable();
        tags
    }

    /// Compares the RPCs and the types in them with the golden file of this name.
    pub fn check_rpcs(mut self, name: &str) {
        self.rpcs.sort();
        let rpcs = self.rpcs.into_iter().map(|(_, line)| line);
        compare(
            name,
            &String::from_iter(rpcs.chain(self.responses).chain(self.message_types)),
        );
    }

    /// Notes the types in a message, and returns its format.
    fn message<T: DeserializeOwned>(&mut self) -> String {
        // A tracer of its own, because different messages may contain different types of one name.
        let mut own = self.types.iter().fold(WireSchema::default(), |own, add| add(own));
        let (format, _) = own.tracer.trace_type::<T>(&own.samples).expect("a schema");
        let registry = own.tracer.registry();
        let types = text(&registry.expect("each enum in a message is added by `with`"));
        self.message_types
            .extend(types.split_inclusive('\n').map(str::to_owned));
        serde_json::to_string(&format).expect("JSON")
    }
}
