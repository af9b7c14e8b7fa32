//! Stops a program that has joined another program's election by accident.
//!
//! Programs that name no cluster share one, so only one of them would ever work. Their nodes therefore announce which
//! program they are. A node that wants the lead stops if a leader that wants it too announces another one.

use protocol::channel::keys::Incarnation;
use protocol::name::Name;
use raft::{NodeKey, Raft};

use crate::context::Context;
use crate::interface::StopReason;
use crate::presence::{Claim, Interest};

/// This node's program, and a leader that runs another.
pub(crate) struct OtherProgram {
    /// `None` if the cluster has been named.
    own: Option<String>,
    leader: Option<(Name, (NodeKey, Incarnation), String)>,
}

impl OtherProgram {
    pub(crate) fn new(own: Option<String>) -> OtherProgram {
        OtherProgram { own, leader: None }
    }

    pub(crate) fn own(&self) -> &str {
        self.own.as_deref().unwrap_or_default()
    }

    /// Takes the status of another node.
    pub(crate) fn on_status(&mut self, claim: &Claim) {
        let name = &claim.node.name;
        self.leader.take_if(|(known, ..)| known == name);
        if self.own.as_ref().is_some_and(|own| *own != claim.program)
            && !claim.program.is_empty()
            && claim.is_online()
            && claim.node.role == "leader"
            && claim.interest != Interest::Idle
        {
            self.leader = Some((name.clone(), claim.process(), claim.program.clone()));
        }
    }

    /// Returns the reason to stop, if this node would stand by for another program.
    pub(crate) fn reason_to_stop(&self, cx: &Context, interest: Interest) -> Option<StopReason> {
        let (name, (key, incarnation), theirs) = self.leader.as_ref()?;
        let own_leader = cx.raft.as_ref().and_then(Raft::leader);
        // A retained status may be of a process that is gone.
        let lives = cx.endpoint.peers.is_admitted(*key, *incarnation);
        let wants_lead = matches!(interest, Interest::Working | Interest::Watching);
        (lives && wants_lead && own_leader.is_none_or(|it| it == *key)).then(|| {
            StopReason::OtherProgram {
                leader: name.clone(),
                theirs: theirs.clone(),
                ours: self.own().to_owned(),
            }
        })
    }
}
