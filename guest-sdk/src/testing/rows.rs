//! Lookups by the test.

use crate::rows::Indexed;

use super::Host;

impl Host {
    /// Returns the indexes of `G` for a client with service rights, like [`Context::find`](crate::Context::find).
    /// For an end user's view, use
    /// `find` on [`Host::user`].
    ///
    /// ```
    #[doc = include_str!("../rows/example.txt")]
    /// let ann = host.find::<Player>().by_name().equals("ann").one().unwrap();
    /// assert_eq!(ann.unwrap().key, "1");
    /// ```
    pub fn find<G: Indexed>(&self) -> G::Indexes<'_> {
        self.outside().find::<G>()
    }
}
