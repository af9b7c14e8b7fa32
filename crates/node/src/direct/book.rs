//! The addresses of other nodes, and the file in the data directory that keeps them and the own port over a restart.
//!
//! The file is only a hint: without it a node learns the addresses again through the broker. Its name is hidden, so that
//! an earlier release does not take it for another program's.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use litemap::LiteMap;
use raft::NodeKey;
use replica::{Announced, Name};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::listening::{MAX_ADDRESSES, is_callable};
use crate::boxed::unblock;
use crate::files::archive::replace_file;
use crate::log::Log;

const FILE: &str = ".direct.json";

/// How many nodes are kept. A further one is ignored, and may still connect by itself.
const MAX_NODES: usize = 32;

/// A node's own port, and the addresses of the other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Book {
    pub(super) owner: NodeKey,
    /// The port that it listened on.
    pub(super) port: Option<u16>,
    pub(super) nodes: LiteMap<Name, Entry>,
}

/// Where a node listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) key: NodeKey,
    pub(super) addresses: Vec<SocketAddr>,
}

impl Book {
    /// Reads what can be read of the file. The nodes of another owner are left out: they may be of another cluster.
    pub(super) fn read(data_dir: &Path, owner: NodeKey) -> Book {
        let text = std::fs::read(data_dir.join(FILE)).unwrap_or_default();
        Book::parse(&serde_json::from_slice(&text).unwrap_or_default(), owner)
    }

    fn parse(file: &Value, owner: NodeKey) -> Book {
        let key = |value: &Value| u128::from_str_radix(value.as_str()?, 16).ok().map(NodeKey);
        let mut book = Book {
            owner,
            port: file["port"].as_u64().and_then(|port| port.try_into().ok()),
            nodes: LiteMap::new(),
        };
        let nodes = file["nodes"]
            .as_object()
            .filter(|_| key(&file["id"]) == Some(owner));
        for (name, entry) in nodes.into_iter().flatten() {
            let addresses = entry["addresses"].as_array().into_iter().flatten();
            if let (Ok(name), Some(key)) = (Name::new(name), key(&entry["id"])) {
                book.enter(name, key, addresses.filter_map(Value::as_str));
            }
        }
        book
    }

    fn to_json(&self) -> Value {
        let id = |key: NodeKey| format!("{:032x}", key.0);
        let node = |(name, entry): (&Name, &Entry)| {
            let addresses: Vec<String> = entry.addresses.iter().map(ToString::to_string).collect();
            (
                name.to_string(),
                json!({ "id": id(entry.key), "addresses": addresses }),
            )
        };
        let mut nodes = serde_json::Map::new();
        nodes.extend(self.nodes.iter().map(node));
        json!({ "id": id(self.owner), "port": self.port, "nodes": nodes })
    }

    /// Takes the newest word about a node.
    pub(super) fn hear(
        &mut self,
        Announced {
            node,
            key,
            addresses,
            ..
        }: Announced,
    ) {
        match addresses {
            Some(addresses) => self.enter(node, key, addresses.iter().map(String::as_str)),
            None => drop(self.nodes.remove(&node)),
        }
    }

    /// A node that has no address at the moment keeps those that it had.
    fn enter<'a>(&mut self, name: Name, key: NodeKey, addresses: impl Iterator<Item = &'a str>) {
        let addresses = addresses.filter_map(|text| text.parse().ok());
        let addresses = addresses.filter(|address| is_callable(*address));
        let addresses: Vec<SocketAddr> = addresses.take(MAX_ADDRESSES).collect();
        let has_room = self.nodes.len() < MAX_NODES || self.nodes.contains_key(&name);
        if has_room && !addresses.is_empty() && key != self.owner {
            self.nodes.insert(name, Entry { key, addresses });
        }
    }
}

/// Writes the book at each change, until its sender is gone.
pub(super) async fn keep(data_dir: PathBuf, mut book: watch::Receiver<Book>, log: Log) {
    let mut has_failed = false;
    while book.changed().await.is_ok() {
        let (path, text) = (
            data_dir.join(FILE),
            book.borrow_and_update().to_json().to_string(),
        );
        let written = unblock(move || replace_file(path, text.as_bytes())).await;
        if let Ok(Err(error)) = written
            && !std::mem::replace(&mut has_failed, true)
        {
            log.warn(&format!(
                "{error}; after a restart this node needs the broker to find the others"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNER: NodeKey = NodeKey(7);

    fn hear(book: &mut Book, node: &str, key: u128, addresses: Option<&[&str]>) {
        book.hear(Announced {
            node: Name::new(node).unwrap(),
            key: NodeKey(key),
            addresses: addresses.map(|all| all.iter().map(ToString::to_string).collect()),
            is_hearsay: false,
        });
    }

    fn addresses(book: &Book) -> Vec<String> {
        let all = book.nodes.values().flat_map(|entry| &entry.addresses);
        all.map(ToString::to_string).collect()
    }

    #[test]
    fn the_newest_word_of_a_node_counts_unless_it_has_no_address_yet() {
        let mut book = Book::parse(&Value::Null, OWNER);
        let unusable = [
            "0.0.0.0:1",
            "[fe80::1]:1",
            "224.0.0.1:1",
            "192.0.2.1:0",
            "gw-2:1",
            "",
        ];
        hear(
            &mut book,
            "b",
            1,
            Some(&[&unusable[..], &["192.0.2.1:7"]].concat()),
        );
        assert_eq!(addresses(&book), ["192.0.2.1:7"]);
        hear(&mut book, "b", 2, Some(&["[2001:db8::1]:7"]));
        hear(&mut book, "b", 2, Some(&[]));
        assert_eq!(addresses(&book), ["[2001:db8::1]:7"]);
        hear(&mut book, "b", 2, None);
        assert!(book.nodes.is_empty());
    }

    #[test]
    fn the_file_is_bounded_and_gives_another_node_only_the_port() {
        let mut book = Book::parse(&json!({ "port": 7374, "nodes": 3 }), OWNER);
        for key in 100..200 {
            hear(
                &mut book,
                &format!("n{key}"),
                key,
                Some(&["192.0.2.1:7"; 20]),
            );
        }
        assert_eq!(addresses(&book).len(), MAX_NODES * MAX_ADDRESSES);
        assert_eq!(Book::parse(&book.to_json(), OWNER), book);
        let other = Book::parse(&book.to_json(), NodeKey(8));
        assert_eq!((other.port, other.nodes.len()), (Some(7374), 0));
    }
}
