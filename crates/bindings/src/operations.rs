//! Each operation of another language as a call of the library.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use integrations::{Data, JsonApi, JsonReply, WriteAccess};
use raft_over_mqtt::__private::{Excess, Progress, Worker};
use raft_over_mqtt::Client;
use raft_over_mqtt::coordination::Contender;
use raft_over_mqtt::kv::{KeyRange, Kv, LeaseId, Value, Write, Written};
use raft_over_mqtt::messaging::LastWill;

use crate::answer::{Answer, Change, Entry, Event, MemberInfo};
use crate::candidate::{Entrant, Warn, must_give_way, stand};
use crate::claim::Claim;
use crate::data::{Millis, Sum};
use crate::failure::Failure;
use crate::handles::{Handle, Handles};
use crate::lock;
use crate::message::{checked_qos, publish_options};
use crate::messaging::{Consumer, next_batch};
use crate::node::Node;
use crate::request::{Operation, Request};
use crate::session::ClassicClient;
use crate::stall::{Heart, Stall};

/// How long a lock outlives a program that vanishes, by default.
const LOCK_TTL: Duration = Duration::from_secs(5);

/// How many commit times a node takes from its start to knowing a leader, at most.
const FIRST_START_COMMITS: u32 = 15;

/// An answer, and the handle that the answer calls `number`, if the operation made one.
type Done = (Answer, Option<Handle>);

pub(crate) async fn carry_out(
    request: Request,
    number: u64,
    handles: &Handles,
    heart: &Arc<Heart>,
    warn: Warn<'_>,
) -> Result<Done, Failure> {
    // Many publishes may wait for the broker, so they do not take the memory of the largest operation.
    if let Operation::Publish(publish) = request.operation {
        publish.send(handles, request.on, request.fence).await?;
        return Ok((Answer::Nothing, None));
    }
    // This check names the limit. The library must refuse a handler's call too, so that it splits the batch.
    let size = check_size(&request.operation);
    if request.fence.is_none_or(|it| it.delivery.is_none()) {
        size?;
    }
    let done = Box::pin(perform(request, number, handles, heart, warn)).await;
    size?;
    done
}

