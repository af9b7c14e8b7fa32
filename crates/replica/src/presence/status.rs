//! A node's status as it stands on the broker: signed JSON, and the claim that it makes.

use bytes::Bytes;
use protocol::channel::keys::{Incarnation, KeyRing, hex, hex_decode};
use protocol::channel::link::{Link, LinkSession};
use protocol::channel::refused::Refused;
use protocol::channel::speaker::Speaker;
use protocol::name::{Metric, Name};
use protocol::tags::Tags;
use raft::NodeKey;
use serde::{Deserialize, Serialize};

use crate::presence::agreed::AgreedNode;
use crate::presence::{ActiveNode, Interest, Offers};

/// The role of a node that shows its presence and holds no log.
pub(crate) const OBSERVER: &str = "observer";

/// The role in the farewell of a node that was stopped in good order; a will has none.
pub(super) const STOPPED: &str = "stopped";

/// In place of a session's epoch, which begin at 1.
const ADOPTED: u64 = 0;

/// A status is a few hundred bytes, and as much again as its tags have, were every character one to
/// escape.
const MAX_STATUS: usize = 12 << 10;

fn is_zero(link: &u8) -> bool {
    *link == 0
}

/// A node's status as it stands on the broker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Status {
    v: u32,
    state: State,
    node: String,
    key: String,
    incarnation: String,
    /// Which connection of the process with this broker,
    epoch: u64,
    /// and which of the brokers that it uses this is, by its own count.
    #[serde(default, skip_serializing_if = "is_zero")]
    link: u8,
    /// The connection as wills and leaders name it: derived from process, link and epoch.
    session: String,
    /// Which of the statuses of this process it is: later ones are greater. A will is 0.
    #[serde(default)]
    count: u64,
    #[serde(default)]
    role: String,
    #[serde(default)]
    term: u64,
    #[serde(default)]
    metric: f64,
    #[serde(default, skip_serializing_if = "Tags::is_empty")]
    tags: Tags,
    /// The signature of all fields above. Despite its name, it has nothing to do with the labels in `tags`.
    #[serde(rename = "tag")]
    signature: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    interest: String,
    /// The signature of `tag` and `interest`. Later fields are signed apart, since a release must know all that `tag` covers.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    interest_tag: String,
    /// See [`Offers`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    work: String,
    /// The signature of `tag` and `work`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    work_tag: String,
    /// Present if the node's data directory ends with it. It is a signature of `tag`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    ephemeral_tag: String,
    /// The program of a node that has named no cluster.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    program: String,
    /// The signature of `tag` and `program`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    program_tag: String,
    /// Present if the node counts towards the majority on several broker processes. It is a signature of `tag`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    brokers_tag: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum State {
    Online,
    Offline,
}

/// What a status says of its node beside being there.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Condition {
    pub(crate) role: &'static str,
    pub(crate) term: u64,
    pub(crate) metric: Metric,
    pub(crate) tags: Tags,
    pub(crate) interest: Interest,
    pub(crate) work: String,
    pub(crate) is_ephemeral: bool,
    pub(crate) program: String,
    pub(crate) has_several_brokers: bool,
}

impl Condition {
    /// A condition without a metric or tags.
    pub(crate) fn plain(role: &'static str, term: u64) -> Condition {
        Condition {
            role,
            term,
            metric: Metric::default(),
            tags: Tags::default(),
            interest: Interest::Unknown,
            work: String::new(),
            is_ephemeral: false,
            program: String::new(),
            has_several_brokers: false,
        }
    }
}

impl Status {
    /// The role in a status that says `online`, whichever key has signed it.
    pub(crate) fn role_if_online(payload: &[u8]) -> Option<String> {
        let status: Status = serde_json::from_slice(payload).ok()?;
        (status.state == State::Online).then_some(status.role)
    }

    /// The signed status of a node that is online. It is published at the start of a session and after each change.
    pub(crate) fn online(
        ring: &KeyRing,
        speaker: Speaker<'_>,
        count: u64,
        condition: &Condition,
    ) -> Bytes {
        Status::sign(ring, speaker, State::Online, count, condition)
    }

