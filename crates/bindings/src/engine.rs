//! Requests of another language, each carried out by a task of its own, and the things that they go to.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use mqtt::Qos;
use raft_over_mqtt::{Client, Error, KeyRange, Kv, LeaseId, Session as Lease, Watch, Written};
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use crate::claim::Claim;
use crate::data::{Data, Millis, Sum};
use crate::failure::Failure;
use crate::lock;
use crate::node::{Heart, Look, Node, Shut};
use crate::options::Options;
use crate::request::{Answer, Change, Entry, Event, MemberInfo, Request, Told};
use crate::runtime;
use crate::session::Session;

/// How long a lock outlives a program that vanishes, unless said otherwise.
const LOCK_TTL: Duration = Duration::from_secs(5);

/// How many commit times a node takes from its start to knowing a leader, at most.
const FIRST_START_COMMITS: u32 = 15;

/// Where answers go. Called on a thread of the runtime.
type Answers = Box<dyn Fn(Told) + Send + Sync>;

/// Carries out requests for one program, or for one thread or event loop of it.
pub struct Engine {
    inner: Arc<Inner>,
    runtime: Handle,
}

struct Inner {
    answers: Answers,
    /// The names of options and functions in the caller's language, by ours.
    words: &'static [(&'static str, &'static str)],
    /// The requests whose answers are awaited, and how to give each up; what ends something is carried out anyway.
    asked: Mutex<HashMap<u64, Option<AbortHandle>>>,
    things: Mutex<HashMap<u64, Thing>>,
    last: AtomicU64,
    heart: Arc<Heart>,
    shut: Shut,
}

/// What further requests go to.
#[derive(Clone)]
enum Thing {
    Node(Arc<Node>),
    Client(Client),
    /// And the node or client that it is of.
    Watch(Arc<tokio::sync::Mutex<Watch>>, u64),
    /// Taken out when it is released.
    Claim(Arc<Mutex<Option<Claim>>>),
    Session(Arc<Session>),
}

/// What came of a request: an answer, and perhaps a thing that goes with it.
enum Done {
    Answer(Answer),
    /// The answer gets the thing's number.
    Thing(Thing, Answer),
}

impl From<Answer> for Done {
    fn from(answer: Answer) -> Done {
        Done::Answer(answer)
    }
}

impl Engine {
    /// An engine that tells `answers` what came of each request, with failures in the caller's `words`.
    ///
    /// # Errors
    /// When the system gives no threads.
    pub fn new(
        words: &'static [(&'static str, &'static str)],
        answers: impl Fn(Told) + Send + Sync + 'static,
    ) -> std::io::Result<Engine> {
        Ok(Engine {
            inner: Arc::new(Inner {
                answers: Box::new(answers),
                words,
                asked: Mutex::default(),
                things: Mutex::default(),
                last: AtomicU64::new(0),
                heart: Arc::default(),
                shut: Shut::default(),
            }),
            runtime: runtime::handle()?,
        })
    }

    /// Begins a request; its answer comes under the number that this returns.
    pub fn ask(&self, request: Request) -> u64 {
        let number = self.inner.number();
        let inner = Arc::clone(&self.inner);
        let is_ending = matches!(request, Request::Stop { .. } | Request::Release { .. });
        // Held until it is noted: the task takes the note away before it answers.
        let mut asked = lock(&self.inner.asked);
        let task = self.runtime.spawn(async move {
            let node = request.on().and_then(|on| inner.node_behind(on));
            let done = match (inner.carry_out(request).await, node) {
                (Err(failure), Some(node)) => Err(node.explain(failure).await),
                (done, _) => done,
            };
            inner.answer(number, done);
        });
        asked.insert(number, (!is_ending).then(|| task.abort_handle()));
        number
    }

    /// Gives a request up. True: there will be no answer, and nothing is left of it here; a write may have been
    /// done all the same. False: the answer is on its way.
    pub fn cancel(&self, number: u64) -> bool {
        let Some(task) = lock(&self.inner.asked).remove(&number) else {
            return false;
        };
        if let Some(task) = task {
            task.abort();
        }
        true
    }

