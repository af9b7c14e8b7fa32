//! Each guard of `spec/Pair.tla`, in the steps that would break it.

use std::time::Duration;

use protocol::channel::keys::{ClusterKey, KEY_BYTES, KeyRing, Nonces};
use protocol::wire::{Epoch, Pairing, Settled};
use raft::{Index, Time};

use super::Tiebreaker;
use super::flag::Flag;
use super::tiebreak::{Action, Owner, Situation, Tiebreak};

const SETTLED: Settled = Settled {
    configured: Index(5),
    committed: Index(9),
};

const OTHER: Epoch = Epoch {
    invited: 1,
    accepted: 2,
};

struct Node {
    tiebreak: Tiebreak,
    nonces: Nonces,
    at: Situation,
}

impl Node {
    fn new(kind: Tiebreaker) -> Node {
        Node {
            tiebreak: Tiebreak::new(kind),
            nonces: Nonces::new(&[7; 32]),
            at: Situation {
                now: Time(1),
                settled: Some(SETTLED),
                missing_at: None,
                patience: Duration::ZERO,
                notice: Duration::ZERO,
                retry: Duration::from_millis(250),
                invites_first: false,
            },
        }
    }

    /// A node in an epoch, whose peer's flag is clear.
    fn armed(kind: Tiebreaker) -> (Node, Epoch) {
        let mut node = Node::new(kind);
        let invited = node.invitation();
        node.hear(invited, Some(2), SETTLED);
        let epoch = Epoch { invited, ..OTHER };
        if kind == Tiebreaker::Broker {
            node.read(Owner::Peer, Some(Flag::clear(epoch)));
        }
        assert!(node.tiebreak.is_armed());
        (node, epoch)
    }

    /// A node that has raised its flag.
    fn raised() -> (Node, Epoch) {
        let (mut node, epoch) = Node::armed(Tiebreaker::Broker);
        node.raise(epoch);
        (node, epoch)
    }

    /// A node whose fence command runs.
    fn fencing() -> Node {
        let (mut node, _) = Node::armed(Tiebreaker::Fence);
        assert_eq!(node.miss_peer(), [Action::Probe]);
        assert_eq!(node.probed(), []);
        assert_eq!(node.wait(0), [Action::Probe]);
        let is_repeated = false;
        assert_eq!(node.probed(), [Action::Fence { is_repeated }]);
        node
    }

    /// A node that looks at the broker 200 ms before its peer's second of silence is over.
    fn looking() -> (Node, Epoch) {
        let (mut node, epoch) = Node::armed(Tiebreaker::Broker);
        node.at.patience = Duration::from_secs(1);
        node.at.notice = Duration::from_millis(200);
        node.at.missing_at = Some(node.at.now + node.at.patience);
        assert_eq!(node.wait(0), []);
        assert_eq!(node.wait(799), []);
        assert_eq!(node.wait(1), [Action::Read(Owner::Peer)]);
        (node, epoch)
    }

    fn probed(&mut self) -> Vec<Action> {
        self.tiebreak.on_probe(self.at.now, self.at);
        self.tiebreak.take_actions()
    }

    /// For how many milliseconds it leaves its flag clear, beside a broker that answers at once.
    fn millis_until_raised(&mut self, epoch: Epoch) -> u64 {
        let raises = |_: &u64| {
            let mut actions = self.wait(1);
            if actions == [Action::Read(Owner::Peer)] {
                actions = self.read(Owner::Peer, Some(Flag::clear(epoch)));
            }
            actions.contains(&Action::Write(Flag::raised(epoch)))
        };
        (1..10_000).find(raises).expect("it raises its flag")
    }

    fn raise(&mut self, epoch: Epoch) {
        assert_eq!(self.miss_peer(), [Action::Read(Owner::Peer)]);
        assert_eq!(self.read(Owner::Peer, Some(Flag::clear(epoch))), []);
        assert_eq!(self.wait(0), [Action::Read(Owner::Peer)]);
        let actions = self.read(Owner::Peer, Some(Flag::clear(epoch)));
        let raises = [Action::Write(Flag::raised(epoch)), Action::Read(Owner::Own)];
        assert_eq!(actions, raises);
    }

    fn invitation(&mut self) -> u64 {
        match self.wait(0)[..] {
            [Action::Send(Pairing { invited, .. })] => invited,
            ref other => panic!("{other:?}"),
        }
    }

