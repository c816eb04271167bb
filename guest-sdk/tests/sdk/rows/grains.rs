//! The grains that these tests share.

use std::time::Duration;

use granary_sdk::prelude::*;
use granary_sdk::rows::Lookup;
use granary_sdk::tasks::{Task, WaitError};
use granary_sdk::testing::Host;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Card {
    pub name: Option<String>,
    pub team: String,
    pub score: i64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    pub note: String,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Member {
    pub card: Option<Card>,
}

#[grain]
impl Member {
    #[row(unique(by_name(name)), index(by_tag(tags), users(fields(tags))))]
    #[row(index(by_team(team, score), users(team = "org.teams", fields(name, score))))]
    #[row(index(own(name), users(name = "sub", fields(note), visitors)))]
    pub fn row(&self, ctx: &Context) -> Result<Option<Card>, CallError> {
        match self.card.as_ref().map(|card| card.note.as_str()) {
            Some("panic") => panic!("asked to panic"),
            Some("call") => drop(ctx.grain::<Self>("other").team_size(String::new())?),
            Some("find") => drop(ctx.find::<Self>().by_name().first()?),
            Some("effect") => ctx.delete_self()?,
            _ => {}
        }
        Ok(self.card.clone())
    }

    pub fn set(&mut self, card: Option<Card>) {
        self.card = card;
    }

    pub fn rename(&mut self, name: String) {
        self.card.get_or_insert_default().name = Some(name);
    }

    pub fn rename_and_tell(&mut self, ctx: &Context, name: String, other: String) -> Result<(), CallError> {
        self.rename(name);
        Ok(ctx.send::<Self>(other).rename("told".into())?)
    }

    /// Claims a name, lets `rival` try to take it, and returns what that call gave.
    pub fn reserve(&mut self, ctx: &Context, name: String, rival: String, keep: bool) -> Result<String, CallError> {
        ctx.claim::<Self>().by_name(&name)?;
        let renamed = ctx.grain::<Self>(rival).rename(name.clone());
        assert_ne!(ctx.key(), "panics");
        if keep {
            self.rename(name);
        }
        Ok(renamed.map_or_else(|error| error.code().to_owned(), |()| "ok".to_owned()))
    }

    #[read]
    pub fn claim_in_a_read(&self, ctx: &Context) -> Result<(), CallError> {
        ctx.claim::<Self>().by_name("ann")
    }

    pub fn rename_and_find(&mut self, ctx: &Context, name: String) -> Result<Option<String>, CallError> {
        self.rename(name);
        Ok(ctx.find::<Self>().by_name().first()?.and_then(|found| found.row.name))
    }

    /// Panics if its call has failed, but looks something up first.
    pub fn rename_other(&mut self, ctx: &Context, other: String, name: String) {
        let renamed = ctx.grain::<Self>(other).rename(name);
        ctx.find::<Self>().by_name().first().unwrap();
        renamed.unwrap();
    }

    pub fn leave(&mut self, ctx: &Context) -> Result<(), CallError> {
        Ok(ctx.delete_self()?)
    }

    #[read]
    #[users]
    pub fn team_size(&self, ctx: &Context, team: String) -> Result<usize, CallError> {
        Ok(ctx.find::<Self>().by_team().equals(team).all()?.len())
    }

    #[task]
    pub async fn set_at_once(task: Task<Self>, card: Card) {
        task.with(|member| member.set(Some(card)));
    }

    /// Returns how many names there are after its own.
    #[task]
    pub async fn rename_slowly(task: Task<Self>, name: String) -> Result<usize, WaitError> {
        task.sleep(Duration::ZERO).await?;
        task.with(|member| member.rename(name));
        task.sleep(Duration::ZERO).await?;
        Ok(task.find::<Self>().by_name().all().unwrap().len())
    }
}

pub fn card(name: Option<&str>, team: &str, score: i64, tags: &[&str]) -> Card {
    Card {
        name: name.map(str::to_owned),
        team: team.to_owned(),
        score,
        tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
        note: String::new(),
    }
}

pub fn club() -> Host {
    let host = Host::new().with::<Member>();
    for (key, card) in [
        ("a", card(Some("ann"), "red", 10, &["go", "golf", "go"])),
        ("b", card(Some("bob"), "red", -3, &[])),
        ("c", card(Some("Anke"), "red", 10, &["chess"])),
        ("d", card(None, "red", 9, &["go"])),
        ("e", card(Some("anna"), "blue", 1, &[])),
    ] {
        host.grain::<Member>(key).set(Some(card)).unwrap();
    }
    host
}

/// The keys of all rows, joined.
#[track_caller]
pub fn keys<R: serde::de::DeserializeOwned>(lookup: Lookup<'_, R>) -> String {
    lookup.all().unwrap().into_iter().map(|found| found.key).collect()
}

#[track_caller]
pub fn code<T: std::fmt::Debug>(result: Result<T, CallError>) -> String {
    result.unwrap_err().code().to_owned()
}
