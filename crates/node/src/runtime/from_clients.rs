//! Clients' messages that a node has not handled yet: messages of nodes come first.
//!
//! One frame may hold hundreds of questions. If a step took all that has come, a leader would hear the other
//! nodes' acknowledgements too late, and lose the lead for it.

use std::collections::VecDeque;

use replica::Input;

/// How many bytes one step takes, where more waits.
const PART: usize = 64 << 10;

/// How many bytes may wait. What comes beyond is dropped, and asked again by its client.
const MOST: usize = 8 << 20;

/// The overhead that each message adds to its bytes.
const OVERHEAD: usize = 256;

#[derive(Default)]
pub(crate) struct FromClients {
    waiting: VecDeque<(usize, Input)>,
    bytes: usize,
}

impl FromClients {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Takes a message with so many bytes; false if there is no room for it.
    pub(crate) fn push(&mut self, bytes: usize, input: Input) -> bool {
        let size = bytes + OVERHEAD;
        let has_room = self.bytes + size <= MOST;
        if has_room {
            self.bytes += size;
            self.waiting.push_back((size, input));
        }
        has_room
    }

    /// Moves those that came first to what the next step takes.
    pub(crate) fn move_part(&mut self, inputs: &mut Vec<Input>) {
        let mut moved = 0;
        while moved < PART
            && let Some((size, input)) = self.waiting.pop_front()
        {
            moved += size;
            inputs.push(input);
        }
        self.bytes -= moved;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_takes_a_part_and_the_rest_is_bounded() {
        let mut from_clients = FromClients::default();
        let mut came = 0;
        while from_clients.push(PART / 4, Input::Tick) {
            came += 1;
        }
        assert!((1_000..MOST).contains(&(came * PART / 4)), "{came}");
        let mut inputs = Vec::new();
        from_clients.move_part(&mut inputs);
        assert_eq!(inputs.len(), 4);
        while !from_clients.is_empty() {
            from_clients.move_part(&mut inputs);
        }
        assert_eq!((inputs.len(), from_clients.bytes), (came, 0));
    }
}
