//! Commands for all keys with a prefix: `list` and `delete --all`.

use clap::Args;
use raft_over_mqtt::{Action, ActionResult, KeyRange, Kv, RangeReading, RangeRequest, Transaction};
use serde_json::json;

use super::show;
use crate::context::Context;
use crate::exit::Failure;
use crate::output::{self, Format};
use crate::settings::ConnectionArgs;

/// How many keys one transaction of `delete --all` removes.
const DELETED_AT_ONCE: u32 = 1_000;

/// Lists keys and values, in the order of keys; exit code 1 if there are none.
#[derive(Args)]
pub(crate) struct List {
    /// Key prefix [default: all keys but the cluster's own, which begin with _/]
    #[arg(default_value = "", value_name = "PREFIX")]
    keys: String,
    /// Prints keys without values.
    #[arg(long)]
    keys_only: bool,
    /// Prints only the number of keys.
    #[arg(long, conflicts_with = "keys_only")]
    count: bool,
    /// Maximum number of keys [default: all]
    #[arg(long, value_name = "N")]
    limit: Option<u32>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl List {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (format, limit) = (context.format, self.limit);
        let kv = context.kv(self.connection).await?;
        let mut request = RangeRequest {
            keys_only: self.keys_only,
            count_only: self.count,
            limit: limit.unwrap_or(0),
            ..RangeRequest::all(KeyRange::Prefix(self.keys.into()))
        };
        let mut all = kv.range(request.clone()).await?;
        let wanted = limit.map_or(usize::MAX, |limit| limit as usize);
        while all.more
            && all.pairs.len() < wanted
            && let Some(last) = all.pairs.last()
        {
            request.after = Some(raft_over_mqtt::Value(last.key.clone()));
            request.limit = limit.map_or(0, |limit| limit - all.pairs.len() as u32);
            let next = kv.range(request.clone()).await?;
            all.pairs.extend(next.pairs);
            all.more = next.more;
        }
        let RangeReading {
            revision,
            pairs,
            count,
            more,
        } = all;
        let found = count.map_or(!pairs.is_empty(), |count| count > 0);
        match (format, count) {
            (Format::Text, Some(count)) => output::line(&count.to_string())?,
            (Format::Text, None) => pairs
                .iter()
                .try_for_each(|pair| output::line(&show::pair_line(pair, request.keys_only)))?,
            (Format::Json, Some(count)) => {
                output::line(&json!({ "revision": revision, "count": count }).to_string())?;
            }
            (Format::Json, None) => {
                let pairs: Vec<_> = pairs
                    .iter()
                    .map(|pair| show::pair_json(pair, request.keys_only))
                    .collect();
                let answer = json!({ "revision": revision, "pairs": pairs, "more": more });
                output::line(&answer.to_string())?;
            }
        }
        Failure::unless(found)
    }
}

/// Removes all keys that begin with `prefix`, a thousand at a time.
pub(super) async fn delete_prefix(kv: &Kv, prefix: String, format: Format) -> Result<(), Failure> {
    let (mut deleted, mut revision) = (0, 0);
    loop {
        let request = RangeRequest {
            keys_only: true,
            limit: DELETED_AT_ONCE,
            ..RangeRequest::all(KeyRange::Prefix(prefix.clone().into()))
        };
        let next = kv.range(request).await?;
        revision = next.revision.max(revision);
        let (Some(first), Some(last)) = (next.pairs.first(), next.pairs.last()) else {
            break;
        };
        // The end is exclusive, and the smallest key after `last` is `last` with a zero byte.
        let beyond = [&last.key[..], &[0]].concat();
        let delete = Action::Delete(KeyRange::Interval {
            from: first.key.clone(),
            to: Some(raft_over_mqtt::Value(beyond.into())),
        });
        let transaction = Transaction::of([delete]);
        let done = kv.transact(transaction).await?;
        revision = done.revision;
        if let Some(ActionResult::Deleted(more)) = done.results.first() {
            deleted += more;
        }
    }
    output::answer(
        format,
        || format!("{deleted} deleted, revision {revision}"),
        || json!({ "deleted": deleted, "revision": revision }),
    )?;
    Failure::unless(deleted > 0)
}
