//! One grain per player, which records the player's current session and score from that session's heartbeats.
//!
//! The type uses `relaxed` durability, because the next heartbeat replaces any update lost in a crash.

use granary_sdk::prelude::*;

/// One player for each key.
#[derive(Default, Serialize, Deserialize)]
pub struct Player {
    presence: Option<Presence>,
    heartbeats: u64,
}

/// A player's current session and score.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Presence {
    /// The session's key.
    pub session: String,
    /// The player's score in that session.
    pub score: u64,
}

#[grain(name = "presence-player", durability = "relaxed", placement = "prefer-local")]
impl Player {
    /// Records a heartbeat from a session.
    pub fn seen(&mut self, session: String, score: u64) {
        self.heartbeats += 1;
        match &mut self.presence {
            // The usual case allocates nothing, so that the turn changes few pages.
            Some(presence) if presence.session == session => presence.score = score,
            presence => *presence = Some(Presence { session, score }),
        }
    }

    /// Removes the player from a session. Does nothing if the player has since joined another one.
    pub fn left(&mut self, session: String) {
        self.presence.take_if(|presence| presence.session == session);
    }

    /// Returns the player's session and score, or `null` if the player is not in a session.
    #[read]
    pub fn presence(&self) -> Option<Presence> {
        self.presence.clone()
    }

    /// Returns the number of heartbeats recorded for this player.
    #[read]
    pub fn heartbeats(&self) -> u64 {
        self.heartbeats
    }
}

#[cfg(feature = "export")]
granary_sdk::export!(Player);

#[cfg(test)]
mod tests {
    use granary_sdk::testing::Host;

    use super::*;

    fn at(session: &str, score: u64) -> Option<Presence> {
        Some(Presence {
            session: session.into(),
            score,
        })
    }

    #[test]
    fn a_player_is_where_the_last_heartbeat_saw_it() {
        let host = Host::new().with::<Player>();
        let alice = host.grain::<Player>("alice");
        assert_eq!(alice.presence(), Ok(None));
        alice.seen("valhalla".into(), 10).unwrap();
        alice.seen("valhalla".into(), 20).unwrap();
        assert_eq!(alice.presence(), Ok(at("valhalla", 20)));
        alice.seen("zanzibar".into(), 0).unwrap();
        assert_eq!(alice.presence(), Ok(at("zanzibar", 0)));
        assert_eq!(alice.heartbeats(), Ok(3));
    }

    #[test]
    fn a_late_word_of_an_earlier_session_takes_nobody_out_of_this_one() {
        let host = Host::new().with::<Player>();
        let alice = host.grain::<Player>("alice");
        alice.seen("zanzibar".into(), 1).unwrap();
        alice.left("valhalla".into()).unwrap();
        assert_eq!(alice.presence(), Ok(at("zanzibar", 1)));
        alice.left("zanzibar".into()).unwrap();
        assert_eq!(alice.presence(), Ok(None));
    }
}
