//! Edition 2 on the test host. The types select it one by one, because the feature would switch the whole workspace.

mod causes;
mod floats;
mod grains;
mod outcomes;
mod retries;
