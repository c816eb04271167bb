//! What clients do. Each workload is one step, which its scenario repeats.

use std::sync::Arc;
use std::time::Duration;

use granary_core::api::CallFailure;
use granary_core::id::{HostId, Revision};
use granary_core::message::Work;
use granary_core::system::{
    Audience, Claim, Cursor, Encoding, Frame, Offer, Resolution, Resolved, Run, SOCKET_TOPIC, SocketEvent, SocketId,
    SocketOutput, SystemWork,
};
use granary_grain::rows::bodies::Page;
use granary_grain::rows::finder::RowFinder;
use granary_grain::rows::lookup::parse_lookup;
use granary_grain::sockets::frames;
use serde_json::{Value, json};

use super::Sim;
use super::oracle::Lookup;
use super::releases::{NAMES, UNIQUE_NAMES, grain, kind};
use super::routing::call;

/// The messages that a client sends on each socket.
const FRAMES: u64 = 10;

impl Sim {
    /// A running host.
    pub(super) fn any_host(&self) -> usize {
        self.with(|world| {
            let up = world.whole.up();
            world.whole.dice.pick(&up).unwrap_or(0)
        })
    }

    /// The first two mailboxes get no messages, so nothing is left of them after a deletion.
    pub(super) async fn mail(&self) {
        let (method, args) = match self.below(10) {
            0 | 1 => ("quit", json!([])),
            2 => ("remind", json!([])),
            _ => ("send", json!([2 + self.below(2)])),
        };
        let sender = if method == "remind" {
            2 + self.below(2)
        } else {
            self.below(4)
        };
        _ = self.call(self.any_host(), grain("mailbox", sender), method, args).await;
    }

    pub(super) async fn order(&self) {
        _ = self
            .call(self.any_host(), grain("till", self.below(4)), "order", json!([]))
            .await;
    }

    /// An operator retries the payments that have become dead letters, perhaps with the calls that have failed.
    pub(super) async fn retry_dead_letters(&self) {
        let resolution = Resolution {
            retries: true,
            repeats_failed: self.percent(70),
            ..Resolution::default()
        };
        _ = self
            .system::<Resolved>(
                self.any_host(),
                grain("till", "paying"),
                SystemWork::Resolve(resolution),
            )
            .await;
    }

    pub(super) async fn start_task(&self) {
        let (id, worker) = (self.with(super::World::next_number), grain("worker", self.below(3)));
        // Distinct from the IDs that guests draw.
        let start = json!([u64::from(u32::MAX) + id, 6]);
        _ = match self.below(12) {
            0 => self.call(self.any_host(), worker, "quit", json!([])).await,
            1..=5 => self.call(self.any_host(), grain("flow", id), "start", start).await,
            _ => self.call(self.any_host(), worker, "start", start).await,
        };
    }

    /// A member takes a name in upper case, which only one release tells from the lower case.
    pub(super) async fn shout(&self, members: u64, names: u64) {
        let (member, name) = (grain("member", self.below(members)), format!("N{}", self.below(names)));
        _ = self.call(self.any_host(), member, "rename", json!([name])).await;
    }

    /// Starts a task that keeps a member on its revision for some seconds.
    pub(super) async fn hold_member(&self, at: usize, key: String) {
        let start = json!([u64::from(u32::MAX) + self.with(super::World::next_number), 2]);
        _ = self.call(at, grain("member", key), "start", start).await;
    }

    /// Members compete for few `names`.
    pub(super) async fn change_member(&self, members: u64, names: u64) {
        let (at, member, name) = (
            self.any_host(),
            grain("member", self.below(members)),
            format!("n{}", self.below(names)),
        );
        _ = match self.below(10) {
            0 => self.ask(at, member, Work::Delete, None).await,
            1 | 2 => self.call(at, member, "rename", json!([null])).await,
            3 => self.call(at, member, "reserve", json!([name, self.below(100)])).await,
            _ => self.call(at, member, "rename", json!([name])).await,
        };
    }

    pub(super) async fn look_up_any(&self, names: u64) {
        let name = self.percent(50).then(|| format!("n{}", self.below(names)));
        let index = if self.percent(60) { UNIQUE_NAMES } else { NAMES };
        _ = self
            .look_up(self.any_host(), index, name.as_deref(), 1 + self.below(8))
            .await;
    }

    pub(super) async fn count_any(&self, names: u64) {
        let (began, name) = (self.now(), format!("n{}", self.below(names)));
        let lookup = parse_lookup(json!({ "equals": [name], "count": true }).to_string().as_bytes());
        let (lookup, timeout) = (lookup.expect("a valid count"), Duration::from_secs(3));
        let count = move |host| RowFinder::count(Arc::new(host), kind("member"), NAMES.to_owned(), lookup, timeout);
        if let Ok(Ok((counted, _))) = self.request(None, self.any_host(), count).await {
            self.count("lookup", "counted");
            let during = began..self.now();
            self.lock()
                .oracle
                .rows
                .counts
                .push((during, name, counted.count as usize));
        }
    }

