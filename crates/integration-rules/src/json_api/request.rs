//! The operations of JSON requests: their fields, limits and rights.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use replica::reserved::{LEADER_RIGHT, LEASE_RIGHT};
use replica::{
    Action, Comparison, Condition, Cursor, Excess, KeyRange, LeaseId, MAX_ACTIONS, Queue, RESERVED,
    RangeRequest, Target, Transaction, Value, key_fits, value_fits,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value as Json};
use service::{Maintenance, Order};

use super::access::WriteAccess;
use super::answer::{Answer, ApiError};
use super::document::{TransactionDocument, not_null, text_or_base64};
use super::service::{MachineForm, MoveForm, ServiceForm, ServicesForm};

/// The longest request, in bytes: one that puts the largest value fits, whatever its bytes are.
pub const MAX_REQUEST: usize = 96 << 10;

/// The longest `id` that comes back, in bytes.
pub const MAX_REQUEST_ID: usize = 128;

/// How long a watch lasts, in seconds.
pub const WATCH_SECONDS: RangeInclusive<u64> = 1..=300;

/// How long a watch over MQTT lasts by default.
pub const WATCH_LASTS: Duration = Duration::from_mins(1);

/// How long a place in a lock or an election may live, in seconds.
const PLACE_SECONDS: RangeInclusive<u64> = 1..=86_400;

/// The longest value of a candidate, in bytes. The transaction that releases its place reads it.
const MAX_CANDIDATE_VALUE: usize = 4 << 10;

/// The steps of a transaction, less those for the records of its request.
const MAX_STEPS: usize = MAX_ACTIONS - 2;

type Fields = Map<String, Json>;
type Parser = fn(Fields, &WriteAccess) -> Result<Question, ApiError>;

/// Each `op`, and the parser of its fields.
const OPERATIONS: &[(&str, Parser)] = &[
    ("get", |fields, _| form::<KeyForm>(fields)?.get()),
    ("list", |fields, _| form::<ListForm>(fields)?.list()),
    ("put", |fields, access| form::<PutForm>(fields)?.put(access)),
    ("delete", |fields, access| {
        form::<DeleteForm>(fields)?.delete(access)
    }),
    ("cas", |fields, access| {
        form::<SwapForm>(fields)?.swap(access)
    }),
    ("txn", |fields, access| transaction(form(fields)?, access)),
    ("watch", |fields, _| form::<WatchForm>(fields)?.watch()),
    ("lock", |fields, access| {
        form::<LockForm>(fields)?.lock(access)
    }),
    ("unlock", |fields, access| {
        form::<OwnerForm>(fields)?.release(Queue::Lock, access)
    }),
    ("campaign", |fields, access| {
        form::<CampaignForm>(fields)?.campaign(access)
    }),
    ("resign", |fields, access| {
        form::<OwnerForm>(fields)?.release(Queue::Election, access)
    }),
    ("elected", |fields, _| {
        Ok(Question::Call(Call::Elected(
            form::<NameForm>(fields)?.name,
        )))
    }),
    ("leader", |fields, _| {
        form(fields).map(|NoForm {}| Question::Leader)
    }),
    ("members", |fields, _| {
        form(fields).map(|NoForm {}| Question::Members)
    }),
    ("transfer", |fields, access| {
        access.check_right(LEADER_RIGHT)?;
        form(fields).map(|TransferForm { to }| Question::Call(Call::Transfer(to)))
    }),
    ("leases", |fields, access| {
        access.check_right(LEASE_RIGHT)?;
        form(fields).map(|NoForm {}| Question::Call(Call::Leases))
    }),
    ("revoke", |fields, access| {
        access.check_right(LEASE_RIGHT)?;
        form(fields).map(|RevokeForm { lease }| Question::Call(Call::Revoke(LeaseId(lease))))
    }),
    ("services", |fields, _| {
        form(fields).map(|ServicesForm { name }| Question::Call(Call::Services(name)))
    }),
    ("move", |fields, access| {
        order(form::<MoveForm>(fields)?.order(access)?)
    }),
    ("stop", |fields, access| {
        order(Order::Stop(form::<ServiceForm>(fields)?.allowed(access)?))
    }),
    ("start", |fields, access| {
        order(Order::Start(form::<ServiceForm>(fields)?.allowed(access)?))
    }),
    ("remove", |fields, access| {
        order(Order::Remove(form::<ServiceForm>(fields)?.allowed(access)?))
    }),
    ("drain", |fields, access| {
        order(Order::Drain(form::<MachineForm>(fields)?.allowed(access)?))
    }),
    ("undrain", |fields, access| {
        order(Order::Undrain(
            form::<MachineForm>(fields)?.allowed(access)?,
        ))
    }),
    ("accept-copy", |fields, access| {
        let service = form::<ServiceForm>(fields)?.allowed(access)?;
        Ok(Question::Call(Call::AcceptCopy(service)))
    }),
    ("restart", |fields, access| {
        maintain(fields, access, Maintenance::Restart)
    }),
    ("pause", |fields, access| {
        maintain(fields, access, Maintenance::Pause)
    }),
    ("resume", |fields, access| {
        maintain(fields, access, Maintenance::Resume)
    }),
    ("history", |fields, _| {
        Ok(Question::Call(Call::History(
            form::<ServiceForm>(fields)?.name()?,
        )))
    }),
    ("drill", |fields, access| {
        let service = form::<ServiceForm>(fields)?.allowed(access)?;
        Ok(Question::Call(Call::Drill(service)))
    }),
];

