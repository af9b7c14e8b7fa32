//! The warning for a cluster that cannot survive the loss of any member.

use raft::Time;
use tracing::Level;

use super::{ClusterLog, Fields};

impl ClusterLog {
    /// Says after a change of members that no loss is survived, and what helps.
    pub(super) fn tolerance(&mut self, voters: &[String], learners: usize, now: Time) {
        if let Some(message) =
            advice(voters, learners).filter(|_| !self.has_tiebreaker && !self.refounds)
        {
            let flags = &self.connection;
            let message = match self.gives_votes {
                true => format!(
                    "{message}: after `mqraft setup`, with `mqraft join --witness`, and otherwise with the cluster key and: mqraft witness --auto {flags}"
                ),
                false => format!(
                    "{message}, and give it a vote: mqraft witness --id w {flags}, then mqraft member add --witness w {flags}"
                ),
            };
            self.say("tolerance", now, Level::WARN, &message, Fields::default());
        }
    }
}

/// One node alone knows that; two are easily taken for more than one.
fn advice(voters: &[String], learners: usize) -> Option<String> {
    let fails = match (voters, learners) {
        ([one], 1) => one.clone(),
        ([one, other], 0) => format!("{one} or {other}"),
        _ => return None,
    };
    Some(format!(
        "if {fails} fails, writes stop; give both machines `--tiebreaker broker`, or start a third node, or a witness on a third machine"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_nodes_are_told_that_none_can_be_spared() {
        let advice = |voters: &[&str], learners| {
            let voters: Vec<String> = voters.iter().map(|name| (*name).to_owned()).collect();
            advice(&voters, learners).map(|text| text.split(';').next().map(str::to_owned))
        };
        let said = |text: &str| Some(Some(text.to_owned()));
        assert_eq!(advice(&["a"], 0), None);
        assert_eq!(advice(&["a"], 1), said("if a fails, writes stop"));
        assert_eq!(advice(&["a", "b"], 0), said("if a or b fails, writes stop"));
        assert_eq!(advice(&["a"], 2), None, "two votes are on their way");
        assert_eq!(advice(&["a", "b", "c"], 1), None);
    }
}
