//! The type `member`, with a row and every kind of index. With the feature `second`, this is its revision `member-2`,
//! which has the same state and other indexes.

use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;

/// A member of a team.
#[derive(Default, Serialize, Deserialize)]
pub struct Member {
    /// `None` until a method sets one of its fields.
    profile: Option<Profile>,
    touches: u64,
    broken: bool,
}

/// What a member tells about itself. It is the row of the first revision.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Profile {
    name: Option<String>,
    team: String,
    score: i64,
    tags: Vec<String>,
    note: String,
}

/// The row of the second revision.
#[cfg(feature = "second")]
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Row {
    name: Option<String>,
    team: String,
    score: i64,
    tags: Vec<String>,
    note: Option<String>,
    initial: Option<String>,
}

#[grain(name = "member")]
impl Member {
    /// The member's profile, once it has one.
    #[cfg(not(feature = "second"))]
    #[row(
        unique(by_name(name)),
        index(by_team(team, score), users(team = "team", fields(name, score))),
        index(by_tag(tags))
    )]
    pub fn row(&self) -> Option<Profile> {
        assert!(!self.broken, "the row is broken");
        self.profile.clone()
    }

    /// The member's profile with its initial, and without an empty note or spaces around its name and its note.
    #[cfg(feature = "second")]
    #[row(
        unique(by_name(name)),
        index(by_team(team, name), users(team = "team", fields(name, score))),
        index(by_score(score)),
        unique(by_initial(initial)),
        unique(by_note(note))
    )]
    pub fn row(&self) -> Option<Row> {
        assert!(!self.broken, "the row is broken");
        let profile = self.profile.clone()?;
        let first = profile.name.as_ref().and_then(|name| name.chars().next());
        Some(Row {
            name: profile.name.map(|name| name.trim().to_owned()),
            team: profile.team,
            score: profile.score,
            tags: profile.tags,
            note: Some(profile.note.trim().to_owned()).filter(|note| !note.is_empty()),
            initial: first.map(|first| first.to_lowercase().collect()),
        })
    }

    /// Replaces the profile.
    pub fn set(&mut self, name: Option<String>, team: String, score: i64, tags: Vec<String>, note: String) {
        self.profile = Some(Profile {
            name,
            team,
            score,
            tags,
            note,
        });
    }

    /// Replaces the name.
    pub fn rename(&mut self, name: Option<String>) {
        self.profile.get_or_insert_default().name = name;
    }

    /// Replaces the name, for any signed-in user.
    #[users]
    pub fn choose_name(&mut self, name: String) {
        self.rename(Some(name));
    }

    /// Adds to the score, and returns it.
    pub fn add(&mut self, n: i64) -> i64 {
        let profile = self.profile.get_or_insert_default();
        profile.score += n;
        profile.score
    }

    /// Changes the state but not the row. Returns how often it has done so.
    pub fn touch(&mut self) -> u64 {
        self.touches += 1;
        self.touches
    }

    /// Makes the row method panic.
    pub fn break_row(&mut self) {
        self.broken = true;
    }

    /// Claims a name, and takes it if `keep` is true. Returns whether it was free.
    pub fn reserve(&mut self, ctx: &Context, name: String, keep: bool) -> Result<bool, CallError> {
        match ctx.claim::<Self>().by_name(&name) {
            Err(error) if error.is_duplicate() => return Ok(false),
            other => other?,
        }
        if keep {
            self.rename(Some(name));
        }
        Ok(true)
    }

    /// Claims a name without taking it, and has `other` try to take it. Returns that call's error code, or `ok`.
    pub fn reserve_then_call(&mut self, ctx: &Context, name: String, other: String) -> Result<String, CallError> {
        ctx.claim::<Self>().by_name(&name)?;
        let renamed = ctx.grain::<Self>(other).rename(Some(name));
        Ok(renamed.map_or_else(|error| error.code().to_owned(), |()| "ok".to_owned()))
    }

    /// Claims a name, adds 1 to the score of `gate`, and takes the name once that score is 0 again.
    #[non_atomic]
    pub fn reserve_until(&mut self, ctx: &Context, name: String, gate: String) -> Result<(), CallError> {
        ctx.claim::<Self>().by_name(&name)?;
        ctx.grain::<Self>(&gate).add(1)?;
        while ctx.grain::<Self>(&gate).add(0)? != 0 {
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        self.rename(Some(name));
        Ok(())
    }

    /// Deletes this member.
    pub fn leave(&mut self, ctx: &Context) -> Result<(), EffectError> {
        ctx.delete_self()
    }

    /// The keys of a team's members, in the order of `by_team`.
    #[read]
    pub fn team_of(&self, ctx: &Context, team: String) -> Result<Vec<String>, CallError> {
        let members = ctx.find::<Self>().by_team().equals(team).rows();
        members.map(|found| Ok(found?.key)).collect()
    }

    /// The number of a team's members.
    #[read]
    pub fn team_size(&self, ctx: &Context, team: String) -> Result<u32, CallError> {
        Ok(ctx.find::<Self>().by_team().equals(team).count()?.count)
    }

    /// Adds to the score of `other`, and then returns the scores of a team, in the order of `by_team`.
    #[non_atomic]
    pub fn add_then_find(&mut self, ctx: &Context, other: String, n: i64, team: String) -> Result<Vec<i64>, CallError> {
        ctx.grain::<Self>(other).add(n)?;
        let members = ctx.find::<Self>().by_team().equals(team).all()?;
        Ok(members.iter().map(|found| found.row.score).collect())
    }

    /// Renames `other` by a message.
    pub fn rename_later(&mut self, ctx: &Context, other: String, name: String) -> Result<(), EffectError> {
        ctx.send::<Self>(other).rename(Some(name))
    }
}

granary_sdk::export!(Member);