    /// The will of a node.
    pub(crate) fn will(ring: &KeyRing, speaker: Speaker<'_>, is_ephemeral: bool) -> Bytes {
        Status::offline(ring, speaker, "", is_ephemeral)
    }

    /// What a node publishes itself when it is stopped.
    pub(crate) fn farewell(ring: &KeyRing, speaker: Speaker<'_>, is_ephemeral: bool) -> Bytes {
        Status::offline(ring, speaker, STOPPED, is_ephemeral)
    }

    fn offline(
        ring: &KeyRing,
        speaker: Speaker<'_>,
        role: &'static str,
        is_ephemeral: bool,
    ) -> Bytes {
        let condition = Condition {
            is_ephemeral,
            ..Condition::plain(role, 0)
        };
        Status::sign(ring, speaker, State::Offline, 0, &condition)
    }

    fn sign(
        ring: &KeyRing,
        speaker: Speaker<'_>,
        state: State,
        count: u64,
        condition: &Condition,
    ) -> Bytes {
        let Speaker {
            root,
            name,
            key,
            incarnation,
            session,
        } = speaker;
        let mut status = Status {
            v: 1,
            state,
            node: name.to_string(),
            key: hex(&key.to_bytes()),
            incarnation: incarnation.to_string(),
            epoch: session.epoch,
            link: session.link.place() as u8,
            session: format!("{:016x}", session.id(incarnation).0),
            count,
            role: condition.role.to_owned(),
            term: condition.term,
            metric: condition.metric.sent(),
            tags: condition.tags.clone(),
            signature: String::new(),
            interest: condition.interest.as_str().to_owned(),
            interest_tag: String::new(),
            work: String::new(),
            work_tag: String::new(),
            ephemeral_tag: String::new(),
            program: condition.program.clone(),
            program_tag: String::new(),
            brokers_tag: String::new(),
        };
        status.signature = ring.tag(&status.tagged(root));
        if !status.interest.is_empty() {
            status.interest_tag = ring.tag(&status.tagged_field("interest", &status.interest));
        }
        if condition.is_ephemeral {
            status.ephemeral_tag = ring.tag(&status.tagged_field("ephemeral", "true"));
        }
        if !status.program.is_empty() {
            status.program_tag = ring.tag(&status.tagged_field("program", &status.program));
        }
        if condition.has_several_brokers {
            status.brokers_tag = ring.tag(&status.tagged_field("brokers", "several"));
        }
        let encode = |status: &Status| serde_json::to_vec(status).expect("a status is plain data");
        let without_work = encode(&status);
        if condition.work.is_empty() {
            return without_work.into();
        }
        status.work.clone_from(&condition.work);
        status.work_tag = ring.tag(&status.tagged_field("work", &status.work));
        // Other nodes would refuse the whole status if it were too large.
        let whole = Some(encode(&status)).filter(|it| it.len() <= MAX_STATUS);
        whole.unwrap_or(without_work).into()
    }

    /// The bytes that `tag` signs: the cluster and the fields, separated by newlines, which none of them contains.
    fn tagged(&self, root: &str) -> Vec<u8> {
        let Status {
            v,
            state,
            node,
            key,
            incarnation,
            epoch,
            link,
            session,
            count,
            role,
            term,
            metric,
            tags,
            ..
        } = self;
        let metric = metric.to_bits();
        let mut tagged = format!(
            "{root}\n{v}\n{state:?}\n{node}\n{key}\n{incarnation}\n{epoch}\n{link}\n{session}\n\
             {count}\n{role}\n{term}\n{metric}"
        )
        .into_bytes();
        // A build that knows no tags reads a status without any.
        if !tags.is_empty() {
            tagged.push(b'\n');
            serde_json::to_writer(&mut tagged, tags).expect("tags are plain data");
        }
        tagged
    }

    fn tagged_field(&self, name: &str, value: &str) -> Vec<u8> {
        format!("{name}\n{}\n{value}", self.signature).into_bytes()
    }

