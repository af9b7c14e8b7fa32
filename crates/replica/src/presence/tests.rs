//! Claims of births and ends, by one and several brokers.

use protocol::channel::keys::KeyRing;
use protocol::channel::link::LinkSession;
use protocol::channel::speaker::Speaker;
use protocol::name::Metric;
use protocol::tags::Tags;

use super::*;

fn name(text: &str) -> Name {
    Name::new(text).expect("a name")
}

/// A JSON reader that rounds the last digit of a metric changes what the tag covers: all nodes refuse such a
/// status, its own node too.
#[test]
fn a_status_with_any_metric_is_read_as_it_was_signed() {
    let (name, ring) = (name("b"), KeyRing::insecure());
    let speaker = Speaker {
        root: "raft/plant",
        name: &name,
        key: NodeKey(2),
        incarnation: Incarnation([2; 16]),
        session: LinkSession::first(1),
    };
    let drawn = (1..testsize::sized(200, 10_000u64))
        .map(|n| f64::from_bits(n.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    for metric in drawn.chain([1.0 / 3.0, 1e23, f64::MIN_POSITIVE, f64::MAX, -0.0]) {
        let Ok(metric) = Metric::new(metric) else {
            continue;
        };
        let condition = Condition {
            role: "follower",
            term: 1,
            metric,
            tags: Tags::default(),
            interest: Interest::Working,
            work: "alarms alarms/ok".to_owned(),
            is_ephemeral: true,
            program: "meter".to_owned(),
            has_several_brokers: true,
        };
        let birth = Status::online(&ring, speaker, 1, &condition);
        let claim = Status::parse(&ring, speaker.root, &name, &birth);
        let claim = claim.unwrap_or_else(|refused| panic!("{}: {refused}", metric.value()));
        assert_eq!(claim.node.metric, metric);
    }
}

/// Three questions to a node or their answers may be lost. It is asked again and again, since no node repeats
/// its kept birth.
#[test]
fn who_was_given_up_is_asked_again() {
    let (me, incarnation) = (name("a"), Incarnation([1; 16]));
    let me = Speaker {
        root: "raft/plant",
        name: &me,
        key: NodeKey(1),
        incarnation,
        session: LinkSession::first(1),
    };
    let other = Speaker {
        name: &name("b"),
        key: NodeKey(2),
        incarnation: Incarnation([2; 16]),
        ..me
    };
    let ring = KeyRing::insecure();
    let condition = Condition::plain("follower", 1);
    let birth = Status::online(&ring, other, 1, &condition);
    let claim = Status::parse(&ring, me.root, other.name, &birth).expect("its own birth");
    let mut presence = Presence::default();
    let read = |retained, proved| Read {
        over: Link::FIRST,
        retained,
        proved,
        watched: true,
    };
    presence.on_claim(claim, read(true, false), Time(0));
    let mut asked = 0;
    for second in 0..60 {
        asked += presence.due(0, Time(second * 1_000_000)).names.len();
        assert_eq!(presence.active().count(), 0, "nothing is proved");
    }
    assert!((6..12).contains(&asked), "asked {asked} times in a minute");
    presence.on_heard(other.name, other.key, other.incarnation);
    assert_eq!(presence.active().count(), 1);
    let later = presence.due(0, Time(3_600_000_000));
    assert_eq!(later, Asks::default(), "a node that answers is left alone");
}

/// A node dies with the broker, which keeps its birth. Once the others have agreed that it is gone, the old
/// birth does not bring it back for a new leader that has never asked it.
#[test]
fn who_is_agreed_to_be_gone_is_not_there_again_for_the_next_leader() {
    let other = name("b");
    let (key, incarnation) = (NodeKey(2), Incarnation([2; 16]));
    let speaker = Speaker {
        root: "raft/plant",
        name: &other,
        key,
        incarnation,
        session: LinkSession::first(1),
    };
    let ring = KeyRing::insecure();
    let condition = Condition::plain("learner", 1);
    let birth = Status::online(&ring, speaker, 1, &condition);
    let birth = Status::parse(&ring, speaker.root, &other, &birth).expect("its own birth");
    let mut presence = Presence::default();
    let read = Read {
        over: Link::FIRST,
        retained: false,
        proved: false,
        watched: false,
    };
    presence.on_claim(birth, read, Time(0));
    assert_eq!(presence.active().count(), 1);
    presence.agreed_gone(&AgreedNode {
        name: other.clone(),
        key,
        incarnation,
        role: crate::presence::agreed::AgreedRole::Learner,
        metric: Metric::default(),
        tags: Tags::default(),
    });
    presence.watch(|_| true, Time(1));
    assert_eq!(
        presence.active().count(),
        0,
        "nothing but its old birth says so"
    );
    let asked = presence.due(7, Time(1));
    assert_eq!(asked.names, [(other.clone(), 0)], "it may live after all");
    presence.on_heard(&other, key, incarnation);
    assert_eq!(presence.active().count(), 1, "and then it is there");
}

/// If the only voter dies with the broker, no node can agree on its end. A node that had no answer from it, and
/// then asks the process of an old birth, still knows that the first is gone.
#[test]
fn who_was_asked_in_vain_is_denied_whoever_claims_its_place() {
    let other = name("b");
    let ring = KeyRing::insecure();
    let condition = Condition::plain("leader", 1);
    let birth = |n: u8| {
        let speaker = Speaker {
            root: "raft/plant",
            name: &other,
            key: NodeKey(2),
            incarnation: Incarnation([n; 16]),
            session: LinkSession::first(1),
        };
        let birth = Status::online(&ring, speaker, 1, &condition);
        Status::parse(&ring, speaker.root, &other, &birth).expect("its own birth")
    };
    let mut presence = Presence::default();
    let read = |proved| Read {
        over: Link::FIRST,
        retained: false,
        proved,
        watched: true,
    };
    presence.on_claim(birth(2), read(true), Time(0));
    presence.on_claim(birth(1), read(false), Time(0));
    let mut at = Time(0);
    while presence.active().count() > 0 {
        presence.due(0, at);
        at = at + CHECK_INTERVAL;
    }
    let agreed = AgreedNode {
        name: other.clone(),
        key: NodeKey(2),
        incarnation: Incarnation([2; 16]),
        role: crate::presence::agreed::AgreedRole::Voter,
        metric: Metric::default(),
        tags: Tags::default(),
    };
    assert!(presence.reports_gone(&agreed));
}

/// A process dies unnoticed. While it is asked whether it lives, its successor's birth comes, and is not
/// forgotten with it: no node repeats a birth.
#[test]
fn a_successor_is_not_forgotten_with_its_predecessor() {
    let (me, other) = (name("a"), name("b"));
    let me = Speaker {
        root: "raft/plant",
        name: &me,
        key: NodeKey(1),
        incarnation: Incarnation([1; 16]),
        session: LinkSession::first(1),
    };
    let [old, new] = [2, 3].map(|n| Speaker {
        name: &other,
        key: NodeKey(2),
        incarnation: Incarnation([n; 16]),
        ..me
    });
    let ring = KeyRing::insecure();
    let condition = Condition::plain("follower", 1);
    let birth = |of: Speaker<'_>| {
        let birth = Status::online(&ring, of, 1, &condition);
        Status::parse(&ring, me.root, &other, &birth).expect("its own birth")
    };
    let mut presence = Presence::default();
    let read = |proved| Read {
        over: Link::FIRST,
        retained: false,
        proved,
        watched: true,
    };
    presence.on_claim(birth(old), read(true), Time(0));
    assert_eq!(presence.active().count(), 1);
    presence.on_claim(birth(new), read(false), Time(0));
    let mut at = Time(0);
    while presence.active().count() > 0 {
        presence.due(0, at);
        at = at + CHECK_INTERVAL;
    }
    presence.on_admitted(&other, new.key, new.incarnation);
    assert_eq!(presence.active().count(), 1);
}

/// Two brokers' view of one other node, `b`, as node `a` has it.
struct Seen {
    presence: Presence,
    ring: KeyRing,
    now: Time,
}

const A: Link = Link::FIRST;

impl Seen {
    fn new() -> Seen {
        Seen {
            presence: Presence::default(),
            ring: KeyRing::insecure(),
            now: Time(0),
        }
    }

    fn other(link: Link, epoch: u64) -> LinkSession {
        LinkSession { link, epoch }
    }

    fn claim(&self, process: u8, session: LinkSession, news: Option<(u64, &'static str)>) -> Claim {
        let name = name("b");
        let speaker = Speaker {
            root: "raft/plant",
            name: &name,
            key: NodeKey(2),
            incarnation: Incarnation([process; 16]),
            session,
        };
        let status = match news {
            None => Status::will(&self.ring, speaker, false),
            Some((count, role)) => {
                let condition = Condition::plain(role, 1);
                Status::online(&self.ring, speaker, count, &condition)
            }
        };
        Status::parse(&self.ring, "raft/plant", &name, &status).expect("its own")
    }

    fn hear(&mut self, over: Link, claim: Claim) {
        let read = Read {
            over,
            retained: false,
            proved: true,
            watched: true,
        };
        self.presence.on_claim(claim, read, self.now);
    }

    fn is_there(&self) -> bool {
        self.presence.get("b").is_some()
    }

    /// How often it is asked in so many seconds, while it does not answer.
    fn asked(&mut self, seconds: u64) -> usize {
        let mut asked = 0;
        for _ in 0..10 * seconds {
            self.now = self.now + Duration::from_millis(100);
            asked += self.presence.due(0, self.now).names.len();
        }
        asked
    }
}

fn b() -> Link {
    Link::new(1).expect("a second broker")
}

/// A follower that has a session with each of two brokers.
fn seen_by_two_brokers() -> (Seen, [LinkSession; 2]) {
    let mut seen = Seen::new();
    let sessions = [Seen::other(A, 1), Seen::other(b(), 1)];
    seen.hear(A, seen.claim(1, sessions[0], Some((1, "follower"))));
    seen.hear(b(), seen.claim(1, sessions[1], Some((1, "follower"))));
    (seen, sessions)
}

#[test]
fn a_node_is_gone_when_its_last_session_ends() {
    let (mut seen, sessions) = seen_by_two_brokers();
    seen.hear(A, seen.claim(1, sessions[0], None));
    assert!(seen.is_there(), "by its other broker");
    seen.hear(b(), seen.claim(1, sessions[1], None));
    assert!(!seen.is_there(), "at once");
}

/// A broker that died with it does not say that it ended; the other one does.
#[test]
fn a_node_whose_other_end_nobody_tells_is_asked() {
    let (mut seen, sessions) = seen_by_two_brokers();
    seen.hear(A, seen.claim(1, sessions[0], None));
    assert!(seen.asked(10) >= CHECKS as usize);
    assert!(!seen.is_there(), "it did not answer");
}

#[test]
fn a_broker_that_we_lost_is_not_waited_for() {
    let (mut seen, sessions) = seen_by_two_brokers();
    seen.presence.on_link_lost(A, |_| true, seen.now);
    assert_eq!(seen.asked(10), 0, "the other broker tells its end");
    seen.hear(b(), seen.claim(1, sessions[1], None));
    assert!(!seen.is_there());

    // A node that is there by the lost broker alone is asked.
    let mut seen = Seen::new();
    seen.hear(A, seen.claim(1, sessions[0], Some((1, "follower"))));
    seen.presence.on_link_lost(A, |_| true, seen.now);
    assert!(seen.asked(10) >= CHECKS as usize);
    assert!(!seen.is_there());
}

/// The slower broker's news are old; its session counts all the same.
#[test]
fn old_news_by_a_slow_broker_are_no_news() {
    let mut seen = Seen::new();
    let sessions = [Seen::other(A, 7), Seen::other(b(), 1)];
    seen.hear(A, seen.claim(1, sessions[0], Some((3, "leader"))));
    seen.hear(b(), seen.claim(1, sessions[1], Some((2, "candidate"))));
    let role = |seen: &Seen| seen.presence.get("b").map(|node| node.role.clone());
    assert_eq!(role(&seen).as_deref(), Some("leader"));
    seen.hear(b(), seen.claim(1, sessions[1], Some((4, "follower"))));
    assert_eq!(
        role(&seen).as_deref(),
        Some("follower"),
        "whatever the epochs"
    );
    seen.hear(A, seen.claim(1, sessions[0], None));
    assert!(seen.is_there(), "by the slow one");
}

/// A broker was down while a node died, and comes back with the birth that it kept. A bridge brings
/// that as if it were said now: the node was there again for all, though its process was known to
/// have ended in its last session.
#[test]
fn a_late_birth_of_any_session_does_not_raise_the_dead() {
    let (mut seen, sessions) = seen_by_two_brokers();
    seen.presence.on_link_lost(A, |_| true, seen.now);
    seen.hear(b(), seen.claim(1, sessions[1], None));
    assert!(!seen.is_there());
    seen.hear(b(), seen.claim(1, sessions[0], Some((1, "follower"))));
    assert!(!seen.is_there(), "it is dead");
    assert!(seen.asked(10) >= CHECKS as usize, "it might not be");
    assert!(!seen.is_there());

    // One that no session of this process was heard of yet is late as well.
    let c = Link::new(2).expect("a third broker");
    let mut seen = Seen::new();
    seen.hear(A, seen.claim(1, sessions[0], Some((1, "follower"))));
    seen.hear(A, seen.claim(1, sessions[0], None));
    seen.hear(b(), seen.claim(1, Seen::other(c, 1), Some((1, "follower"))));
    assert!(!seen.is_there());

    // A later session is as good as ever.
    seen.hear(A, seen.claim(1, Seen::other(A, 2), Some((2, "follower"))));
    assert!(seen.is_there());
}

/// The will of a session that was replaced, as a slow broker or a bridge may bring it.
#[test]
fn the_end_of_a_replaced_session_ends_nothing() {
    let mut seen = Seen::new();
    seen.hear(A, seen.claim(1, Seen::other(A, 1), Some((1, "follower"))));
    seen.hear(A, seen.claim(1, Seen::other(A, 2), Some((1, "follower"))));
    seen.hear(b(), seen.claim(1, Seen::other(A, 1), None));
    assert!(seen.is_there());
    assert_eq!(seen.asked(5), 0);
    // Of a link that was never heard of: perhaps all that is left, so it is asked no more than that.
    seen.hear(b(), seen.claim(1, Seen::other(b(), 1), None));
    assert!(seen.is_there());
}

/// Both sessions of a successor are known before it takes its predecessor's place.
#[test]
fn a_rival_brings_its_sessions_along() {
    let mut seen = Seen::new();
    let read = |over| Read {
        over,
        retained: false,
        proved: false,
        watched: true,
    };
    seen.hear(A, seen.claim(1, Seen::other(A, 1), Some((1, "follower"))));
    let births = [
        seen.claim(2, Seen::other(A, 1), Some((1, "follower"))),
        seen.claim(2, Seen::other(b(), 1), Some((1, "follower"))),
    ];
    let [first, second] = births;
    seen.presence.on_claim(first, read(A), seen.now);
    seen.presence.on_claim(second, read(b()), seen.now);
    seen.presence
        .on_admitted(&name("b"), NodeKey(2), Incarnation([2; 16]));
    seen.hear(A, seen.claim(2, Seen::other(A, 1), None));
    assert!(seen.is_there(), "by its other broker");
    seen.hear(b(), seen.claim(2, Seen::other(b(), 1), None));
    assert!(!seen.is_there());
}

/// The birth of a process that ended long ago was played back while its successor led. Where the leader then died, it
/// counted as there for three more seconds, and the next in line waited for it.
#[test]
fn a_node_is_not_kept_by_a_birth_that_was_never_proved() {
    let unproved = Read {
        over: A,
        retained: false,
        proved: false,
        watched: true,
    };
    let born_before_the_end = |seconds: u64| {
        let mut seen = Seen::new();
        let session = Seen::other(A, 1);
        seen.hear(A, seen.claim(2, session, Some((1, "leader"))));
        let birth = seen.claim(1, session, Some((1, "follower")));
        seen.presence.on_claim(birth, unproved, seen.now);
        let heard = (&name("b"), NodeKey(2), Incarnation([2; 16]));
        seen.presence.on_heard(heard.0, heard.1, heard.2);
        seen.now = seen.now + Duration::from_secs(seconds);
        seen.hear(A, seen.claim(2, session, None));
        seen
    };
    assert!(born_before_the_end(1).is_there(), "it may be joining");
    let mut seen = born_before_the_end(60);
    assert!(!seen.is_there(), "it was played back");
    let departed = |event: &PresenceEvent| matches!(event, PresenceEvent::Departed(_));
    assert!(seen.presence.take_events().iter().any(departed));
    assert!(seen.asked(10) >= CHECKS as usize, "it might live");
    seen.presence
        .on_admitted(&name("b"), NodeKey(2), Incarnation([1; 16]));
    assert!(seen.is_there());
}
