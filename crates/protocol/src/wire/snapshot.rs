//! Copies of a node's state, fetched in chunks.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use raft::{Configuration, Index, LeaseSource, Term};

use crate::channel::keys::ClusterId;
use crate::wire::Formation;

/// Asks a node for a copy of its state, to be fetched in chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct SaveRequest {
    /// The revision that the state must have reached.
    #[n(0)]
    pub revision: u64,
}

/// A node's answer to `SaveRequest`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Save {
    /// The node keeps a copy, for as long as chunks of it are asked for.
    #[n(0)]
    Ready(#[n(0)] Box<Export>),
    /// The node's state is behind: it has reached this revision.
    #[n(1)]
    Behind(#[n(0)] u64),
    /// The node is making the copy, or keeps an older one for another client: ask again.
    #[n(2)]
    Busy,
    /// The node keeps no such copy any more.
    #[n(3)]
    Gone(#[n(0)] u64),
}

/// A copy of a node's state.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Export {
    /// The id of the copy.
    #[n(0)]
    pub id: u64,
    /// How many bytes it has.
    #[n(1)]
    pub size: u64,
    /// The cluster and the revision that were copied.
    #[n(2)]
    pub meta: SavedMeta,
    /// The recorded source of the cluster's lease.
    #[n(3)]
    pub lease_source: Option<LeaseSource>,
}

/// Asks for a part of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ChunkRequest {
    /// The id of the copy.
    #[n(0)]
    pub id: u64,
    /// From which byte on.
    #[n(1)]
    pub offset: u64,
}

/// A part of a copy.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Chunk {
    /// The id of the copy.
    #[n(0)]
    pub id: u64,
    /// From which byte on.
    #[n(1)]
    pub offset: u64,
    /// The bytes.
    #[cbor(n(2), with = "raft::codec")]
    pub data: Bytes,
}

/// The origin and revision of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct SavedMeta {
    /// The cluster's topic root, `<prefix>/<cluster>`.
    #[n(0)]
    pub root: String,
    /// How the cluster was formed.
    #[n(1)]
    pub formation: Formation,
    /// The node that the state was taken from.
    #[n(2)]
    pub node: String,
    /// The last entry whose effect the state contains.
    #[n(3)]
    pub index: Index,
    /// That node's latest term.
    #[n(4)]
    pub term: Term,
    /// The store's revision.
    #[n(5)]
    pub revision: u64,
    /// The cluster's members and settings, as that node knew them.
    #[n(6)]
    pub configuration: Configuration,
    /// Whether the snapshot includes every write that was acknowledged before it was requested.
    #[n(7)]
    pub complete: bool,
}

impl SavedMeta {
    /// Returns the cluster's id.
    pub fn cluster_id(&self) -> ClusterId {
        ClusterId::new(&self.root, Some(&self.formation.digest()))
    }

    /// The cluster's name, without the prefix.
    pub fn cluster(&self) -> &str {
        self.root
            .rsplit_once('/')
            .map_or(&self.root, |(_, cluster)| cluster)
    }
}
