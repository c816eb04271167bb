//! WebSockets, webhooks, streamed responses, single-use URLs and visitors. The host's tests run it beside a TypeScript
//! twin, so the two must behave alike.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use granary_sdk::access::{Revocation, Token, sign_in_cookie, sign_out_cookie};
use granary_sdk::effects::{self, EffectError};
use granary_sdk::handlers::{self, BadBody, Request, Response};
use granary_sdk::http::StatusCode;
use granary_sdk::prelude::*;
use granary_sdk::secrets::Aws;
use granary_sdk::serde_json::Value;
use granary_sdk::sockets::{self, Close, Message, Socket};
use granary_sdk::tasks::{Task, WaitError};
use granary_sdk::webhooks::{Delivery, Webhook};

/// Logs what has reached it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Portal {
    log: Vec<String>,
    messages: u64,
    url: String,
}

/// Why a message or a download has failed.
#[derive(Debug, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum PortalError {
    /// no thanks
    NoThanks,
    /// The download has failed, as the query asked.
    Aborted,
    /// A call, an effect or a wait has failed.
    #[from]
    Failed(CallError),
}

/// The state of a socket.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Client {
    name: String,
    /// A test renames this in the compiled module, so the name must be unique.
    #[serde(rename = "count_of_client")]
    count: u64,
}

#[grain(socket_state = Client)]
impl Portal {
    /// Accepts a WebSocket and greets it. With `refuse`, it then answers 403, and with `forget` 200.
    #[http]
    pub fn socket(&mut self, ctx: &Context, request: Request) -> Result<Response, EffectError> {
        let name = parameter(&request, "name").unwrap_or_default();
        let client = Client { name, count: 0 };
        let (socket, response) = match sockets::protocols(&request).contains(&"chat") {
            true => sockets::accept_with_protocol(ctx, &request, "chat", &client)?,
            false => sockets::accept(ctx, &request, &client)?,
        };
        socket.send(ctx, format!("hello {}", client.name))?;
        if parameter(&request, "forget").is_some() {
            return Ok(Response::default());
        }
        if parameter(&request, "refuse").is_none() {
            return Ok(response);
        }
        let mut refusal = Response::default();
        *refusal.status_mut() = StatusCode::FORBIDDEN;
        Ok(refusal)
    }

    /// The same, for users who have signed in.
    #[http]
    #[users]
    pub fn private_socket(&mut self, ctx: &Context, request: Request) -> Result<Response, EffectError> {
        self.socket(ctx, request)
    }

    /// Obeys the texts that it knows, and echoes everything else.
    #[on_message]
    fn on_message(&mut self, ctx: &Context, socket: Socket, message: Message) -> Result<(), PortalError> {
        self.messages += 1;
        let Message::Text(text) = message else {
            return Ok(socket.send(ctx, message)?);
        };
        match (text.as_str(), text.split_once(':')) {
            ("trap", _) => panic!("the client has asked for a trap"),
            ("error", _) => return Err(PortalError::NoThanks),
            ("close", _) => socket.close(ctx, 4000, "bye")?,
            ("count", _) => {
                let mut client: Client = socket.state(ctx)?;
                client.count += 1;
                socket.set_state(ctx, &client)?;
                socket.send(ctx, format!("{} {}", client.name, client.count))?;
            }
            ("who", _) => socket.send(ctx, subject(ctx))?,
            ("list", _) => socket.send(ctx, sockets::all(ctx).len().to_string())?,
            ("add", _) => {
                let sum = ctx.run(Call::<i64>::new("counter", ctx.key(), "add", &(1,)))?;
                socket.send(ctx, sum.to_string())?;
            }
            ("delete", _) => ctx.delete_self()?,
            (_, Some(("book", outcome))) => {
                let amount = 1_000_000_000 + RandomState::new().hash_one(ctx.now()) % 1_000_000;
                ctx.run(Call::<i64>::new("counter", ctx.key(), "add", &(amount,)))?;
                assert_ne!(outcome, "trap");
            }
            (_, Some(("last", _))) => {
                socket.send(ctx, text)?;
                socket.close(ctx, 4000, "bye")?;
            }
            (_, Some(("zeros", count))) => socket.send(ctx, vec![0; count.parse().expect("a length")])?,
            (_, Some(("all", text))) => sockets::broadcast(ctx, text)?,
            (_, Some(("others", text))) => sockets::broadcast_except(ctx, text, &socket)?,
            _ => socket.send(ctx, text)?,
        }
        Ok(())
    }

