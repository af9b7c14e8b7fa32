//! Collects the dashboard's data and streams it to browsers.
//!
//! One task (`gather.rs`) collects the data for all open pages, so more pages put no more load on
//! the cluster. A page receives the full view once, and then only changes. With 2,000 nodes, that
//! reduces an update from a third of a megabyte to one line.
//!
//! Data is collected only while a page is open. The exception is the list of services, which is
//! always read from the node's local state so that the dashboard can name them during an outage.

mod gather;
mod nodes;
mod problems;
mod queues;
mod services;
mod timeline;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc, watch};

use crate::reply::KEEP_ALIVE;
use crate::reply::{Reply, events};
use crate::settings::ServerSettings;
use crate::source::Source;
use gather::Gatherer;

/// The whole view at one moment, each part as JSON.
#[derive(Debug, Default)]
pub(crate) struct View {
    /// By name: `cluster`, `problems`, `timeline`, `queues`, `services`, `known`.
    parts: BTreeMap<&'static str, Arc<str>>,
    nodes: BTreeMap<String, Arc<str>>,
}

impl View {
    /// As a JSON object: what differs from `before`. Nodes that are gone are null. `None`: nothing does.
    fn since(&self, before: &View) -> Option<String> {
        let quoted = |name: &str| Value::from(name).to_string();
        let new = |old: Option<&Arc<str>>, now: &Arc<str>| old != Some(now);
        let parts = self.parts.iter();
        let mut fields: Vec<String> = parts
            .filter(|(name, part)| new(before.parts.get(*name), part))
            .map(|(name, part)| format!("{}:{part}", quoted(name)))
            .collect();
        let gone = before.nodes.keys();
        let gone = gone.filter(|name| !self.nodes.contains_key(*name));
        let gone = gone.map(|name| format!("{}:null", quoted(name)));
        let changed = self.nodes.iter();
        let changed = changed.filter(|(name, node)| new(before.nodes.get(*name), node));
        let changed = changed.map(|(name, node)| format!("{}:{node}", quoted(name)));
        let nodes: Vec<String> = changed.chain(gone).collect();
        if !nodes.is_empty() {
            fields.push(format!("\"nodes\":{{{}}}", nodes.join(",")));
        }
        (!fields.is_empty()).then(|| format!("{{{}}}", fields.join(",")))
    }
}

/// The newest view, for all open pages.
pub(crate) struct Views {
    newest: Arc<watch::Sender<Arc<View>>>,
    /// Told when a page is opened.
    looked: Arc<Notify>,
}

impl Views {
    pub(crate) fn new(source: Source, settings: &ServerSettings) -> Views {
        let newest = Arc::new(watch::Sender::new(Arc::default()));
        let gatherer = Gatherer::new(source, settings);
        let looked = Arc::new(Notify::new());
        tokio::spawn(gatherer.run(Arc::clone(&newest), Arc::clone(&looked)));
        Views { newest, looked }
    }

    /// The view and its changes, by server-sent events, until the reader is gone.
    pub(crate) fn stream(&self, is_operator: bool, place: OwnedSemaphorePermit) -> Reply {
        let mut newest = self.newest.subscribe();
        newest.mark_changed();
        self.looked.notify_one();
        // A slow reader is sent fewer changes, not late ones.
        let (sender, pieces) = mpsc::channel(1);
        tokio::spawn(async move {
            let _place = place;
            let mut shown = Arc::<View>::default();
            let mut text = format!("data: {{\"operator\":{is_operator}}}\n\n");
            loop {
                if sender.send(Bytes::from(text)).await.is_err() {
                    return;
                }
                text = tokio::select! {
                    changed = newest.changed() => {
                        if changed.is_err() {
                            return;
                        }
                        let now = Arc::clone(&newest.borrow_and_update());
                        let changes = now.since(&shown);
                        shown = now;
                        match changes {
                            Some(changes) => format!("data: {changes}\n\n"),
                            None => ": \n\n".to_owned(),
                        }
                    }
                    () = sender.closed() => return,
                    () = tokio::time::sleep(KEEP_ALIVE) => ": \n\n".to_owned(),
                };
            }
        });
        events(pieces)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(parts: &[(&'static str, &str)], nodes: &[(&str, &str)]) -> View {
        View {
            parts: parts
                .iter()
                .map(|(name, part)| (*name, (*part).into()))
                .collect(),
            nodes: nodes
                .iter()
                .map(|(name, node)| ((*name).to_owned(), (*node).into()))
                .collect(),
        }
    }

    #[test]
    fn only_what_changed_is_sent() {
        let before = view(
            &[("cluster", "1"), ("queues", "2")],
            &[("a", "{}"), ("b\"", "{}")],
        );
        assert_eq!(before.since(&before), None);
        let after = view(
            &[("cluster", "1"), ("queues", "3")],
            &[("a", "[]"), ("c", "{}")],
        );
        let expected = r#"{"queues":3,"nodes":{"a":[],"c":{},"b\"":null}}"#;
        assert_eq!(after.since(&before).as_deref(), Some(expected));
    }
}
