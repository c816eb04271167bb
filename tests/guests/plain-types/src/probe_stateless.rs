//! A type without state: what the host's tests of stateless calls call.

use granary_sdk::prelude::*;

/// Calls that it has had: one, in each.
#[derive(Default, Serialize, Deserialize)]
pub struct ProbeStateless {
    calls: u32,
}

#[grain(stateless)]
impl ProbeStateless {
    /// Counts this call.
    pub fn count(&mut self) -> u32 {
        self.calls += 1;
        self.calls
    }

    /// Calls this same key `depth` times, each call within the one before.
    #[read]
    pub fn nest(&self, ctx: &Context, depth: u32) -> Result<u32, CallError> {
        if depth == 0 {
            return Ok(0);
        }
        Ok(ctx.grain::<ProbeStateless>(ctx.key()).nest(depth - 1)? + 1)
    }

    /// Adds 1 to each of these probes, all at once.
    #[non_atomic]
    pub fn add_to(&mut self, ctx: &Context, probes: Vec<String>) -> Result<Vec<i64>, CallError> {
        let add = |key: &String| Call::<i64>::new("probe", key, "add", &(1,));
        let calls: Vec<_> = probes.iter().map(add).collect();
        ctx.all(calls).into_iter().collect()
    }
}