    fn wait(&mut self, millis: u64) -> Vec<Action> {
        self.at.now = self.at.now + Duration::from_millis(millis);
        self.tiebreak.on_time(self.at, &mut self.nonces);
        self.tiebreak.take_actions()
    }

    fn miss_peer(&mut self) -> Vec<Action> {
        self.at.missing_at = Some(self.at.now);
        self.wait(0)
    }

    fn hear(&mut self, invited: u64, accepted: Option<u64>, settled: Settled) -> Vec<Action> {
        let pairing = Pairing {
            invited,
            accepted,
            settled,
        };
        self.tiebreak.on_pairing(pairing, self.at, &mut self.nonces);
        self.tiebreak.take_actions()
    }

    /// The epoch that it accepts an invitation to.
    fn accept(&mut self, invited: u64) -> Epoch {
        match self.hear(invited, None, SETTLED)[..] {
            [
                ..,
                Action::Send(Pairing {
                    accepted: Some(accepted),
                    ..
                }),
            ] => Epoch { invited, accepted },
            ref other => panic!("{other:?}"),
        }
    }

    fn read(&mut self, owner: Owner, flag: Option<Flag>) -> Vec<Action> {
        self.tiebreak.on_flag(owner, flag, true, self.at);
        self.tiebreak.take_actions()
    }

    fn overhear(&mut self, owner: Owner, flag: Flag) -> Vec<Action> {
        self.tiebreak.on_flag(owner, Some(flag), false, self.at);
        self.tiebreak.take_actions()
    }

    /// Whether it goes on alone when it reads its own flag raised and then this one of its peer.
    fn is_allowed(&mut self, epoch: Epoch, peer: Option<Flag>) -> bool {
        self.read(Owner::Own, Some(Flag::raised(epoch)));
        self.read(Owner::Peer, peer).contains(&Action::GoAlone)
    }

    fn fenced(&mut self, is_off: bool) -> Vec<Action> {
        self.tiebreak.on_fenced(is_off, self.at);
        self.tiebreak.take_actions()
    }
}

#[test]
fn only_a_flag_that_is_clear_in_this_epoch_gives_permission() {
    type Peer = fn(Epoch) -> Option<Flag>;
    let cases: [(Peer, bool); 4] = [
        (|epoch| Some(Flag::clear(epoch)), true),
        (|epoch| Some(Flag::raised(epoch)), false),
        (|_| Some(Flag::clear(OTHER)), false),
        (|_| None, false),
    ];
    for (peer, expected) in cases {
        let (mut node, epoch) = Node::raised();
        assert_eq!(
            node.is_allowed(epoch, peer(epoch)),
            expected,
            "{:?}",
            peer(epoch)
        );
    }
}

#[test]
fn the_peers_flag_counts_only_after_the_own_one_was_read_back() {
    let (mut node, epoch) = Node::raised();
    let clear = Some(Flag::clear(epoch));
    assert_eq!(
        node.read(Owner::Peer, clear),
        [],
        "asked for before the flag was raised"
    );
    for stale in [Flag::clear(epoch), Flag::raised(OTHER)] {
        node.read(Owner::Own, Some(stale));
        assert_eq!(
            node.read(Owner::Peer, clear),
            [],
            "the broker has {stale:?}"
        );
    }
    let again = node.overhear(Owner::Own, Flag::raised(epoch));
    assert_eq!(again, [Action::Read(Owner::Own)], "passed on is not stored");
    assert_eq!(node.read(Owner::Peer, clear), []);
    assert!(node.is_allowed(epoch, clear));
}

#[test]
fn a_flag_that_was_published_earlier_is_no_answer() {
    let (mut node, epoch) = Node::raised();
    node.read(Owner::Own, Some(Flag::raised(epoch)));
    let actions = node.overhear(Owner::Peer, Flag::clear(epoch));
    assert_eq!(actions, [Action::Read(Owner::Peer)]);
}

#[test]
fn an_epoch_ends_with_the_session() {
    let (mut node, epoch) = Node::raised();
    node.tiebreak.on_session();
    assert!(!node.is_allowed(epoch, Some(Flag::clear(epoch))));
    assert!(!node.tiebreak.is_armed());
}

#[test]
fn a_node_that_hears_no_broker_leaves_its_flag_clear() {
    let (mut node, _) = Node::armed(Tiebreaker::Broker);
    node.miss_peer();
    for _ in 0..5 {
        assert_eq!(node.wait(250), [Action::Read(Owner::Peer)]);
    }
    node.at.missing_at = None;
    assert_eq!(node.wait(1), []);
    assert!(node.tiebreak.is_armed());
}