fn maintain(
    fields: Fields,
    access: &WriteAccess,
    order: Maintenance,
) -> Result<Question, ApiError> {
    let service = form::<ServiceForm>(fields)?.allowed(access)?;
    Ok(Question::Call(Call::Maintain(service, order)))
}

fn order(order: Order) -> Result<Question, ApiError> {
    Ok(Question::Call(Call::Order(order)))
}

/// A parsed request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiRequest {
    /// The client's name for the request, which the answer repeats.
    pub id: Option<String>,
    /// The operation.
    pub question: Question,
}

/// An operation that a client asks for, and is allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// Reads a key.
    Get(Bytes),
    /// Reads the keys with a prefix.
    List(RangeRequest),
    /// Changes one key.
    Write {
        /// The key.
        key: Bytes,
        /// The change, which is not made to a key with a lease.
        transaction: Transaction,
    },
    /// Applies a transaction, unless it would change a key with a lease.
    Transact(Transaction),
    /// Removes this key of an [`OwnedPlace`].
    Release(Bytes),
    /// Watches a range for a while.
    Watch {
        /// The keys.
        range: KeyRange,
        /// The first change to report; `None`: the next one.
        from: Option<Cursor>,
        /// The duration, if the request gives one.
        lasts: Option<Duration>,
    },
    /// Names the leader.
    Leader,
    /// Lists the members of the cluster.
    Members,
    /// Calls the library.
    Call(Call),
}

/// An operation that the library carries out as a client of the cluster. Repeating one does no harm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Takes or renews a place in a lock or an election.
    Keep(OwnedPlace),
    /// Names the winner of this election.
    Elected(String),
    /// Transfers leadership to this voter, or to the best one.
    Transfer(Option<String>),
    /// Lists the leases.
    Leases,
    /// Ends a lease.
    Revoke(LeaseId),
    /// Lists the services, or the one of this name.
    Services(Option<String>),
    /// Stores an operator's order.
    Order(Order),
    /// Lets this service start on a copy of its files that is too old.
    AcceptCopy(String),
    /// Restarts, pauses or resumes this service.
    Maintain(String, Maintenance),
    /// Lists the last events of this service.
    History(String),
    /// Begins a drill of this service.
    Drill(String),
}

/// A place in a lock or an election that belongs to a named owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnedPlace {
    /// The prefix of the queue's keys.
    pub queue: Bytes,
    /// The owner's key.
    pub key: Bytes,
    /// The value of that key.
    pub value: Bytes,
    /// How many may hold the lock at once; `None` for an election.
    pub permits: Option<u32>,
    /// How long the place lives after this request.
    pub ttl: Duration,
}

