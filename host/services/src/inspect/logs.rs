//! Guests' log records of all hosts: each keeps the last ones of its guests.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use granary_base::boxed;
use granary_cluster::{Handler, RpcResult, rpc};
use granary_core::id::HostId;
use granary_runtime::activation::{LogFilter, LogRecord, RecordsPage};
use serde::{Deserialize, Serialize};

use super::InspectService;

/// How long another host may take to respond.
const TIMEOUT: Duration = Duration::from_secs(1);
/// How many hosts a cursor may have: more than clusters have.
const CURSOR_HOSTS: usize = 1000;

/// Records of all hosts, oldest first as far as their clocks agree.
#[derive(Clone, Debug, Default)]
pub struct LogPage {
    /// The records, each with the host that it's from.
    pub records: Vec<(HostId, LogRecord)>,
    /// The cursor for the next page.
    pub next: LogCursor,
    /// Records of all grains that were dropped before they were asked for.
    pub lost: u64,
    /// Hosts of the cluster that do not respond: their records are missing.
    pub silent: Vec<HostId>,
}

/// The place up to which each host's records were read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogCursor(BTreeMap<HostId, u64>);

#[derive(Serialize, Deserialize)]
pub(crate) struct GetLogs {
    filter: LogFilter,
    after: Option<u64>,
    most: usize,
}
rpc!(GetLogs => RecordsPage, Services(14, 7));

impl InspectService {
    /// Returns the records behind a cursor, at most `most` of each host; without a cursor the last `most` of all.
    #[boxed]
    pub async fn logs(self: &Arc<Self>, filter: &LogFilter, cursor: Option<&LogCursor>, most: usize) -> LogPage {
        let request = |host| GetLogs {
            filter: filter.clone(),
            // A host that the cursor doesn't have has come since: all its records are new.
            after: cursor.map(|cursor| cursor.0.get(&host).copied().unwrap_or(0)),
            most,
        };
        let (responses, silent) = self.host.gather(self, request, TIMEOUT).await;
        let mut page = LogPage {
            next: cursor.cloned().unwrap_or_default(),
            silent,
            ..LogPage::default()
        };
        if self.host.cluster().is_some() {
            // Hosts that have left the cluster leave the cursor too.
            page.next.0.retain(|host, _| page.silent.contains(host));
        }
        for (host, records) in responses {
            page.add(host, records);
        }
        page.records
            .sort_by_key(|(host, record)| (record.at_ms, *host, record.number));
        if cursor.is_none() {
            page.records.drain(..page.records.len().saturating_sub(most));
        }
        page
    }
}

impl Handler<GetLogs> for InspectService {
    async fn handle(self: &Arc<Self>, _: HostId, request: GetLogs) -> RpcResult<GetLogs> {
        Ok(self.records.page(&request.filter, request.after, request.most))
    }
}

impl LogPage {
    fn add(&mut self, host: HostId, page: RecordsPage) {
        self.next.0.insert(host, page.next);
        self.lost += page.lost;
        self.records
            .extend(page.records.into_iter().map(|record| (host, record)));
    }
}

impl fmt::Display for LogCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut between = "";
        for (host, number) in &self.0 {
            write!(f, "{between}{host}:{number}")?;
            between = ",";
        }
        Ok(())
    }
}

impl FromStr for LogCursor {
    type Err = String;

    fn from_str(text: &str) -> Result<LogCursor, String> {
        let wrong = || "expected a cursor returned by a log stream".to_owned();
        let mut cursor = LogCursor::default();
        for part in text.split(',').filter(|part| !part.is_empty()) {
            let (host, number) = part.split_once(':').ok_or_else(wrong)?;
            let number = number.parse().map_err(|_| wrong())?;
            cursor.0.insert(host.parse().map_err(|_| wrong())?, number);
            if cursor.0.len() > CURSOR_HOSTS {
                return Err(wrong());
            }
        }
        Ok(cursor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_back() {
        for cursor in [vec![], vec![(1, 5)], vec![(1, 5), (2, u64::MAX)]] {
            let cursor = LogCursor(cursor.into_iter().map(|(host, n)| (HostId([host; 16]), n)).collect());
            assert_eq!(cursor.to_string().parse(), Ok(cursor));
        }
        for wrong in ["5", "aa:5", &format!("{}:-1", "ab".repeat(16))] {
            assert!(wrong.parse::<LogCursor>().is_err(), "{wrong}");
        }
    }
}
