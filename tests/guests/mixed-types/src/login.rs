//! A login, for the deploy over the stored module of edition 2 that counted wrong passwords.

use granary_sdk::prelude::*;

/// One user's password.
#[derive(Default, Serialize, Deserialize)]
pub struct Login {
    password: String,
    failures: u32,
}

#[grain(name = "login")]
#[topic("failures", event = u32)]
impl Login {
    /// Replaces the password.
    pub fn set_password(&mut self, password: String) {
        self.password = password;
    }

    /// Counts a wrong password and publishes the count. The error undoes both.
    pub fn sign_in(&mut self, ctx: &Context, password: String) -> Result<(), String> {
        if password == self.password {
            return Ok(());
        }
        self.failures += 1;
        ctx.publish("failures", &self.failures)?;
        Err("wrong password".into())
    }

    /// The number of wrong passwords.
    #[read]
    pub fn failures(&self) -> u32 {
        self.failures
    }
}
