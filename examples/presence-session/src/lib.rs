//! Game sessions that receive heartbeats from consoles. A session records the scores and updates each player's grain.
//!
//! Each heartbeat makes two calls: console to session, and session to player. Both types use `relaxed` durability.

use std::collections::BTreeMap;

use granary_sdk::prelude::*;
use presence_player::Player;

/// Bounds a session's state, which would otherwise grow with every player name that a console sends.
const PLAYERS_MOST: usize = 64;

/// One session for each key.
#[derive(Default, Serialize, Deserialize)]
pub struct Session {
    scores: BTreeMap<String, u64>,
    heartbeats: u64,
}

/// The errors of a session's methods.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum SessionError {
    /// The session is full.
    #[status(409)]
    Full,
    /// The call to the player failed.
    #[from]
    Call(CallError),
}

#[grain(name = "presence-session", durability = "relaxed")]
impl Session {
    /// Records that a player is in the session with this score, and returns the number of players.
    // A transaction would wait for the disk, and the next heartbeat repairs whatever a crash leaves half done.
    #[non_atomic]
    pub fn heartbeat(&mut self, ctx: &Context, player: String, score: u64) -> Result<u64, SessionError> {
        if !self.scores.contains_key(&player) && self.scores.len() == PLAYERS_MOST {
            return Err(SessionError::Full);
        }
        ctx.grain::<Player>(&player).seen(ctx.key().to_owned(), score)?;
        self.heartbeats += 1;
        self.scores.insert(player, score);
        Ok(self.scores.len() as u64)
    }

    /// Ends the session for all its players.
    pub fn end(&mut self, ctx: &Context) -> Result<(), CallError> {
        for player in self.scores.keys() {
            ctx.grain::<Player>(player).left(ctx.key().to_owned())?;
        }
        self.scores.clear();
        Ok(())
    }

    /// Returns each player's score.
    #[read]
    pub fn scores(&self) -> BTreeMap<String, u64> {
        self.scores.clone()
    }

    /// Returns the number of heartbeats that the session has recorded.
    #[read]
    pub fn heartbeats(&self) -> u64 {
        self.heartbeats
    }
}

granary_sdk::export!(Session);

#[cfg(test)]
mod tests {
    use granary_sdk::testing::Host;

    use super::*;

    fn host() -> Host {
        Host::new().with::<Session>().with::<Player>()
    }

    fn session_of(host: &Host, player: &str) -> Option<String> {
        host.grain::<Player>(player)
            .presence()
            .unwrap()
            .map(|presence| presence.session)
    }

    #[test]
    fn a_heartbeat_reaches_the_session_and_the_player() {
        let host = host();
        let session = host.grain::<Session>("valhalla");
        assert_eq!(session.heartbeat("alice".into(), 10), Ok(1));
        assert_eq!(session.heartbeat("bob".into(), 5), Ok(2));
        assert_eq!(session.heartbeat("alice".into(), 20), Ok(2));
        assert_eq!(
            session.scores(),
            Ok(BTreeMap::from([("alice".into(), 20), ("bob".into(), 5)]))
        );
        assert_eq!(session_of(&host, "alice").as_deref(), Some("valhalla"));
        assert_eq!(host.grain::<Player>("alice").heartbeats(), Ok(2));
    }

    #[test]
    fn a_player_that_could_not_be_told_is_not_in_the_session() {
        let host = host();
        host.fail_next::<Player>("alice", "overloaded");
        let failure = host
            .grain::<Session>("valhalla")
            .heartbeat("alice".into(), 1)
            .unwrap_err();
        assert_eq!(failure.code(), "overloaded");
        assert_eq!(host.grain::<Session>("valhalla").scores(), Ok(BTreeMap::new()));
        assert_eq!(host.grain::<Session>("valhalla").heartbeats(), Ok(0));
    }

    #[test]
    fn the_end_of_a_session_lets_its_players_go() {
        let host = host();
        let session = host.grain::<Session>("valhalla");
        session.heartbeat("alice".into(), 1).unwrap();
        session.heartbeat("bob".into(), 1).unwrap();
        host.grain::<Session>("zanzibar").heartbeat("bob".into(), 1).unwrap();
        session.end().unwrap();
        assert_eq!(session.scores(), Ok(BTreeMap::new()));
        assert_eq!(session_of(&host, "alice"), None);
        assert_eq!(session_of(&host, "bob").as_deref(), Some("zanzibar"));
    }

    #[test]
    fn a_session_has_a_limit() {
        let host = host();
        let session = host.grain::<Session>("valhalla");
        for number in 0..PLAYERS_MOST {
            session.heartbeat(format!("player-{number}"), 0).unwrap();
        }
        assert_eq!(
            session.heartbeat("late".into(), 0),
            Err(CallError::Guest(SessionError::Full))
        );
        assert_eq!(session.heartbeat("player-0".into(), 7), Ok(PLAYERS_MOST as u64));
        assert_eq!(session_of(&host, "late"), None);
    }
}