    /// Reads a status from the topic of `node` below `root`.
    pub(crate) fn parse(
        ring: &KeyRing,
        root: &str,
        node: &Name,
        payload: &[u8],
    ) -> Result<Claim, Refused> {
        if payload.len() > MAX_STATUS {
            return Err(Refused::Status);
        }
        let status: Status = serde_json::from_slice(payload).map_err(|_| Refused::Status)?;
        if status.v != 1 || status.node != node.as_str() {
            return Err(Refused::Status);
        }
        let is_valid = |name, value: &str, tag: &str| {
            value.is_empty() || ring.verify(&status.tagged_field(name, value), tag)
        };
        let is_ephemeral = !status.ephemeral_tag.is_empty();
        let has_several_brokers = !status.brokers_tag.is_empty();
        if !ring.verify(&status.tagged(root), &status.signature)
            || !is_valid("interest", &status.interest, &status.interest_tag)
            || !is_valid("work", &status.work, &status.work_tag)
            || is_ephemeral && !is_valid("ephemeral", "true", &status.ephemeral_tag)
            || !is_valid("program", &status.program, &status.program_tag)
            || has_several_brokers && !is_valid("brokers", "several", &status.brokers_tag)
        {
            return Err(Refused::Tag);
        }
        let sixteen = |digits: &str| -> Option<[u8; 16]> { hex_decode(digits)?.try_into().ok() };
        let key = sixteen(&status.key).ok_or(Refused::Status)?;
        let incarnation = Incarnation(sixteen(&status.incarnation).ok_or(Refused::Status)?);
        Ok(Claim {
            online: status.state == State::Online,
            incarnation,
            session: LinkSession {
                link: Link::in_status(status.link).ok_or(Refused::Status)?,
                epoch: status.epoch,
            },
            count: status.count,
            interest: Interest::parse(&status.interest),
            is_ephemeral,
            program: status.program,
            has_several_brokers,
            offers: Offers::parse(&status.work),
            node: ActiveNode {
                name: node.clone(),
                key: NodeKey::from_bytes(key),
                role: status.role,
                term: status.term,
                metric: Metric::received(status.metric).map_err(|_| Refused::Status)?,
                tags: status.tags,
            },
        })
    }
}

/// A status whose signature is valid.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    pub(super) online: bool,
    pub(super) incarnation: Incarnation,
    pub(super) session: LinkSession,
    pub(super) count: u64,
    pub(crate) interest: Interest,
    pub(super) offers: Offers,
    pub(crate) is_ephemeral: bool,
    pub(crate) program: String,
    pub(crate) has_several_brokers: bool,
    pub(crate) node: ActiveNode,
}

impl Claim {
    /// The claim that a record of the cluster amounts to: which session it was of is not known.
    pub(super) fn adopted(agreed: &AgreedNode) -> Claim {
        Claim {
            online: true,
            incarnation: agreed.incarnation,
            session: LinkSession::first(ADOPTED),
            count: 0,
            interest: Interest::Unknown,
            offers: Offers::default(),
            is_ephemeral: false,
            program: String::new(),
            has_several_brokers: false,
            node: agreed.as_active(),
        }
    }

    pub(crate) fn is_online(&self) -> bool {
        self.online
    }

    /// Whether the node has announced its own end.
    pub(crate) fn is_farewell(&self) -> bool {
        !self.online && self.node.role == STOPPED
    }

    /// The session that it speaks of.
    pub(crate) fn session(&self) -> LinkSession {
        self.session
    }

    pub(super) fn is_adopted(&self) -> bool {
        self.session.epoch == ADOPTED
    }

    /// Whose process it speaks of.
    pub(crate) fn process(&self) -> (NodeKey, Incarnation) {
        (self.node.key, self.incarnation)
    }

    pub(super) fn is_of_process(&self, other: &Claim) -> bool {
        self.process() == other.process()
    }

    /// Whether `other` is an older word of the same process, whichever broker brings it.
    pub(crate) fn is_newer_than(&self, other: &Claim) -> bool {
        self.is_of_process(other) && other.count < self.count
    }

    /// Whether this end is the end of `claim`, rather than of an older session or of one with another
    /// broker.
    pub(crate) fn ends(&self, claim: &Claim) -> bool {
        let (session, ended) = (claim.session, self.session);
        self.is_of_process(claim) && session.link == ended.link && session.epoch <= ended.epoch
    }
}