#[test]
fn the_test_of_the_own_link_costs_a_sound_node_no_time() {
    let (mut node, epoch) = Node::looking();
    node.read(Owner::Peer, Some(Flag::clear(epoch)));
    assert_eq!(node.millis_until_raised(epoch), 200);
}

#[test]
fn a_peer_that_answers_just_after_the_broker_keeps_its_vote() {
    let (mut node, epoch) = Node::looking();
    node.wait(240);
    assert_eq!(node.read(Owner::Peer, Some(Flag::clear(epoch))), []);
    assert_eq!(node.wait(200), [Action::Read(Owner::Peer)]);
    // It confirms a heartbeat that had waited in this node's link, so by the clock it is still missing.
    node.at.missing_at = Some(node.at.now);
    assert_eq!(node.read(Owner::Peer, Some(Flag::clear(epoch))), []);
}

#[test]
fn a_look_is_not_begun_anew_while_its_answer_is_on_its_way() {
    let (mut node, _) = Node::looking();
    node.wait(240);
    node.at.missing_at = Some(node.at.now);
    assert_eq!(node.wait(1), []);
}

#[test]
fn the_peer_has_its_whole_time_again_after_this_node_has_stalled() {
    let (mut node, epoch) = Node::looking();
    (0..3).for_each(|_| drop(node.wait(250)));
    node.read(Owner::Peer, Some(Flag::clear(epoch)));
    assert_eq!(node.millis_until_raised(epoch), 1_000, "its link");

    let (mut node, epoch) = Node::looking();
    node.read(Owner::Peer, Some(Flag::clear(epoch)));
    node.wait(5_000);
    assert_eq!(node.millis_until_raised(epoch), 1_000, "its process");
}

#[test]
fn the_peer_has_its_whole_time_after_an_outage() {
    let mut node = Node::new(Tiebreaker::Broker);
    node.at.now = Time(60_000_000);
    (node.at.missing_at, node.at.patience) = (Some(Time(0)), Duration::from_secs(1));
    let invited = node.invitation();
    node.hear(invited, Some(2), SETTLED);
    assert_eq!(node.millis_until_raised(Epoch { invited, ..OTHER }), 1_001);
}

#[test]
fn a_new_session_invites_the_peer_at_once() {
    let (mut node, _) = Node::armed(Tiebreaker::Broker);
    node.tiebreak.on_session();
    node.invitation();
}

#[test]
fn a_fence_command_is_cancelled_once_and_has_not_failed_then() {
    let mut node = Node::fencing();
    let cancel = |node: &mut Node| {
        node.tiebreak.cancel_needless_fence(node.at);
        node.tiebreak.take_actions()
    };
    assert_eq!(cancel(&mut node), []);
    node.at.missing_at = Some(node.at.now + Duration::from_secs(2));
    assert_eq!(cancel(&mut node), [Action::CancelFence]);
    assert_eq!(cancel(&mut node), []);
    assert_eq!(node.hear(77, None, SETTLED), [], "it may have acted");
    assert_eq!(node.fenced(false), []);
    assert!(node.tiebreak.is_armed() && !node.tiebreak.fails());
}

#[test]
fn a_raised_flag_is_not_cleared_in_the_same_epoch() {
    let (mut node, epoch) = Node::raised();
    node.at.missing_at = None;
    let mut actions = node.wait(250);
    actions.extend(node.hear(epoch.invited, Some(epoch.accepted), SETTLED));
    actions.extend(node.wait(250));
    assert!(
        !actions.contains(&Action::Write(Flag::clear(epoch))),
        "{actions:?}"
    );
    assert!(!node.is_allowed(epoch, Some(Flag::clear(epoch))));
}

#[test]
fn an_epoch_that_was_accepted_before_an_attempt_is_not_entered() {
    let (mut node, epoch) = Node::armed(Tiebreaker::Broker);
    let pending = node.accept(77);
    node.raise(epoch);
    assert_eq!(node.overhear(Owner::Peer, Flag::clear(pending)), []);
}

