//! The retained JSON message on the topic `leader`.
//!
//! It names the leader to other MQTT clients, tells empty nodes which members store keys, and records how far terms and
//! fencing tokens have come. Any MQTT client may write the topic. Only [`Signed`], the lease and the
//! committed entry need the cluster key.

use std::time::Duration;

use minicbor::{Decode, Encode};
use raft::{Index, LogPosition, Term};
use serde_json::Value;

use crate::channel::keys::{ClusterId, Incarnation, KeyRing, hex};
use crate::name::Name;
use crate::wire::to_vec;

/// The most members that a record lists as storing keys.
pub const MAX_HOLDERS: usize = 16;

/// A larger message is unreadable. A record with full lists has about 5 KiB.
const MAX_SIZE: usize = 16 << 10;

/// The fields of the message, unverified. One that is missing or malformed is empty.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LeaderRecord {
    /// The leader's name.
    pub leader: Option<Name>,
    /// The leader's term.
    pub term: Option<Term>,
    /// The leader's metric.
    pub metric: Option<f64>,
    /// When it became leader, in seconds since the Unix epoch.
    pub since: Option<u64>,
    /// The fencing token of its lease.
    pub token: Option<u64>,
    /// The highest revision that a claim was given.
    pub revision: Option<u64>,
    /// The cluster's id. Missing before version 0.4, as is `keys_on`.
    pub cluster_id: Option<String>,
    /// The members that store user keys.
    pub keys_on: Vec<Name>,
    /// If the cluster stores user keys other than files: a recent committed entry.
    pub committed: Option<Commit>,
    /// The signature of that and `cluster_id`.
    pub committed_tag: Option<String>,
    /// The index of the entry since which the leader of a pair has voted alone.
    pub alone: Option<u64>,
    /// Tags of the services' copies that have not changed since then.
    pub unchanged: Vec<String>,
    /// With `elect`: the longest lease that a node may still hold.
    pub longest_lease_ms: Option<u64>,
    /// The signature of that, `term` and `token`. Older releases would not accept a `tag` that covers more fields.
    pub lease_tag: Option<String>,
    /// The signature of `term` and `revision`. [`LeaderRecord::encode`] computes its own.
    pub tag: Option<String>,
}

/// How far the log of a cluster with user keys has come.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Commit {
    /// A committed entry.
    #[n(0)]
    pub entry: LogPosition,
    /// If two nodes vote: their processes, as [`Commit::process`] names them.
    #[n(1)]
    pub pair: Vec<String>,
}

impl Commit {
    /// Returns the short name of a process.
    pub fn process(incarnation: Incarnation) -> String {
        hex(&incarnation.0[..8])
    }

    fn parse(json: &Value) -> Option<Commit> {
        let (index, term) = (json["index"].as_u64()?, json["term"].as_u64()?);
        let pair = json["pair"].as_array()?.iter();
        Some(Commit {
            entry: LogPosition::new(Index(index), Term(term)),
            pair: pair
                .filter_map(|it| Some(it.as_str()?.to_owned()))
                .collect(),
        })
    }
}

/// The fields that a holder of the cluster key has signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signed {
    /// The leader's term.
    pub term: Term,
    /// The highest revision that a claim was given.
    pub revision: u64,
}

impl Signed {
    fn bytes(self, topic: &str) -> Vec<u8> {
        format!("leader\n{topic}\n{}\n{}", self.term.0, self.revision).into_bytes()
    }
}

impl LeaderRecord {
    /// Returns `None` if the topic was cleared. An unreadable message is a record without fields, since it still shows
    /// that there was a cluster.
    pub fn parse(payload: &[u8]) -> Option<LeaderRecord> {
        let json: Value = match payload.len() {
            0 => return None,
            1..=MAX_SIZE => serde_json::from_slice(payload).unwrap_or_default(),
            _ => Value::Null,
        };
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let name = |value: &Value| Name::new(value.as_str()?).ok();
        let list = |field: &str| json[field].as_array().into_iter().flatten();
        Some(LeaderRecord {
            leader: name(&json["leader"]),
            term: json["term"].as_u64().map(Term),
            metric: json["metric"].as_f64(),
            since: json["since"].as_u64(),
            token: json["token"].as_u64(),
            revision: json["revision"].as_u64(),
            cluster_id: text(&json["cluster_id"]),
            keys_on: list("keys_on").take(MAX_HOLDERS).filter_map(name).collect(),
            committed: Commit::parse(&json["committed"]),
            committed_tag: text(&json["committed"]["tag"]),
            alone: json["alone"].as_u64(),
            unchanged: list("unchanged").filter_map(text).collect(),
            longest_lease_ms: json["longest_lease_ms"].as_u64(),
            lease_tag: text(&json["lease_tag"]),
            tag: text(&json["tag"]),
        })
    }

    /// Signs and encodes the record.
    pub fn encode(&self, ring: &KeyRing, topic: &str) -> Vec<u8> {
        let mut json = serde_json::json!({
            "v": 1,
            "leader": self.leader.as_ref().map(Name::as_str),
            "term": self.term.map(|term| term.0),
            "metric": self.metric,
            "since": self.since,
            "token": self.token,
            "revision": self.revision,
            "tag": self.to_sign().map(|it| ring.tag(&it.bytes(topic))),
            "cluster_id": self.cluster_id,
        });
        if self.has_keys() {
            json["keys_on"] = self.keys_on.iter().map(Name::as_str).collect();
        }
        if let Some(commit) = &self.committed {
            json["committed"] = serde_json::json!({
                "term": commit.entry.term.0,
                "index": commit.entry.index.0,
                "pair": commit.pair,
                "tag": ring.tag(&self.committed_bytes(commit, topic)),
            });
        }
        if let Some(index) = self.alone {
            json["alone"] = index.into();
        }
        if !self.unchanged.is_empty() {
            json["unchanged"] = self.unchanged.clone().into();
        }
        if let Some(millis) = self.longest_lease_ms {
            json["longest_lease_ms"] = millis.into();
            json["lease_tag"] = ring.tag(&self.lease_bytes(topic)).into();
        }
        json.to_string().into_bytes()
    }