    /// How a node is at this moment; `None` once it is stopped.
    pub fn look(&self, node: u64) -> Option<Look> {
        match self.inner.thing(node) {
            Some(Thing::Node(node)) => Some(node.look()),
            _ => None,
        }
    }

    /// Whether a node is the only leader at this moment.
    pub fn is_leader(&self, node: u64) -> bool {
        matches!(self.inner.thing(node), Some(Thing::Node(node)) if node.raft.is_leader())
    }

    /// Whether a claim is held, as far as one knows.
    pub fn is_held(&self, claim: u64) -> bool {
        match self.inner.thing(claim) {
            Some(Thing::Claim(claim)) => lock(&claim).as_ref().is_some_and(Claim::is_held),
            _ => false,
        }
    }

    /// Forgets a watch or a claim that is no longer used.
    pub fn close(&self, thing: u64) {
        let _inside = self.runtime.enter();
        drop(lock(&self.inner.things).remove(&thing));
    }

    /// A sign of life of the program. Without one for a while its nodes give up the lead.
    pub fn beat(&self) {
        self.inner.heart.beat();
    }

    /// Stops all nodes, each of which hands over the lead, and ends all else. Waits no longer than `patience`.
    /// To be called when the program ends, from a thread of its own.
    pub fn shut_down(&self, patience: Duration) {
        self.inner.shut.set();
        for task in lock(&self.inner.asked).drain().filter_map(|(_, task)| task) {
            task.abort();
        }
        let things = std::mem::take(&mut *lock(&self.inner.things)).into_values();
        let is_claim = |thing: &Thing| matches!(thing, Thing::Claim(_));
        let (claims, others): (Vec<Thing>, Vec<Thing>) = things.partition(is_claim);
        let deadline = Instant::now() + patience;
        // A lock is released through its node or client.
        self.end_all(claims, patience);
        self.end_all(others, deadline.saturating_duration_since(Instant::now()));
    }

    fn end_all(&self, things: Vec<Thing>, patience: Duration) {
        let (done, all_done) = mpsc::channel::<()>();
        for thing in things {
            let done = done.clone();
            self.runtime.spawn(async move {
                let _ = thing.end().await;
                drop(done);
            });
        }
        drop(done);
        // Nothing is sent: it ends when the last sender is gone.
        let _ = all_done.recv_timeout(patience);
    }
}

/// Its nodes end with it, in the background.
impl Drop for Engine {
    fn drop(&mut self) {
        self.shut_down(Duration::ZERO);
    }
}

impl Thing {
    async fn end(self) -> Result<(), Failure> {
        match self {
            Thing::Node(node) => match node.raft.shutdown().await {
                Ok(()) | Err(Error::Ended(_)) => Ok(()),
                Err(error) => Err(error.into()),
            },
            Thing::Client(client) => {
                client.close().await;
                Ok(())
            }
            Thing::Session(session) => {
                session.end().await;
                Ok(())
            }
            Thing::Claim(claim) => {
                let claim = lock(&claim).take();
                match claim {
                    Some(claim) => Ok(claim.release().await?),
                    None => Ok(()),
                }
            }
            Thing::Watch(..) => Ok(()),
        }
    }
}