async fn perform(
    Request {
        on,
        timeout,
        fence,
        operation,
        ..
    }: Request,
    number: u64,
    handles: &Handles,
    heart: &Arc<Heart>,
    warn: Warn<'_>,
) -> Result<Done, Failure> {
    let timed = |kv: Kv| match timeout {
        Some(timeout) => kv.with_timeout(timeout.0),
        None => kv,
    };
    let kv = || handles.api(on).map(|api| timed(api.cluster().kv()));
    let writer = || fence.map_or_else(kv, |fence| handles.fenced(fence).map(timed));
    // A handler must see its own writes, even if they are not committed yet.
    let reader = || writer().or_else(|_| kv());
    let made = |handle| Ok((Answer::Handle { handle: number }, Some(handle)));
    let answer = match operation {
        Operation::Start { options } => {
            let stall = Stall::watch(heart, options.stall_timeout());
            let node = Node::start(&options, stall.clone()).await?;
            let started = Answer::Node {
                handle: number,
                data_dir: node.data_dir.to_string_lossy().into_owned(),
            };
            let handle = Handle::cluster(
                node.raft.clone(),
                Some(node),
                stall,
                options.stall_timeout(),
            );
            return Ok((started, Some(handle)));
        }
        Operation::Connect { options } => {
            let (mqtt, prefix, cluster, keys) = options.client()?;
            let client = Client::connect(mqtt, &prefix, &cluster, keys, options.request_timeout());
            let client = client.await?;
            client
                .messaging()
                .set_stderr_warnings(options.stderr_warnings != Some(false));
            let stall = Stall::watch(heart, options.stall_timeout());
            return made(Handle::cluster(
                client,
                None,
                stall,
                options.stall_timeout(),
            ));
        }
        Operation::RemoveAbandoned { folder } => {
            let _ = tokio::task::spawn_blocking(move || {
                raft_over_mqtt::__private::remove_abandoned(&folder)
            })
            .await;
            Answer::Nothing
        }
        Operation::Stop | Operation::Release => {
            let handle = match handles.get(on) {
                // A node stays until its last event has been taken.
                node @ Some(Handle::Cluster(_, Some(_))) => node,
                _ => handles.remove(on),
            };
            if let Some(handle) = handle {
                handle.end().await?;
            }
            Answer::Nothing
        }
        Operation::Event => {
            let event = handles.node(on)?.next_event().await;
            let event = event.unwrap_or(Event::Ended {
                code: None,
                message: None,
            });
            if matches!(event, Event::Ended { .. }) {
                handles.remove(on);
            }
            Answer::Event(event)
        }
        Operation::WaitForLeader => {
            let node = &handles.node(on)?.raft;
            Answer::Text(match timeout {
                Some(timeout) => node.wait_for_leader(timeout.0).await?,
                None => wait_for_leader(node).await?,
            })
        }
        Operation::SetMetric { metric } => {
            handles.node(on)?.raft.set_metric(metric).await?;
            Answer::Nothing
        }
        Operation::Transfer { to } => Answer::Text(
            handles
                .api(on)?
                .cluster()
                .admin()
                .transfer(to.as_deref())
                .await?,
        ),
        Operation::Health => handles.node(on)?.raft.health().await?.into(),
        Operation::Members => {
            let members = kv()?.members().await?;
            Answer::Members {
                leader: members.leader,
                members: members.members.into_iter().map(MemberInfo::from).collect(),
            }
        }
        Operation::Json { request } => json(&*handles.api(on)?, &request).await?,
        Operation::Put { key, value, lease } => written(
            writer()?
                .put_with(key.0, value.0, lease.map(LeaseId))
                .await?,
        ),
        Operation::Delete { key } => written(writer()?.delete(key.0).await?),
        Operation::Swap {
            key,
            expected,
            value,
        } => {
            let (expected, value) = (expected.map(|data| data.0), value.map(|data| data.0));
            written(writer()?.compare_and_swap(key.0, expected, value).await?)
        }
        Operation::Add { key, delta } => Answer::Sum(Sum(writer()?.add(key.0, delta).await?)),
        Operation::Get { key } => {
            let found = reader()?.get(key.0).await?;
            found.map_or(Answer::Nothing, |pair| Answer::Entry(pair.into()))
        }
        Operation::GetStale { key } => {
            let found = handles.node(on)?.raft.get_stale(key.0).await?.value;
            found.map_or(Answer::Nothing, |value| Answer::Data(Data(value.0)))
        }
        Operation::List { range } => {
            let list = reader()?.list(range.into()).await?;
            Answer::Listed {
                revision: list.revision,
                entries: list.pairs.into_iter().map(Entry::from).collect(),
            }
        }
        Operation::Transact { transaction } => {
            let transaction = transaction.read().map_err(|why| Failure::option(&why))?;
            let size = transaction.check_size();
            let done = writer()?.transact(transaction).await;
            size?;
            done?.into()
        }
        Operation::Watch {
            range,
            from,
            current,
        } => {
            let (kv, range) = (kv()?, KeyRange::from(range));
            let (entries, revision) = watch_start(&kv, &range, from, current).await?;
            let watch = Arc::new(kv.watch(range, revision + 1).into());
            let watching = Answer::Watching {
                handle: number,
                revision,
                entries,
            };
            return Ok((watching, Some(Handle::Watch(watch, on))));
        }
        Operation::Changes => {
            let Some(Handle::Watch(watch, _)) = handles.get(on) else {
                return Err(Failure::closed("the watch"));
            };
            let changes = watch.lock().await.next_batch().await?;
            Answer::Changes(changes.into_iter().map(Change::from).collect())
        }
        Operation::Grant { ttl } => granted(kv()?.grant(ttl.0).await?),
        Operation::KeepAlive { lease } => granted(kv()?.keep_alive(LeaseId(lease)).await?),
        Operation::Revoke { lease } => written(kv()?.revoke(LeaseId(lease)).await?),
        Operation::Lead => {
            let leadership = handles.node(on)?.raft.leadership().await?;
            return Ok(claimed(Claim::on_lead(leadership), number));
        }
        Operation::BeginWork => {
            let worker = Worker::giving_way(&handles.node(on)?.raft).await;
            return made(Handle::Worker(Arc::new(worker)));
        }
        Operation::Lock {
            name,
            permits,
            ttl,
            wait,
        } => {
            let permits = permits.unwrap_or(1);
            let mut contender = contend(
                &kv()?,
                raft_over_mqtt::coordination::Claim::Lock { name, permits },
                ttl,
            )
            .failing_at_first();
            let notice = handles.notice(on)?;
            let watchdog = handles.access(on)?.watchdog();
            let taking = async move {
                loop {
                    match wait {
                        true => return Ok(Some(contender.next().await?)),
                        false => match contender.try_step().await? {
                            Progress::Begun(_) => {}
                            Progress::Held(held) => return Ok(Some(held)),
                            Progress::Occupied => return Ok(None),
                        },
                    }
                }
            };
            return Ok(match notice.unless_given(taking).await? {
                Some(held) => claimed(
                    Claim::on_place(held.into(), None, notice, watchdog, pending()),
                    number,
                ),
                None => (Answer::Nothing, None),
            });
        }
        Operation::Campaign {
            name,
            value: Data(value),
            ttl,
            patient,
            candidate,
        } => {
            let stall = handles.stall(on)?;
            let hung = must_give_way(kv()?, name.clone(), stall.clone());
            let mut contender = contend(
                &kv()?,
                raft_over_mqtt::coordination::Claim::Election { name, value },
                ttl,
            );
            if !patient {
                contender = contender.failing_at_first();
            }
            let notice = handles.notice(on)?;
            let access = handles.access(on)?;
            let client = (patient && access.is_client()).then_some((&*access, warn));
            let standing = async move {
                let mut turn = None;
                let contender = match candidate {
                    Some(candidate) => {
                        let turn = turn.insert(handles.entrant(candidate)?.turn().await);
                        contender.as_candidate(&turn.candidate)
                    }
                    None => contender.into(),
                };
                Ok((stand(contender, &stall, client).await?, turn))
            };
            let (held, turn) = notice.unless_given(standing).await?;
            return Ok(claimed(
                Claim::on_place(held, turn, notice, access.watchdog(), hung),
                number,
            ));
        }
        Operation::Candidate(options) => return made(Handle::Candidate(Entrant::new(options)?)),
        Operation::SetUnfit { why } => {
            handles.entrant(on)?.candidate.set_unfit(why.as_deref());
            Answer::Nothing
        }
        Operation::StepDown { time } => {
            match handles.entrant(on) {
                Ok(entrant) => entrant.candidate.step_down(),
                Err(_) => handles.node(on)?.step_down(time.map(|time| time.0)).await?,
            }
            Answer::Nothing
        }
        Operation::TakeOver => {
            handles.node(on)?.raft.take_over().await?;
            Answer::Nothing
        }
        Operation::WillRelease => {
            if let Some(Handle::Claim(claim)) = handles.get(on) {
                lock(&claim).iter().for_each(Claim::will_release);
            }
            Answer::Nothing
        }
        Operation::Interrupt => {
            if let Some(Handle::Claim(claim)) = handles.get(on) {
                lock(&claim).iter().for_each(Claim::interrupt);
            }
            Answer::Nothing
        }
        Operation::Lost => {
            if let Some(Handle::Claim(claim)) = handles.get(on) {
                let lost = lock(&claim).as_ref().map(Claim::lost);
                if let Some(mut lost) = lost {
                    let _ = lost.wait_for(|lost| *lost).await;
                }
            }
            Answer::Nothing
        }
        Operation::Elected { name } => {
            let winner = kv()?.elected(&name).await?;
            winner.map_or(Answer::Nothing, |(value, token)| Answer::Winner {
                value: Data(value),
                token: token.value(),
            })
        }
        Operation::Publish(_) => unreachable!("`carry_out` sends it"),
        Operation::SetWill {
            topic,
            payload,
            qos,
            retain,
            birth,
        } => {
            let mut will = LastWill::new(topic, payload.0, publish_options(qos, retain)?);
            if let Some(birth) = birth {
                will = will.birth(birth.0);
            }
            handles.access(on)?.messaging().set_will(will).await?;
            Answer::Nothing
        }
        Operation::Subscribe { filter, qos } => {
            let messaging = handles.access(on)?.messaging();
            let subscription = messaging.subscribe_with(filter, checked_qos(qos)?).await?;
            return made(Handle::Subscription(Arc::new(subscription.into())));
        }
        Operation::Consume {
            name,
            filters,
            options,
        } => {
            let consumer = Consumer::start(handles.node(on)?.raft.clone(), name, filters, options)?;
            return made(Handle::Consumer(Arc::new(consumer)));
        }
        Operation::RemoveConsumer { name } => {
            handles.node(on)?.raft.remove_consumer(&name).await?;
            Answer::Nothing
        }
        Operation::Receive => match handles.get(on) {
            Some(Handle::Subscription(it)) => {
                Answer::Messages(next_batch(&mut *it.lock().await).await)
            }
            _ => handles.consumer(on)?.next().await?,
        },
        Operation::Handled {
            delivery,
            error,
            cancelled,
            not_now,
        } => {
            handles
                .consumer(on)?
                .on_handled(delivery, error, cancelled, not_now);
            Answer::Nothing
        }
        Operation::Session { options } => {
            let (options, client_id) = options.session()?;
            return made(Handle::Session(Arc::new(ClassicClient::start(
                options, client_id,
            )?)));
        }
        // The engine itself passes calls to a session that is there.
        Operation::Call { .. } => return Err(Failure::closed("the session")),
        Operation::Message => Answer::SessionEvents(handles.session(on)?.next_events().await?),
    };
    Ok((answer, None))
}