impl ApiRequest {
    /// Reads a request and checks whether it may be made.
    ///
    /// # Errors
    /// The answer that refuses it, with the request's `id` if it has one.
    pub fn read(payload: &[u8], access: &WriteAccess) -> Result<ApiRequest, Answer> {
        if payload.len() > MAX_REQUEST {
            let why = format!("a request has at most {MAX_REQUEST} bytes");
            return Err(ApiError::new("too_large", why).into_answer(None));
        }
        let read: Result<Map<String, Json>, _> = serde_json::from_slice(payload);
        let mut fields = read.map_err(|error| {
            let why = format!("the request is no JSON object: {error}");
            ApiError::bad(why).into_answer(None)
        })?;
        let id = match fields.remove("id") {
            None => None,
            Some(Json::String(id)) if id.len() <= MAX_REQUEST_ID => Some(id),
            Some(_) => {
                let why = format!("an id is a text of at most {MAX_REQUEST_ID} bytes");
                return Err(ApiError::bad(why).into_answer(None));
            }
        };
        match Question::of(fields, access) {
            Ok(question) => Ok(ApiRequest { id, question }),
            Err(error) => Err(error.into_answer(id.as_deref())),
        }
    }
}

impl Question {
    fn of(mut fields: Fields, access: &WriteAccess) -> Result<Question, ApiError> {
        let op = fields.remove("op");
        let op = op.as_ref().and_then(Json::as_str);
        match OPERATIONS.iter().find(|(name, _)| Some(*name) == op) {
            Some((_, parse)) => parse(fields, access),
            None => {
                let names: Vec<&str> = OPERATIONS.iter().map(|(name, _)| *name).collect();
                Err(ApiError::bad(format!(
                    "\"op\" must be one of: {}",
                    names.join(", ")
                )))
            }
        }
    }
}

