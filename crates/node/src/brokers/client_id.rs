//! MQTT client ids that are made of one that was given, for brokers that know their clients by them.
//!
//! Without one a process draws its ids anew for each session, so that no broker takes one session for
//! another. All ids made here begin with the given one, so that a rule for `ID*` covers them.

use replica::Link;

/// The common prefix of a process's client ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientId(pub String);

impl ClientId {
    /// The id of the session with this broker: as it was given with the first. Two brokers of the list
    /// may be one, so that the others need ids of their own.
    pub fn of(&self, link: Link) -> String {
        match link {
            Link::FIRST => self.0.clone(),
            link => format!("{}-b{}", self.0, link.place() + 1),
        }
    }

    /// The id of a leader's second session with this broker.
    pub fn of_second(&self, link: Link) -> String {
        format!("{}-out", self.of(link))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_session_has_its_own_id_and_all_begin_alike() {
        let id = ClientId("plant-a-gw-1".to_owned());
        let links = (0..Link::MAX).filter_map(Link::new);
        let ids: Vec<String> = links
            .flat_map(|link| [id.of(link), id.of_second(link)])
            .collect();
        let expected = ["plant-a-gw-1", "plant-a-gw-1-out", "plant-a-gw-1-b2"];
        assert_eq!(ids[..3], expected);
        let different: std::collections::BTreeSet<&String> = ids.iter().collect();
        assert_eq!(different.len(), 2 * Link::MAX);
        assert!(ids.iter().all(|other| other.starts_with(&id.0)));
    }
}
