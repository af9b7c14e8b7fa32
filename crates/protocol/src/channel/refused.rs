//! Reasons for ignoring a message from the broker.

use crate::channel::frame::FrameError;

/// Why a received message was not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Refused {
    /// Not one of our topics.
    #[error("a topic that is none of ours")]
    Topic,
    /// No frame for us.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// A frame that was seen before, or of a process that another has replaced.
    #[error("replayed")]
    Replayed,
    /// A sealed body that is not understood, or does not belong in a frame of its version: written
    /// by a newer build.
    #[error("not understood: written by a newer version?")]
    Body,
    /// A body that has no place where it was sent.
    #[error("out of place")]
    Misplaced,
    /// A status that is no status.
    #[error("malformed status")]
    Status,
    /// A status without a valid tag: forged, or of a node with another key.
    #[error(
        "status of a node with another cluster key, or forged: do all nodes have the same key file? If that node is gone for good, remove the status with `mqraft forget NODE`"
    )]
    Tag,
}
