//! Cuts a standby's answer into pieces that fit the broker's packets, and joins them at the leader.

use std::collections::BTreeMap;

use minicbor::bytes::ByteSlice;

/// The most bytes in a piece, which every broker's default limit allows.
const MAX_BYTES: usize = 120 << 10;

/// The size of an empty piece with its topic.
const OVERHEAD: usize = 400;

/// How many standbys may answer.
const MAX_SENDERS: usize = 8;

/// The request's fence, the sender's random number, the index of the piece, whether it is the last, and its bytes.
type Piece<'a> = (u64, u64, usize, bool, &'a ByteSlice);

/// Returns the payloads that carry `answer`. `max_packet` is the broker's limit.
pub fn cut_into_pieces(
    answer: &[u8],
    (fence, sender): (u64, u64),
    max_packet: usize,
) -> impl Iterator<Item = Vec<u8>> {
    let chunks = answer.chunks(max_packet.saturating_sub(OVERHEAD).clamp(1, MAX_BYTES));
    let count = chunks.len();
    chunks.enumerate().map(move |(index, chunk)| {
        let piece: Piece<'_> = (fence, sender, index, index + 1 == count, chunk.into());
        minicbor::to_vec(piece).expect("a vector takes all bytes")
    })
}

/// The answers to one request, as far as they have arrived.
#[derive(Debug)]
pub struct Answers {
    fence: u64,
    /// The most bytes in an answer.
    limit: usize,
    /// The index of each sender's next piece, and its bytes so far.
    unfinished: BTreeMap<u64, (usize, Vec<u8>)>,
    finished: Vec<(u64, Vec<u8>)>,
    senders: usize,
    pieces: usize,
}

impl Answers {
    /// Expects answers of up to `limit` bytes to the request with this fence.
    pub fn new(fence: u64, limit: usize) -> Answers {
        Answers {
            fence,
            limit,
            unfinished: BTreeMap::new(),
            finished: Vec::new(),
            senders: 0,
            pieces: 0,
        }
    }

    /// Returns the fence of the request.
    pub fn fence(&self) -> u64 {
        self.fence
    }

    /// Returns how many pieces it has taken.
    pub fn pieces(&self) -> usize {
        self.pieces
    }

    /// Whether an answer has begun and not ended.
    pub fn is_receiving(&self) -> bool {
        !self.unfinished.is_empty()
    }

    /// Takes a payload if it is the next piece of an answer. An answer that lacks a piece is given up.
    pub fn push(&mut self, payload: &[u8]) {
        let piece = minicbor::decode::<Piece<'_>>(payload).ok();
        let Some((_, sender, index, is_last, chunk)) = piece.filter(|it| it.0 == self.fence) else {
            return;
        };
        let mut bytes = match self.unfinished.remove(&sender) {
            Some((next, bytes)) if next == index => bytes,
            None if index == 0 && self.senders < MAX_SENDERS => {
                self.senders += 1;
                Vec::new()
            }
            _ => return,
        };
        if chunk.is_empty() || bytes.len() + chunk.len() > self.limit {
            return;
        }
        bytes.extend_from_slice(chunk);
        self.pieces += 1;
        match is_last {
            true => self.finished.push((sender, bytes)),
            false => drop(self.unfinished.insert(sender, (index + 1, bytes))),
        }
    }

    /// Returns a whole answer, with the number of its sender.
    pub fn pop(&mut self) -> Option<(u64, Vec<u8>)> {
        self.finished.pop()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_answer_arrives_whole_or_not_at_all(
            answer in prop::collection::vec(any::<u8>(), 1..60),
            room in 1..20_usize,
            lost in 0..40_usize,
            noise in prop::collection::vec(any::<u8>(), 0..30),
        ) {
            let pieces = Vec::from_iter(cut_into_pieces(&answer, (1, 2), OVERHEAD + room));
            let mut answers = Answers::new(1, 50);
            for (_, piece) in pieces.iter().enumerate().filter(|(index, _)| *index != lost) {
                answers.push(piece);
                answers.push(&noise);
                cut_into_pieces(b"late", (0, 2), 500).for_each(|it| answers.push(&it));
            }
            let arrives = lost >= pieces.len() && answer.len() <= 50;
            prop_assert_eq!(answers.pop(), arrives.then_some((2, answer)));
        }
    }
}