#[test]
fn the_peer_may_fail_at_any_moment_of_a_new_epoch() {
    let (mut node, old) = Node::armed(Tiebreaker::Broker);
    node.accept(77);
    node.raise(old);
    assert!(
        node.is_allowed(old, Some(Flag::clear(old))),
        "before it wrote its flag"
    );

    let (mut node, _) = Node::armed(Tiebreaker::Broker);
    let new = node.accept(77);
    node.miss_peer();
    let actions = node.read(Owner::Peer, Some(Flag::clear(new)));
    assert_eq!(actions[0], Action::Write(Flag::clear(new)));
    node.raise(new);
    assert!(node.is_allowed(new, Some(Flag::clear(new))), "after it");
}

#[test]
fn nodes_with_different_configurations_begin_no_epoch() {
    let behind = Settled {
        configured: Index(1),
        committed: Index(4),
    };
    let ahead = Settled {
        configured: Index(10),
        committed: Index(12),
    };
    for kind in [Tiebreaker::Broker, Tiebreaker::Fence] {
        for theirs in [behind, ahead] {
            let mut node = Node::new(kind);
            assert_eq!(node.hear(77, None, theirs), [], "{theirs:?}");
            let invited = node.invitation();
            assert_eq!(node.hear(invited, Some(2), theirs), [], "{theirs:?}");
            assert!(!node.tiebreak.is_armed());
        }
    }
}

#[test]
fn only_the_acceptance_of_the_own_invitation_begins_an_epoch() {
    let mut node = Node::new(Tiebreaker::Fence);
    node.accept(77);
    let invited = node.invitation();
    node.hear(invited ^ 1, Some(0), SETTLED);
    assert!(!node.tiebreak.is_armed());
    assert!(!node.miss_peer().contains(&Action::Probe));
}

#[test]
fn of_two_invitations_that_cross_one_is_accepted() {
    for invites_first in [true, false] {
        let mut node = Node::new(Tiebreaker::Broker);
        node.at.invites_first = invites_first;
        node.invitation();
        let accepts =
            |action: &Action| matches!(action, Action::Send(sent) if sent.accepted.is_some());
        let actions = node.hear(77, None, SETTLED);
        assert_eq!(actions.iter().any(accepts), !invites_first);
    }
}

#[test]
fn no_invitation_is_accepted_during_an_attempt() {
    assert_eq!(Node::raised().0.hear(77, None, SETTLED), []);
    assert_eq!(Node::fencing().hear(77, None, SETTLED), []);
}

#[test]
fn only_a_fence_command_that_confirms_gives_permission() {
    assert_eq!(Node::fencing().fenced(true), [Action::GoAlone]);
    let mut node = Node::fencing();
    assert_eq!(node.fenced(false), []);
    assert_eq!(node.fenced(true), [], "no command runs");
    assert_eq!(node.wait(499), []);
    assert_eq!(node.wait(1), [Action::Probe], "it tries again");
    node.probed();
    node.wait(0);
    assert_eq!(node.probed(), [Action::Fence { is_repeated: true }]);
}

#[test]
fn a_flag_that_vanishes_unnoticed_is_found_missing() {
    let (mut node, _) = Node::armed(Tiebreaker::Broker);
    assert_eq!(node.wait(60_000), [Action::Read(Owner::Peer)]);
    assert!(node.tiebreak.is_armed());
    let actions = node.wait(2_000);
    assert!(matches!(actions[..], [_, Action::Send(_)]), "{actions:?}");
    assert!(!node.tiebreak.is_armed());
}

#[test]
fn a_flag_is_read_only_as_it_was_signed() {
    let ring = |byte| KeyRing::of(ClusterKey::from_bytes([byte; KEY_BYTES]));
    let (topic, flag) = ("raft/plant/pair/a", Flag::raised(OTHER));
    let signed = flag.sign(&ring(1), topic);
    assert_eq!(Flag::parse(&ring(1), topic, &signed), Some(flag));
    assert_eq!(Flag::parse(&ring(2), topic, &signed), None);
    assert_eq!(Flag::parse(&ring(1), "raft/plant/pair/b", &signed), None);
    let cleared = String::from_utf8_lossy(&signed).replace("true", "false");
    assert_eq!(Flag::parse(&ring(1), topic, cleared.as_bytes()), None);
    for place in 0..signed.len() {
        assert_eq!(Flag::parse(&ring(1), topic, &signed[..place]), None);
        let mut damaged = signed.to_vec();
        damaged[place] ^= 1;
        assert_eq!(Flag::parse(&ring(1), topic, &damaged), None, "{place}");
    }
}