fn form<T: DeserializeOwned>(fields: Map<String, Json>) -> Result<T, ApiError> {
    serde_path_to_error::deserialize(Json::Object(fields)).map_err(|error| {
        let (field, why) = (error.path().to_string(), error.inner().to_string());
        match field == "." {
            true => ApiError::bad(why),
            false => ApiError::bad(format!("\"{field}\": {why}")),
        }
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NoForm {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyForm {
    key: Option<String>,
    key_base64: Option<String>,
}

impl KeyForm {
    fn get(self) -> Result<Question, ApiError> {
        Ok(Question::Get(key(self.key, self.key_base64)?))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ListForm {
    prefix: Option<String>,
    prefix_base64: Option<String>,
    after: Option<String>,
    after_base64: Option<String>,
    #[serde(default)]
    limit: u32,
    #[serde(default)]
    keys_only: bool,
    #[serde(default)]
    count_only: bool,
}

impl ListForm {
    fn list(self) -> Result<Question, ApiError> {
        let after = bytes("after", self.after, self.after_base64)?;
        if let Some(after) = &after {
            key_fits(after)?;
        }
        Ok(Question::List(RangeRequest {
            range: prefix(self.prefix, self.prefix_base64)?,
            after: after.map(Value),
            limit: self.limit,
            keys_only: self.keys_only,
            count_only: self.count_only,
        }))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PutForm {
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    if_modified: Option<u64>,
}

impl PutForm {
    fn put(self, access: &WriteAccess) -> Result<Question, ApiError> {
        let key = key(self.key, self.key_base64)?;
        let value = bytes("value", self.value, self.value_base64)?;
        let value = value.ok_or_else(|| ApiError::bad("a put has a \"value\""))?;
        write(access, key, modified(self.if_modified), Some(value))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DeleteForm {
    key: Option<String>,
    key_base64: Option<String>,
    if_modified: Option<u64>,
}

impl DeleteForm {
    fn delete(self, access: &WriteAccess) -> Result<Question, ApiError> {
        let key = key(self.key, self.key_base64)?;
        write(access, key, modified(self.if_modified), None)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SwapForm {
    key: Option<String>,
    key_base64: Option<String>,
    #[serde(default, deserialize_with = "said")]
    expected: Option<Option<String>>,
    expected_base64: Option<String>,
    #[serde(default, deserialize_with = "said")]
    value: Option<Option<String>>,
    value_base64: Option<String>,
}

impl SwapForm {
    fn swap(self, access: &WriteAccess) -> Result<Question, ApiError> {
        let key = key(self.key, self.key_base64)?;
        let expected = nullable("expected", self.expected, self.expected_base64)?;
        let value = nullable("value", self.value, self.value_base64)?;
        let target = match expected {
            Some(expected) => Target::Value(expected),
            None => Target::Version(0),
        };
        write(access, key, Some(target), value)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WatchForm {
    key: Option<String>,
    key_base64: Option<String>,
    prefix: Option<String>,
    prefix_base64: Option<String>,
    from: Option<u64>,
    #[serde(default)]
    skip: u32,
    seconds: Option<u64>,
}

impl WatchForm {
    fn watch(self) -> Result<Question, ApiError> {
        let one = bytes("key", self.key, self.key_base64)?;
        let range = match one {
            Some(_) if self.prefix.is_some() || self.prefix_base64.is_some() => {
                return Err(ApiError::bad("a watch has a \"key\" or a \"prefix\""));
            }
            Some(key) => KeyRange::Key(readable(key)?),
            None => prefix(self.prefix, self.prefix_base64)?,
        };
        if self
            .seconds
            .is_some_and(|seconds| !WATCH_SECONDS.contains(&seconds))
        {
            let (least, most) = (WATCH_SECONDS.start(), WATCH_SECONDS.end());
            let why = format!("a watch lasts {least} to {most} seconds; ask again to go on");
            return Err(ApiError::bad(why));
        }
        let skip = self.skip;
        Ok(Question::Watch {
            range,
            from: self.from.map(|revision| Cursor { revision, skip }),
            lasts: self.seconds.map(Duration::from_secs),
        })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NameForm {
    name: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OwnerForm {
    name: String,
    owner: String,
}

impl OwnerForm {
    /// The prefix of the queue, and the owner's key in it.
    fn keys(&self, kind: Queue, access: &WriteAccess) -> Result<(Bytes, Bytes), ApiError> {
        let queue = kind.prefix(&self.name).map_err(ApiError::refused)?;
        Queue::check_name(&self.owner).map_err(ApiError::refused)?;
        access.check_queue(kind, &self.name)?;
        // The keys of sessions are `LEASE-NUMBER`. Releasing one revokes its session's lease, with all that it holds.
        let is_lease = |text: &str| text.len() == 16 && u64::from_str_radix(text, 16).is_ok();
        let parts = self.owner.split_once('-');
        if parts.is_some_and(|(lease, number)| is_lease(lease) && number.parse::<u64>().is_ok()) {
            access.check_right(LEASE_RIGHT)?;
        }
        let key = [&queue, self.owner.as_bytes()].concat();
        Ok((queue, key.into()))
    }

    fn release(self, kind: Queue, access: &WriteAccess) -> Result<Question, ApiError> {
        Ok(Question::Release(self.keys(kind, access)?.1))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LockForm {
    name: String,
    owner: String,
    seconds: u64,
    #[serde(default, deserialize_with = "not_null")]
    permits: Option<u32>,
}

impl LockForm {
    fn lock(self, access: &WriteAccess) -> Result<Question, ApiError> {
        let (name, owner, permits) = (self.name, self.owner, self.permits.unwrap_or(1));
        let keys = OwnerForm { name, owner }.keys(Queue::Lock, access)?;
        keep(
            keys,
            permits.to_string().into(),
            Some(permits),
            self.seconds,
        )
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CampaignForm {
    name: String,
    owner: String,
    seconds: u64,
    #[serde(default, deserialize_with = "not_null")]
    value: Option<String>,
    value_base64: Option<String>,
}

impl CampaignForm {
    fn campaign(self, access: &WriteAccess) -> Result<Question, ApiError> {
        let (name, owner) = (self.name, self.owner);
        let value = bytes("value", self.value, self.value_base64)?;
        let value = value.unwrap_or_else(|| owner.clone().into());
        let keys = OwnerForm { name, owner }.keys(Queue::Election, access)?;
        if value.len() > MAX_CANDIDATE_VALUE {
            let why = format!("a candidate's value has at most {MAX_CANDIDATE_VALUE} bytes");
            return Err(ApiError::new("too_large", why));
        }
        keep(keys, value, None, self.seconds)
    }
}

fn keep(
    (queue, key): (Bytes, Bytes),
    value: Bytes,
    permits: Option<u32>,
    seconds: u64,
) -> Result<Question, ApiError> {
    if !PLACE_SECONDS.contains(&seconds) {
        let (least, most) = PLACE_SECONDS.into_inner();
        return Err(ApiError::refused(format!(
            "\"seconds\" is {least} to {most}"
        )));
    }
    let ttl = Duration::from_secs(seconds);
    Ok(Question::Call(Call::Keep(OwnedPlace {
        queue,
        key,
        value,
        permits,
        ttl,
    })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TransferForm {
    to: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RevokeForm {
    lease: u64,
}

/// A transaction that does nothing but what single requests may do.
fn transaction(document: TransactionDocument, access: &WriteAccess) -> Result<Question, ApiError> {
    let transaction = document.read().map_err(ApiError::bad)?;
    transaction.check_size_within(MAX_STEPS)?;
    for condition in &transaction.conditions {
        readable(condition.key.clone())?;
    }
    for action in transaction.actions() {
        match action {
            Action::Put { lease: Some(_), .. } => {
                return Err(ApiError::new(
                    "forbidden",
                    "requests may not attach a key to a lease",
                ));
            }
            Action::Put { key, .. } | Action::Add { key, .. } => access.check(key)?,
            Action::Delete(range) => access.check(range.start())?,
            Action::Get { range, .. } => drop(readable(range.start().clone())?),
        }
    }
    Ok(Question::Transact(transaction))
}

/// A field that says `null` is not one that is missing.
fn said<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(field).map(Some)
}

fn key(text: Option<String>, base64: Option<String>) -> Result<Bytes, ApiError> {
    let key = bytes("key", text, base64)?;
    readable(key.ok_or_else(|| ApiError::bad("\"key\" is missing"))?)
}

fn prefix(text: Option<String>, base64: Option<String>) -> Result<KeyRange, ApiError> {
    let prefix = bytes("prefix", text, base64)?;
    let prefix =
        prefix.ok_or_else(|| ApiError::bad("\"prefix\" is missing; \"\" stands for all keys"))?;
    Ok(KeyRange::Prefix(readable(prefix)?))
}

/// The cluster's own keys are not for clients without the cluster key.
fn readable(key: Bytes) -> Result<Bytes, ApiError> {
    key_fits(&key)?;
    match key.starts_with(RESERVED) {
        false => Ok(key),
        true => Err(ApiError::new(
            "forbidden",
            "keys that begin with _/ belong to the cluster itself",
        )),
    }
}

impl From<Excess> for ApiError {
    fn from(excess: Excess) -> ApiError {
        ApiError::new("too_large", excess.to_string())
    }
}

fn bytes(
    name: &str,
    text: Option<String>,
    base64: Option<String>,
) -> Result<Option<Bytes>, ApiError> {
    text_or_base64(name, text.map(Bytes::from), base64).map_err(ApiError::bad)
}

fn nullable(
    name: &str,
    text: Option<Option<String>>,
    base64: Option<String>,
) -> Result<Option<Bytes>, ApiError> {
    match (text, base64) {
        (Some(None), None) => Ok(None),
        (text, base64) => match bytes(name, text.flatten(), base64)? {
            Some(bytes) => Ok(Some(bytes)),
            None => Err(ApiError::bad(format!(
                "{name:?} is a text, or null for a key that is absent"
            ))),
        },
    }
}

fn modified(revision: Option<u64>) -> Option<Target> {
    revision.map(Target::Modified)
}

/// Sets or removes one key, if it has no lease and equals `target`.
fn write(
    access: &WriteAccess,
    key: Bytes,
    target: Option<Target>,
    value: Option<Bytes>,
) -> Result<Question, ApiError> {
    access.check(&key)?;
    value_fits(value.as_deref().unwrap_or_default())?;
    if let Some(Target::Value(expected)) = &target {
        value_fits(expected)?;
    }
    let condition = |target, comparison| Condition {
        key: key.clone(),
        target,
        comparison,
    };
    let equal = |target| condition(target, Comparison::Equal);
    let unleased = equal(Target::Lease(LeaseId::NONE));
    // With this condition, a key was removed exactly if the conditions held.
    let there = condition(Target::Version(0), Comparison::Greater);
    let there = value.is_none().then_some(there);
    let conditions = [Some(unleased), target.map(equal), there];
    let action = match value {
        Some(value) => Action::put(key.clone(), value),
        None => Action::Delete(KeyRange::Key(key.clone())),
    };
    Ok(Question::Write {
        transaction: Transaction::when(
            conditions.into_iter().flatten().collect::<Vec<_>>(),
            [action],
        ),
        key,
    })
}