    /// Returns the signed fields, if one of these cluster keys has signed them.
    pub fn verify(&self, ring: &KeyRing, topic: &str) -> Option<Signed> {
        let tag = self.tag.as_ref()?;
        self.to_sign()
            .filter(|it| ring.verify(&it.bytes(topic), tag))
    }

    /// Returns the longest lease, if one of these cluster keys has signed it together with the term and the token.
    pub fn verified_lease(&self, ring: &KeyRing, topic: &str) -> Option<Duration> {
        let millis = self.longest_lease_ms?;
        ring.verify(&self.lease_bytes(topic), self.lease_tag.as_ref()?)
            .then(|| Duration::from_millis(millis))
    }

    /// Whether one of these cluster keys has signed the committed entry together with the cluster's id.
    pub fn has_signed_commit(&self, ring: &KeyRing, topic: &str) -> bool {
        let both = self.committed.as_ref().zip(self.committed_tag.as_ref());
        both.is_some_and(|(commit, tag)| ring.verify(&self.committed_bytes(commit, topic), tag))
    }

    fn committed_bytes(&self, commit: &Commit, topic: &str) -> Vec<u8> {
        let cluster = self.cluster_id.as_deref().unwrap_or_default();
        let mut bytes = format!("committed\n{topic}\n").into_bytes();
        bytes.extend(to_vec(&(cluster, commit)));
        bytes
    }

    fn lease_bytes(&self, topic: &str) -> Vec<u8> {
        let number = |it: Option<u64>| it.map(|it| it.to_string()).unwrap_or_default();
        let [lease, term, token] =
            [self.longest_lease_ms, self.term.map(|it| it.0), self.token].map(number);
        format!("lease\n{topic}\n{lease}\n{term}\n{token}").into_bytes()
    }

    /// Whether the record is about this cluster, if it says.
    pub fn is_of(&self, cluster: ClusterId) -> Option<bool> {
        Some(*self.cluster_id.as_ref()? == cluster.to_string())
    }

    /// Whether the cluster stores user keys.
    pub fn has_keys(&self) -> bool {
        !self.keys_on.is_empty()
    }

    fn to_sign(&self) -> Option<Signed> {
        let (term, revision) = self.term.zip(self.revision)?;
        Some(Signed { term, revision })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_message_is_no_record() {
        assert_eq!(LeaderRecord::parse(b""), None);
        let huge = format!(r#"{{"leader":"a"{}}}"#, " ".repeat(MAX_SIZE));
        for unreadable in ["{", "[]", r#"{"leader":1,"term":"x"}"#, &huge] {
            assert_eq!(
                LeaderRecord::parse(unreadable.as_bytes()),
                Some(LeaderRecord::default())
            );
        }
    }

    #[test]
    fn a_lease_counts_only_with_the_term_and_the_token_that_were_signed() {
        let ring = KeyRing::of(crate::channel::keys::ClusterKey::from_bytes([7; 32]));
        let waiting = LeaderRecord {
            term: Some(Term(2)),
            longest_lease_ms: Some(18_000),
            ..LeaderRecord::default()
        };
        let read = LeaderRecord::parse(&waiting.encode(&ring, "t")).unwrap();
        assert_eq!(
            read.verified_lease(&ring, "t"),
            Some(Duration::from_secs(18))
        );
        let changes: [fn(&mut LeaderRecord); 3] = [
            |it| it.longest_lease_ms = Some(600_000),
            |it| it.term = Some(Term(3)),
            |it| it.token = Some(1),
        ];
        for change in changes {
            let mut forged = read.clone();
            change(&mut forged);
            assert_eq!(forged.verified_lease(&ring, "t"), None);
        }
    }

    #[test]
    fn a_commit_counts_only_as_it_was_signed() {
        let ring = KeyRing::of(crate::channel::keys::ClusterKey::from_bytes([7; 32]));
        let record = LeaderRecord {
            cluster_id: Some("ours".to_owned()),
            committed: Some(Commit {
                entry: LogPosition::new(Index(9), Term(2)),
                pair: vec!["a".to_owned(), "b".to_owned()],
            }),
            ..LeaderRecord::default()
        };
        let read = LeaderRecord::parse(&record.encode(&ring, "t")).unwrap();
        assert!(read.has_signed_commit(&ring, "t") && read.committed == record.committed);
        let changes: [fn(&mut LeaderRecord); 3] = [
            |it| it.cluster_id = Some("theirs".to_owned()),
            |it| it.committed.as_mut().unwrap().entry.index = Index(10),
            |it| it.committed.as_mut().unwrap().pair.clear(),
        ];
        for change in changes {
            let mut forged = read.clone();
            change(&mut forged);
            assert!(!forged.has_signed_commit(&ring, "t"));
        }
    }

    #[test]
    fn a_malformed_field_leaves_the_others_readable() {
        let record = LeaderRecord::parse(br#"{"term":-1,"keys_on":["a",2]}"#).unwrap();
        assert_eq!((record.term, record.keys_on.len()), (None, 1));
    }
}