    /// Logs the socket's end, or traps if its name is `stubborn`.
    #[on_close]
    fn on_close(&mut self, ctx: &Context, socket: Socket, close: Close) -> Result<(), EffectError> {
        let Client { name, .. } = socket.state(ctx)?;
        assert_ne!(name, "stubborn");
        socket.close(ctx, close.code, &close.reason)?;
        self.log.push(format!("{name} {} {}", close.code, close.reason));
        Ok(())
    }

    /// The closed sockets, the processed deliveries and the downloads that were abandoned.
    #[read]
    pub fn log(&self) -> Vec<String> {
        self.log.clone()
    }

    /// How many messages have committed.
    #[read]
    pub fn messages(&self) -> u64 {
        self.messages
    }

    /// The latest single-use URL.
    #[read]
    pub fn url(&self) -> String {
        self.url.clone()
    }

    /// Sends a text to all sockets.
    pub fn announce(&mut self, ctx: &Context, text: String) -> Result<(), EffectError> {
        sockets::broadcast(ctx, text)
    }

    /// Lets a waiting task continue.
    #[signal]
    pub fn release(&mut self) {}

    /// Receives Stripe's webhooks.
    #[http]
    pub fn stripe(&mut self, ctx: &Context, request: Request) -> Response {
        Webhook::stripe("stripe").receive(ctx, &request, |delivery| self.process(delivery))
    }

    /// Receives GitHub's webhooks.
    #[http]
    pub fn github(&mut self, ctx: &Context, request: Request) -> Response {
        Webhook::github("github").receive(ctx, &request, |delivery| self.process(delivery))
    }

    /// Receives Standard Webhooks.
    #[http]
    pub fn standard(&mut self, ctx: &Context, request: Request) -> Response {
        Webhook::standard("standard").receive(ctx, &request, |delivery| self.process(delivery))
    }

    /// Like `github`, for another sender whose deliveries are remembered for a second.
    #[http]
    pub fn brief(&mut self, ctx: &Context, request: Request) -> Response {
        let webhook = Webhook::github("github").sender("brief").keep(Duration::from_secs(1));
        webhook.receive(ctx, &request, |delivery| self.process(delivery))
    }

    /// Like `stripe`, but waits for `release` first.
    #[http]
    #[task]
    pub async fn patient(task: Task<Self>, request: Request) -> Result<Response, WaitError> {
        let process = async |delivery| {
            task.signal::<()>("release").await?;
            Ok(task.with(|portal| portal.process(delivery)))
        };
        Webhook::stripe("stripe").receive_async(&task, &request, process).await
    }

    /// Streams `parts` chunks of `size` bytes. After the first, it obeys `wait` and then `fail`.
    #[http]
    #[task]
    pub async fn download(task: Task<Self>, request: Request) -> Result<Response, PortalError> {
        match send_chunks(&task, &request).await {
            Err(PortalError::Failed(error)) if error.code() == "disconnected" => {
                task.with(|portal| portal.log.push("disconnected".to_owned()));
                Ok(Response::default())
            }
            other => other,
        }
    }

    /// Returns the body of the request to a single-use URL, which it awaits only after `release`.
    #[task]
    pub async fn approve(task: Task<Self>, origin: String) -> Result<String, WaitError> {
        let callback = task.url(origin)?;
        task.with(|portal| portal.url = callback.url().to_owned());
        task.signal::<()>("release").await?;
        Ok(String::from_utf8_lossy(callback.await?.body()).into_owned())
    }

    /// Signs in whoever `name` says.
    #[http]
    pub fn login(&mut self, ctx: &Context, request: Request) -> Result<Response<String>, EffectError> {
        let name = parameter(&request, "name").unwrap_or_default();
        let token = Token::for_user(name).claim("role", "member").issue(ctx)?;
        let cookie = sign_in_cookie(&request, &token, Token::DEFAULT_LIFETIME);
        let mut response = Response::new(token);
        response.headers_mut().insert("set-cookie", cookie);
        Ok(response)
    }

    /// Removes the sign-in cookie.
    #[http]
    pub fn logout(&mut self, request: Request) -> Response {
        let response = Response::builder().header("set-cookie", sign_out_cookie(&request));
        response.body(Vec::new()).expect("the cookie is a valid header")
    }

    /// Ends one session of a user, or all.
    pub fn revoke(&mut self, ctx: &Context, subject: String, session: Option<String>) -> Result<(), EffectError> {
        let all = Revocation::of_user(subject);
        session.into_iter().fold(all, Revocation::session).apply(ctx)
    }

