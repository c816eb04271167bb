//! An account that also runs scripts of nested calls, for the host's tests of transactions.

use std::time::Duration;

use granary_sdk::prelude::*;

/// An account.
#[derive(Default, Serialize, Deserialize)]
pub struct Teller {
    cents: i64,
    name: Option<String>,
    /// What messages have brought.
    notes: Vec<i64>,
    ballast: Vec<u8>,
}

/// The row of an account that has a name.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Row {
    name: String,
    cents: i64,
}

/// One step of a script.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Adds to the balance, and fails afterwards if that is negative.
    Add(i64),
    /// Takes a unique name.
    Name(String),
    /// Claims such a name early.
    Claim(String),
    /// Appends so many bytes to the state.
    Grow(usize),
    /// Sends a note to an account.
    Send(String, i64),
    /// Runs a script every so many milliseconds.
    Every(u64, Vec<Step>),
    /// Adds the balance of an account to the script's output.
    Read(String),
    /// Runs a script in another account, and adds its output.
    Call(String, Vec<Step>),
    /// The same, but a failure only adds -1 to the output.
    Try(String, Vec<Step>),
    /// Calls a method of any type, by its type, key, name and arguments.
    Raw(String, String, String, String),
    /// Deletes the grain.
    Delete,
    /// Returns an error.
    Fail,
    /// Panics.
    Trap,
}

#[grain]
impl Teller {
    /// The account's name and balance.
    #[row(unique(by_name(name)))]
    pub fn row(&self) -> Option<Row> {
        let cents = self.cents;
        self.name.clone().map(|name| Row { name, cents })
    }

    /// Adds to the balance, which must not become negative.
    pub fn add(&mut self, cents: i64) -> Result<(), String> {
        self.cents += cents;
        (self.cents >= 0)
            .then_some(())
            .ok_or_else(|| "insufficient funds".to_owned())
    }

    /// Moves money to another account.
    pub fn transfer(&mut self, ctx: &Context, to: String, cents: i64) -> Result<(), String> {
        self.add(-cents)?;
        ctx.grain::<Self>(to).add(cents).map_err(|error| error.to_string())
    }

    /// Sets the balance.
    pub fn set(&mut self, cents: i64) {
        self.cents = cents;
    }

    /// Reads another account, and then sets it to one more.
    pub fn increment(&mut self, ctx: &Context, key: String) -> Result<(), CallError> {
        let other = ctx.grain::<Self>(key);
        other.set(other.balance()? + 1)
    }

    /// The balance.
    #[read]
    pub fn balance(&self) -> i64 {
        self.cents
    }

    /// The notes that have arrived.
    #[read]
    pub fn notes(&self) -> Vec<i64> {
        self.notes.clone()
    }

    /// Keeps a note.
    pub fn note(&mut self, note: i64) {
        self.notes.push(note);
    }

    /// The total of other accounts at one moment.
    #[read]
    #[serializable]
    pub fn audit(&self, ctx: &Context, keys: Vec<String>) -> Result<i64, CallError> {
        let calls = Vec::from_iter(keys.into_iter().map(|key| ctx.prepare::<Self>(key).balance()));
        ctx.all(calls).into_iter().sum()
    }

    /// Keeps the result of another grain's audit as a note.
    pub fn note_audit(&mut self, ctx: &Context, keys: Vec<String>) -> Result<(), CallError> {
        self.notes.push(ctx.grain::<Self>("auditor").audit(keys)?);
        Ok(())
    }

    /// Reads along several paths of accounts at once, and returns the sum of the balances at their ends.
    #[read]
    pub fn follow(&self, ctx: &Context, paths: Vec<Vec<String>>) -> Result<i64, String> {
        let call = |path: &Vec<String>| {
            let (first, rest) = path.split_first()?;
            Some(ctx.prepare::<Self>(first).follow(vec![rest.to_vec()]))
        };
        match Vec::from_iter(paths.iter().filter_map(call)) {
            calls if calls.is_empty() => Ok(self.cents),
            calls => ctx
                .all(calls)
                .into_iter()
                .map(|it| it.map_err(|error| error.to_string()))
                .sum(),
        }
    }

    /// Runs a script whose calls each commit alone.
    #[non_atomic]
    pub fn run_separately(&mut self, ctx: &Context, steps: Vec<Step>) -> Result<Vec<i64>, String> {
        self.run(ctx, steps)
    }

    /// Runs a script, and returns its output.
    pub fn run(&mut self, ctx: &Context, steps: Vec<Step>) -> Result<Vec<i64>, String> {
        let mut output = Vec::new();
        for step in steps {
            match step {
                Step::Add(cents) => self.add(cents)?,
                Step::Name(name) => self.name = Some(name),
                Step::Claim(name) => ctx.claim::<Self>().by_name(&name).map_err(|it| it.to_string())?,
                Step::Grow(bytes) => self.ballast.extend((0..bytes).map(|at| (at % 251) as u8)),
                Step::Send(key, note) => ctx.send::<Self>(key).note(note)?,
                Step::Every(ms, steps) => ctx
                    .schedule::<Self>("script")
                    .every(Duration::from_millis(ms))
                    .run(steps)?,
                Step::Read(key) => output.push(ctx.grain::<Self>(key).balance().map_err(|it| it.to_string())?),
                Step::Call(key, steps) => {
                    output.extend(ctx.grain::<Self>(key).run(steps).map_err(|it| it.to_string())?)
                }
                Step::Try(key, steps) => output.extend(ctx.grain::<Self>(key).run(steps).unwrap_or(vec![-1])),
                Step::Raw(kind, key, method, args) => drop(
                    ctx.call_raw(&kind, &key, &method, args.as_bytes())
                        .map_err(|it| it.to_string())?,
                ),
                Step::Delete => ctx.delete_self()?,
                Step::Fail => return Err("the script has failed".to_owned()),
                Step::Trap => panic!("the script traps"),
            }
        }
        Ok(output)
    }
}

granary_sdk::export!(Teller);
