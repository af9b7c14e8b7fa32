//! Messages that are logged only once.

use std::collections::BTreeSet;

/// How many are remembered. Those beyond are not logged.
const MAX_LOGGED: usize = 256;

/// The prefix of clients' random names.
const CLIENT: &str = "client-";

/// The messages of one level that were logged.
#[derive(Default)]
pub(crate) struct LoggedOnce(BTreeSet<String>);

impl LoggedOnce {
    /// Whether this is to be logged: it was not, nor was the same of another client.
    pub(crate) fn is_new(&mut self, what: &str) -> bool {
        self.0.len() < MAX_LOGGED && self.0.insert(of_any_client(what))
    }
}

/// The message without the names that clients draw: each short-lived one has its own.
fn of_any_client(what: &str) -> String {
    let mut parts = what.split(CLIENT);
    let mut said = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        said.push_str(CLIENT);
        said.push_str(part.trim_start_matches(|c: char| c.is_ascii_hexdigit()));
    }
    said
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_clients_leave_room_for_other_messages() {
        let mut logged = LoggedOnce::default();
        let new = (0..1_000).filter(|client| {
            logged.is_new(&format!(
                "ignored a message on raft/a/rpc/gw-1/client-{client:016x}: replayed"
            ))
        });
        assert_eq!(new.count(), 1);
        assert!(logged.is_new("ignored a message on raft/a/rpc/gw-1/gw-2: replayed"));
        assert!(!logged.is_new("ignored a message on raft/a/rpc/gw-1/gw-2: replayed"));
    }

    #[test]
    fn there_is_a_bound() {
        let mut logged = LoggedOnce::default();
        let new = (0..2 * MAX_LOGGED).filter(|n| logged.is_new(&format!("message {n}")));
        assert_eq!(new.count(), MAX_LOGGED);
    }
}