    /// Reads all pages of a lookup, and returns whether they were complete.
    pub(super) async fn look_up(
        &self,
        at: usize,
        index: &str,
        name: Option<&str>,
        limit: u64,
    ) -> Result<bool, CallFailure> {
        let mut request = json!({ "index": index, "limit": limit, "equals": Vec::from_iter(name) });
        let (began, mut rows, mut is_complete) = (self.now(), Vec::new(), true);
        loop {
            let page = self.page(at, &request).await?;
            rows.extend(
                page.rows
                    .into_iter()
                    .filter_map(|it| Some((it.key, it.row?.get().to_owned()))),
            );
            is_complete &= page.complete;
            let Some(cursor) = page.cursor else { break };
            request["cursor"] = cursor.into();
        }
        let vouches = is_complete && index == UNIQUE_NAMES && request["cursor"].is_null();
        let lookup = Lookup {
            during: began..self.now(),
            name: name.map(str::to_owned),
            rows,
            vouches,
        };
        self.with(|world| {
            world
                .whole
                .coverage
                .count("lookup", if is_complete { "done" } else { "in doubt" });
            world.note(|| format!("host {at} answers {lookup:?}"));
            world.oracle.rows.lookups.push(lookup);
        });
        Ok(is_complete)
    }

    pub(super) async fn page(&self, at: usize, request: &Value) -> Result<Page, CallFailure> {
        let mut lookup = parse_lookup(request.to_string().as_bytes())?;
        let index = lookup.index.take().expect("a guest names its index");
        let find = |host| RowFinder::find(Arc::new(host), kind("member"), index, lookup, Duration::from_secs(3));
        let page = self
            .request(None, at, find)
            .await
            .unwrap_or_else(|_| Err(CallFailure::stopped()));
        page.inspect_err(|failure| self.lock().note(|| format!("a lookup on host {at} fails: {failure}")))
    }

    /// Holds one socket from its offer to its end, through any hosts, and checks that each message is echoed once.
    pub(super) async fn chat(&self) {
        let (id, room) = (self.with(super::World::next_number), grain("room", self.below(2)));
        let (socket, claim) = (
            SocketId(id),
            Claim {
                host: HostId([1; 16]),
                nonce: 1,
            },
        );
        let open = call("open", &json!([Offer { claim, id: socket }.to_string()]));
        while self
            .ask(self.any_host(), room.clone(), open.clone(), Some(id))
            .await
            .is_err()
        {
            self.sleep_up_to(200).await;
        }
        let (mut done, mut cursor, mut echoes) = (0, Cursor::START, Vec::new());
        while done < FRAMES || echoes.len() < FRAMES as usize {
            // A batch may begin with copies, as after a lost reply.
            let first = done + 1 - self.below(3).min(done);
            let text = |number: u64| Frame {
                socket,
                number,
                event: SocketEvent::Text(number.to_string().into()),
            };
            let batch = Vec::from_iter((first..=FRAMES.min(done + 1 + self.below(3))).map(text));
            if let Ok(count) = self
                .ask(self.any_host(), room.clone(), frames::work(&batch, Revision(0)), None)
                .await
            {
                done = done.max(first - 1 + u64::from_bytes(&count).expect("a number of frames"));
            }
            let read = SystemWork::ReadTopic(SOCKET_TOPIC.into(), Some(cursor));
            if let Ok(run) = self.system::<Run>(self.any_host(), room.clone(), read).await {
                echoes.extend(run.events.iter().filter_map(|event| match SocketOutput::parse(event)? {
                    SocketOutput::Text(Audience::Only(to), text) if to == [socket] => text.parse::<u64>().ok(),
                    _ => None,
                }));
                cursor = run.end();
                let is_prefix = echoes.iter().zip(1..).all(|(echo, number)| *echo == number);
                self.expect(
                    is_prefix && echoes.len() as u64 >= done,
                    "what a grain sends to a socket arrives once, in order",
                );
            }
            self.sleep_up_to(100).await;
        }
        let close = frames::work(
            &[Frame {
                socket,
                number: 0,
                event: SocketEvent::Close(1000, "".into()),
            }],
            Revision(0),
        );
        while self
            .ask(self.any_host(), room.clone(), close.clone(), None)
            .await
            .is_err_and(|it| frames::is_transient(&it))
        {
            self.sleep_up_to(200).await;
        }
    }
}