async fn json(api: &JsonApi, request: &str) -> Result<Answer, Failure> {
    match api
        .request(request.as_bytes(), &WriteAccess::everywhere())
        .await
    {
        JsonReply::Answer {
            json,
            error: Some(error),
        } => Err(Failure::of_json(error, &json)),
        JsonReply::Answer { json, .. } => {
            Ok(Answer::Text(String::from_utf8_lossy(&json).into_owned()))
        }
        JsonReply::Changes(_) => Err(Failure::option("a watch has many answers: call `watch`")),
    }
}

fn contend(kv: &Kv, claim: raft_over_mqtt::coordination::Claim, ttl: Option<Millis>) -> Contender {
    let usual = match claim {
        raft_over_mqtt::coordination::Claim::Lock { .. } => LOCK_TTL,
        raft_over_mqtt::coordination::Claim::Election { .. } => kv.election_ttl(),
    };
    match ttl {
        Some(ttl) => kv.contend(claim, ttl.0),
        None => kv.contend(claim, usual).or_longer(),
    }
}

fn claimed(claim: Claim, handle: u64) -> Done {
    let token = claim.token();
    let claim = Handle::Claim(Arc::new(Mutex::new(Some(claim))));
    (Answer::Claim { handle, token }, Some(claim))
}

/// The revision after which a watch begins, and with `current` the entries at that revision.
async fn watch_start(
    kv: &Kv,
    range: &KeyRange,
    from: Option<u64>,
    current: bool,
) -> Result<(Vec<Entry>, u64), Failure> {
    let read = match (from, current) {
        (Some(_), true) => {
            let why = "a watch begins at a revision or with the `current` keys, not both";
            return Err(Failure::option(why));
        }
        (Some(from), false) => return Ok((Vec::new(), from.saturating_sub(1))),
        (None, true) => range.clone(),
        // Any key tells the revision, also an absent one.
        (None, false) => KeyRange::Key(Bytes::new()),
    };
    let list = kv.list(read).await?;
    Ok((
        list.pairs.into_iter().map(Entry::from).collect(),
        list.revision,
    ))
}