impl Inner {
    fn number(&self) -> u64 {
        self.last.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn thing(&self, number: u64) -> Option<Thing> {
        lock(&self.things).get(&number).cloned()
    }

    fn answer(&self, number: u64, done: Result<Done, Failure>) {
        if lock(&self.asked).remove(&number).is_none() || self.shut.is_set() {
            return;
        }
        let answer = done.map(|done| match done {
            Done::Answer(answer) => answer,
            Done::Thing(thing, answer) => {
                let place = self.number();
                lock(&self.things).insert(place, thing);
                answer.with_thing(place)
            }
        });
        let (answer, failure) = match answer {
            Ok(answer) => (answer, None),
            Err(failure) => (Answer::Nothing, Some(failure.in_words(self.words))),
        };
        (self.answers)(Told {
            number,
            failure,
            answer,
        });
    }

    fn node(&self, on: u64) -> Result<Arc<Node>, Failure> {
        match self.thing(on) {
            Some(Thing::Node(node)) => Ok(node),
            _ => Err(Failure::closed("the node")),
        }
    }

    /// The node that a request goes to in the end.
    fn node_behind(&self, on: u64) -> Option<Arc<Node>> {
        match self.thing(on)? {
            Thing::Watch(_, on) => self.node(on).ok(),
            _ => self.node(on).ok(),
        }
    }

    fn kv(&self, on: u64, timeout: Option<Millis>) -> Result<Kv, Failure> {
        let kv = match self.thing(on) {
            Some(Thing::Node(node)) => node.raft.kv(),
            Some(Thing::Client(client)) => client.kv(),
            _ => return Err(Failure::closed("the node or client")),
        };
        Ok(match timeout {
            Some(timeout) => kv.with_timeout(timeout.0),
            None => kv,
        })
    }

    fn session(&self, on: u64) -> Result<Arc<Session>, Failure> {
        match self.thing(on) {
            Some(Thing::Session(session)) => Ok(session),
            _ => Err(Failure::closed("the session")),
        }
    }

    async fn carry_out(&self, request: Request) -> Result<Done, Failure> {
        match request {
            Request::Start { options } => {
                let node = Node::start(&options, Arc::clone(&self.heart)).await?;
                Ok(thing(Thing::Node(Arc::new(node))))
            }
            Request::Connect { options } => Ok(thing(Thing::Client(connect(&options).await?))),
            Request::Session { options } => {
                let (options, client_id) = options.session()?;
                let session = Session::start(options, client_id)?;
                Ok(thing(Thing::Session(Arc::new(session))))
            }
            Request::Stop { on } | Request::Release { on } => {
                let thing = match self.thing(on) {
                    // It stays until it has told its end.
                    Some(Thing::Node(node)) => Some(Thing::Node(node)),
                    _ => lock(&self.things).remove(&on),
                };
                if let Some(thing) = thing {
                    thing.end().await?;
                }
                Ok(Answer::Nothing.into())
            }
            Request::Lead { on } => {
                let claim = Claim::on_lead(self.node(on)?.raft.leadership().await?);
                Ok(claimed(claim))
            }
            Request::Lock {
                on,
                name,
                permits,
                ttl,
                wait,
            } => {
                let lease = self.lease(on, ttl).await?;
                let permits = permits.unwrap_or(1);
                let held = match wait {
                    true => Some(lease.semaphore(&name, permits).await?),
                    false => lease.try_semaphore(&name, permits).await?,
                };
                Ok(held.map_or(Answer::Nothing.into(), |held| {
                    claimed(Claim::on_place(held))
                }))
            }
            Request::Campaign {
                on,
                name,
                value,
                ttl,
            } => {
                let lease = self.lease(on, ttl).await?;
                let held = lease.campaign(&name, value.0).await?;
                Ok(claimed(Claim::on_place(held)))
            }
            Request::Watch {
                on,
                range,
                from,
                current,
            } => {
                let (watch, watching) =
                    watch(self.kv(on, None)?, range.into(), from, current).await?;
                let watch = Arc::new(tokio::sync::Mutex::new(watch));
                Ok(Done::Thing(Thing::Watch(watch, on), watching))
            }
            request => self.look_up_or_change(request).await.map(Done::Answer),
        }
    }

    /// What leaves nothing behind here.
    async fn look_up_or_change(&self, request: Request) -> Result<Answer, Failure> {
        let done = match request {
            Request::Put {
                on,
                key,
                value,
                lease,
                timeout,
            } => {
                let kv = self.kv(on, timeout)?;
                written(kv.put_with(key.0, value.0, lease.map(LeaseId)).await?)
            }
            Request::Delete { on, key, timeout } => {
                written(self.kv(on, timeout)?.delete(key.0).await?)
            }
            Request::Swap {
                on,
                key,
                expected,
                value,
                timeout,
            } => {
                let kv = self.kv(on, timeout)?;
                let (expected, value) = (expected.map(|data| data.0), value.map(|data| data.0));
                written(kv.compare_and_swap(key.0, expected, value).await?)
            }
            Request::Add {
                on,
                key,
                delta,
                timeout,
            } => Answer::Sum(Sum(self.kv(on, timeout)?.add(key.0, delta).await?)),
            Request::Get { on, key, timeout } => {
                let found = self.kv(on, timeout)?.get(key.0).await?;
                found.map_or(Answer::Nothing, |pair| Answer::Entry(pair.into()))
            }
            Request::GetStale { on, key } => {
                let reading = self.node(on)?.raft.get_stale(key.0).await?;
                reading
                    .value
                    .map_or(Answer::Nothing, |value| Answer::Data(Data(value.0)))
            }
            Request::List { on, range, timeout } => {
                let list = self.kv(on, timeout)?.list(range.into()).await?;
                Answer::Listed {
                    revision: list.revision,
                    entries: list.pairs.into_iter().map(Entry::from).collect(),
                }
            }
            Request::Transact {
                on,
                transaction,
                timeout,
            } => {
                let transaction = transaction.read().map_err(Failure::option)?;
                self.kv(on, timeout)?.transact(transaction).await?.into()
            }
            Request::Grant { on, ttl, timeout } => {
                granted(self.kv(on, timeout)?.grant(ttl.0).await?)
            }
            Request::KeepAlive { on, lease, timeout } => {
                granted(self.kv(on, timeout)?.keep_alive(LeaseId(lease)).await?)
            }
            Request::Revoke { on, lease, timeout } => {
                written(self.kv(on, timeout)?.revoke(LeaseId(lease)).await?)
            }
            Request::Elected { on, name, timeout } => {
                let winner = self.kv(on, timeout)?.elected(&name).await?;
                winner.map_or(Answer::Nothing, |(value, token)| Answer::Winner {
                    value: Data(value),
                    token: token.value(),
                })
            }
            request => return self.wait_or_order(request).await,
        };
        Ok(done)
    }

    /// What is waited for, and what single things are told.
    async fn wait_or_order(&self, request: Request) -> Result<Answer, Failure> {
        match request {
            Request::Event { on } => {
                let node = self.node(on)?;
                let event = node.events.lock().await.recv().await;
                let event = event.unwrap_or(Event::Ended {
                    code: None,
                    message: None,
                });
                if matches!(event, Event::Ended { .. }) {
                    lock(&self.things).remove(&on);
                }
                Ok(Answer::Event(event))
            }
            Request::WaitForLeader { on, timeout } => {
                let node = self.node(on)?;
                let leader = match timeout {
                    Some(timeout) => node.raft.wait_for_leader(timeout.0).await,
                    None => wait_for_leader(&node.raft).await,
                };
                Ok(Answer::Text(leader?))
            }
            Request::SetMetric { on, metric } => {
                self.node(on)?.set_metric(metric).await?;
                Ok(Answer::Nothing)
            }
            Request::Transfer { on, to } => {
                let leader = match self.thing(on) {
                    Some(Thing::Client(client)) => client.transfer(to.as_deref()).await?,
                    _ => self.node(on)?.raft.transfer(to.as_deref()).await?,
                };
                Ok(Answer::Text(leader))
            }
            Request::Members { on } => {
                let members = match self.thing(on) {
                    Some(Thing::Client(client)) => client.members().await?,
                    _ => self.node(on)?.raft.members().await?,
                };
                Ok(Answer::Members {
                    leader: members.leader,
                    members: members.members.into_iter().map(MemberInfo::from).collect(),
                })
            }
            Request::Changes { on } => {
                let Some(Thing::Watch(watch, _)) = self.thing(on) else {
                    return Err(Failure::closed("the watch"));
                };
                let changes = watch.lock().await.next_batch().await?;
                Ok(Answer::Changes(
                    changes.into_iter().map(Change::from).collect(),
                ))
            }
            Request::Lost { on } => {
                if let Some(Thing::Claim(claim)) = self.thing(on) {
                    let lost = lock(&claim).as_ref().map(Claim::lost);
                    if let Some(mut lost) = lost {
                        let _ = lost.wait_for(|lost| *lost).await;
                    }
                }
                Ok(Answer::Nothing)
            }
            request => self.message(request).await,
        }
    }

    async fn message(&self, request: Request) -> Result<Answer, Failure> {
        match request {
            Request::Subscribe {
                on,
                topic,
                qos: level,
            } => {
                self.session(on)?.subscribe(topic, qos(level)).await?;
            }
            Request::Unsubscribe { on, topic } => self.session(on)?.unsubscribe(&topic),
            Request::Publish {
                on,
                topic,
                message,
                qos: level,
                retain,
            } => {
                let session = self.session(on)?;
                session
                    .publish(&topic, message.0, qos(level), retain)
                    .await?;
            }
            Request::Message { on } => {
                let session = self.session(on)?;
                let message = session.messages.lock().await.recv().await;
                let (topic, message) = message.ok_or_else(|| Failure::closed("the session"))?;
                return Ok(Answer::Message {
                    topic,
                    message: Data(message),
                });
            }
            request => unreachable!("{request:?} has its place above"),
        }
        Ok(Answer::Nothing)
    }

    /// A session for one lock: it ends with it, and no other lock with it.
    async fn lease(&self, on: u64, ttl: Option<Millis>) -> Result<Lease, Failure> {
        let kv = self.kv(on, None)?;
        let ttl = ttl.map_or(kv.ttl_or_longer(LOCK_TTL), |ttl| ttl.0);
        Ok(Lease::begin(&kv, ttl).await?)
    }
}

/// Waits longer if the link has turned out slow meanwhile: a first start listens, founds and elects.
async fn wait_for_leader(node: &raft_over_mqtt::RaftNode) -> raft_over_mqtt::Result<String> {
    let least = raft_over_mqtt::REQUEST_TIMEOUT;
    let leader = node.wait_for_leader(least).await;
    let more = (FIRST_START_COMMITS * node.kv().commit_time()).saturating_sub(least);
    match leader {
        Err(_) if !more.is_zero() => node.wait_for_leader(more).await,
        leader => leader,
    }
}

async fn connect(options: &Options) -> Result<Client, Failure> {
    let (mqtt, prefix, cluster, keys) = options.client()?;
    let timeout = options.request_timeout();
    Ok(Client::connect(mqtt, &prefix, &cluster, keys, timeout).await?)
}

async fn watch(
    kv: Kv,
    range: KeyRange,
    from: Option<u64>,
    current: bool,
) -> Result<(Watch, Answer), Failure> {
    let (entries, revision) = match from {
        Some(from) => (Vec::new(), from.saturating_sub(1)),
        None => {
            // One key tells the revision too, also where there is none.
            let read = match current {
                true => range.clone(),
                false => KeyRange::Key(Bytes::new()),
            };
            let list = kv.list(read).await?;
            (list.pairs, list.revision)
        }
    };
    let watch = kv.watch(range, revision + 1);
    let watching = Answer::Watching {
        thing: 0,
        revision,
        entries: entries.into_iter().map(Entry::from).collect(),
    };
    Ok((watch, watching))
}

fn thing(new: Thing) -> Done {
    Done::Thing(new, Answer::Thing { thing: 0 })
}

fn claimed(claim: Claim) -> Done {
    let token = claim.token();
    let claim = Thing::Claim(Arc::new(Mutex::new(Some(claim))));
    Done::Thing(claim, Answer::Claim { thing: 0, token })
}

fn written(written: Written) -> Answer {
    Answer::Written {
        applied: written.applied,
        revision: written.revision,
    }
}

fn granted(granted: raft_over_mqtt::Granted) -> Answer {
    Answer::Lease {
        lease: granted.lease().0,
        ttl: granted.grant.ttl_ms,
    }
}

/// QoS 2 is not spoken; 1 comes next to it.
fn qos(level: u8) -> Qos {
    match level {
        0 => Qos::AtMostOnce,
        _ => Qos::AtLeastOnce,
    }
}