    /// Ends all of its user's sessions and responds with a new token, as after a change of password.
    #[http]
    #[task]
    #[users]
    pub async fn renew(task: Task<Self>, _request: Request) -> Result<Response<String>, EffectError> {
        let (ctx, name) = (task.context(), subject(task.context()));
        Revocation::of_user(&name).apply(ctx)?;
        Ok(Response::new(Token::for_user(name).issue(ctx)?))
    }

    /// Reads the password in a form, or in JSON, and keeps only its length.
    #[http]
    pub fn check(&mut self, request: Request) -> Result<Response, BadBody> {
        let fields = match parameter(&request, "json") {
            Some(_) => handlers::json(&request)?,
            None => handlers::form(&request)?,
        };
        self.log.push(fields["password"].len().to_string());
        Ok(Response::default())
    }

    /// Sends a secret in a query, and logs the response.
    #[task]
    pub async fn look_up(task: Task<Self>, url: String) -> Result<(), WaitError> {
        let request = effects::Request::get(url).secret_query("api/key", "key");
        // Without `retry_for`, a secret that may not go there would make the task wait.
        let response = task
            .fetch(request.bearer_secret("key"))
            .retry_for(Duration::ZERO)
            .await?;
        task.with(|portal| portal.log.push(format!("{} {}", response.status, response.text())));
        Ok(())
    }

    /// Makes a signed request to S3, and returns the status and the body. The TypeScript twin leaves that to the AWS SDK.
    #[task]
    pub async fn s3(
        task: Task<Self>,
        key_id: String,
        method: String,
        url: String,
        body: String,
    ) -> Result<String, WaitError> {
        let s3 = Aws {
            access_key_id: &key_id,
            secret_name: "aws",
            region: "us-east-1",
            service: "s3",
        };
        let request = effects::Request::new(method, url).header("X-Amz-Meta-Note", " two words ");
        let response = task.fetch(s3.sign(&task, request.body(body))?).await?;
        Ok(format!("{} {}", response.status, response.text()))
    }

    /// Names the user or visitor.
    #[http]
    #[read]
    #[users(visitors)]
    pub fn me(&self, ctx: &Context, _request: Request) -> Response<String> {
        Response::new(subject(ctx))
    }

    /// Names the user.
    #[http]
    #[read]
    #[users]
    pub fn members(&self, ctx: &Context, _request: Request) -> Response<String> {
        Response::new(subject(ctx))
    }

    /// Names whoever has called.
    #[http]
    #[read]
    pub fn anybody(&self, ctx: &Context, _request: Request) -> Response<String> {
        Response::new(subject(ctx))
    }

    /// Names the user or visitor.
    #[read]
    #[users(visitors)]
    pub fn visit(&self, ctx: &Context) -> String {
        subject(ctx)
    }

    /// Names the user.
    #[read]
    #[users]
    pub fn private(&self, ctx: &Context) -> String {
        subject(ctx)
    }

    fn process(&mut self, delivery: Delivery<'_>) -> StatusCode {
        if delivery.json::<Value>().is_ok_and(|body| body["fail"] == true) {
            return StatusCode::INTERNAL_SERVER_ERROR;
        }
        self.log.push(delivery.id);
        StatusCode::OK
    }
}

granary_sdk::export!(Portal);

async fn send_chunks(task: &Task<Portal>, request: &Request) -> Result<Response, PortalError> {
    let number = |name| parameter(request, name).and_then(|text| text.parse::<usize>().ok());
    let (parts, size) = (number("parts").unwrap_or(3), number("size").unwrap_or(4));
    let head = Response::builder().header("content-type", "text/csv").body(());
    let mut body = handlers::stream(task, head.expect("the header is valid")).await?;
    for (index, letter) in (b'a'..=b'z').cycle().take(parts).enumerate() {
        body.send(vec![letter; size]).await?;
        if index == 0 && parameter(request, "wait").is_some() {
            task.signal::<()>("release").await?;
        }
        if index == 0 && parameter(request, "fail").is_some() {
            return Err(PortalError::Aborted);
        }
    }
    Ok(body.end())
}

fn parameter(request: &Request, name: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(request.uri().query()?.as_bytes());
    pairs.find_map(|(own, value)| (own == name).then(|| value.into_owned()))
}

fn subject(ctx: &Context) -> String {
    ctx.user().map_or_else(|| "anonymous".to_owned(), |user| user.subject)
}