/// Waits longer if the link has turned out slow meanwhile: a first start listens, founds and elects.
async fn wait_for_leader(node: &raft_over_mqtt::RaftNode) -> raft_over_mqtt::Result<String> {
    let least = raft_over_mqtt::config::REQUEST_TIMEOUT;
    let leader = node.wait_for_leader(least).await;
    let more = (FIRST_START_COMMITS * node.kv().commit_time()).saturating_sub(least);
    match leader {
        Err(_) if !more.is_zero() => node.wait_for_leader(more).await,
        leader => leader,
    }
}

fn written(written: Written) -> Answer {
    Answer::Written {
        applied: written.applied,
        revision: written.revision,
    }
}

fn granted(granted: raft_over_mqtt::kv::Granted) -> Answer {
    Answer::Lease {
        lease: granted.lease().0,
        ttl: granted.grant.ttl_ms,
    }
}

/// Names the limit that a key or a value has passed. The library's error lists all limits.
fn check_size(operation: &Operation) -> Result<(), Excess> {
    let optional = |data: &Option<Data>| data.clone().map(|data| Value(data.0));
    match operation {
        Operation::Put { key, value, .. } => {
            Write::put(key.0.clone(), value.0.clone()).check_size()
        }
        Operation::Swap {
            key,
            expected,
            value,
        } => {
            let swap = Write::CompareAndSwap {
                key: key.0.clone(),
                expected: optional(expected),
                value: optional(value),
            };
            swap.check_size()
        }
        Operation::Delete { key } | Operation::Add { key, .. } | Operation::Get { key } => {
            KeyRange::Key(key.0.clone()).check_size()
        }
        Operation::List { range } | Operation::Watch { range, .. } => {
            KeyRange::from(range.clone()).check_size()
        }
        _ => Ok(()),
    }
}
