//! The losses that a cluster and its services survive at this moment, for `mqraft status`.

use std::collections::{BTreeMap, BTreeSet};

use raft_over_mqtt::{PairStatus, ServiceState, ServiceStatus, Tiebreaker};

/// The voters of which any one may fail now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Survival<'a> {
    /// The voters that are online and may fail.
    pub(crate) may_fail: Vec<&'a str>,
    /// The machines that are online and needed.
    needed: Vec<&'a str>,
    /// The services for which no failover can be promised.
    at_risk: Vec<&'a str>,
    /// How many voters may fail at once.
    pub(crate) at_once: usize,
    /// The tiebreaker that this rests on.
    pub(crate) by: Option<Tiebreaker>,
    /// The cluster is a pair with a tiebreaker, ready or not.
    pub(crate) has_tiebreaker: bool,
}

impl<'a> Survival<'a> {
    pub(crate) fn of(
        voters: &BTreeSet<&'a str>,
        offline: &[&str],
        pairs: &BTreeMap<String, PairStatus>,
    ) -> Survival<'a> {
        let online = voters.iter().filter(|voter| !offline.contains(*voter));
        let ready = pairs.values().filter(|pair| pair.is_ready);
        let replaced = ready.filter_map(|pair| Some((pair.peer.as_deref()?, pair.tiebreaker)));
        Survival {
            has_tiebreaker: pairs.values().any(|pair| pair.peer.is_some()),
            ..Survival::among(voters.len(), online.copied().collect(), &replaced.collect())
        }
    }

    /// `replaced`: the nodes whose peer is ready to go on without them.
    fn among(
        voters: usize,
        online: Vec<&'a str>,
        replaced: &BTreeMap<&str, Tiebreaker>,
    ) -> Survival<'a> {
        let spare = online.len().saturating_sub(voters / 2 + 1);
        let is_pair = voters == 2 && online.len() == 2;
        let may_fail = |voter: &&str| spare > 0 || (is_pair && replaced.contains_key(voter));
        let (may_fail, needed): (Vec<&str>, Vec<&str>) = online.into_iter().partition(may_fail);
        Survival {
            at_once: spare.max(usize::from(!may_fail.is_empty())),
            by: replaced.values().next().copied().filter(|_| is_pair),
            has_tiebreaker: false,
            may_fail,
            needed,
            at_risk: Vec::new(),
        }
    }

    /// Leaves only the losses that all services survive too. `None`: the services are unknown.
    pub(crate) fn with_services(mut self, services: Option<&'a [ServiceStatus]>) -> Survival<'a> {
        let mut all_work = services.is_some();
        for service in services
            .into_iter()
            .flatten()
            .filter(|it| it.state != ServiceState::Stopped)
        {
            all_work &= service.state.works();
            self.at_once = self.at_once.min(service.survives.max(1));
            if service.survives == 0 {
                self.at_risk.push(&service.name);
                self.needed.extend(service.machine.as_deref());
            }
        }
        if !all_work {
            self.needed.append(&mut self.may_fail);
        }
        self.needed.sort_unstable();
        self.needed.dedup();
        self.may_fail.retain(|voter| !self.needed.contains(voter));
        self.at_once = self.at_once.min(self.may_fail.len());
        self
    }

    pub(crate) fn line(&self) -> String {
        let services = match &self.at_risk[..] {
            [] => String::new(),
            [one] => format!(" (service {one:?} is not ready for a failover)"),
            [first, more @ ..] => format!(
                " (service {first:?} and {} more are not ready for a failover)",
                more.len()
            ),
        };
        crate::output::printable(&(self.losses() + &services))
    }

    fn losses(&self) -> String {
        let (may_fail, needed) = (self.may_fail.join(" or "), self.needed.join(" or "));
        let by = match self.by {
            Some(Tiebreaker::Broker) => ", with the broker as tiebreaker",
            Some(_) => ", by fencing",
            None => "",
        };
        match (self.at_once, self.needed.is_empty()) {
            (0, _) => format!("does not survive: the loss of {needed}"),
            (1, true) => format!("survives: the loss of {may_fail}{by}"),
            (1, false) => format!("survives: the loss of {may_fail}{by}, and not that of {needed}"),
            (several, _) => format!("survives: the loss of any {several} voters"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_names_the_losses() {
        let cases = [
            (1, "a", "", "does not survive: the loss of a"),
            (2, "a b", "", "does not survive: the loss of a or b"),
            (
                2,
                "a b",
                "a b",
                "survives: the loss of a or b, with the broker as tiebreaker",
            ),
            (
                2,
                "a b",
                "b",
                "survives: the loss of b, with the broker as tiebreaker, and not that of a",
            ),
            (3, "a b c", "", "survives: the loss of a or b or c"),
            (3, "a b", "a", "does not survive: the loss of a or b"),
            (5, "a b c d e", "", "survives: the loss of any 2 voters"),
        ];
        for (voters, online, replaced, expected) in cases {
            let replaced = replaced
                .split_whitespace()
                .map(|node| (node, Tiebreaker::Broker));
            let survival =
                Survival::among(voters, online.split(' ').collect(), &replaced.collect());
            assert_eq!(survival.line(), expected);
        }
    }
}
