//! The login that precedes MQTT on a direct connection. All its messages have a fixed size.
//!
//! ```text
//!   caller                                             listener
//!     │ ── greeting: name of the protocol, role, nonce ──► │
//!     │ ◄───────────────────────────────────────── nonce ──│
//!     │ ── proof ────────────────────────────────────────► │
//!     │ ◄──────────────────────── accepted and proof, or refused
//! ```
//!
//! A proof covers both nonces, its side, the cluster's topics and the node id that the caller expects. So it is of no use
//! in another connection, and an address that leads to another node than was meant leads nowhere. A listener gives its
//! proof only to a caller that has given one.

use std::fmt;
use std::io;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const PROTOCOL: &[u8; 16] = b"mqraft direct 1\n";
const NONCE: usize = 32;
/// The protocol, the role, whether a node id is expected, and the nonce.
const GREETING: usize = PROTOCOL.len() + 2 + NONCE;
const ACCEPTED: u8 = 1;
const REFUSED: u8 = 0;

pub(crate) type Proof = [u8; 32];

/// The cluster keys as they are at each moment.
///
/// The library's public types hold them, and programs may use those types across `catch_unwind`.
pub trait Keys: Send + Sync + RefUnwindSafe {
    /// Proves possession of the key in use, for this transcript alone.
    fn prove(&self, transcript: &[u8]) -> [u8; 32];
    /// Whether `proof` was made for this transcript with any accepted key.
    fn verify(&self, transcript: &[u8], proof: &[u8; 32]) -> bool;
    /// Bytes that cannot be guessed.
    ///
    /// # Errors
    /// When the system gives none.
    fn nonce(&self) -> io::Result<[u8; 32]>;
}

/// Everything that a login needs.
#[derive(Clone)]
pub struct Pass {
    /// The levels with which all topics of the cluster begin.
    pub root: String,
    /// The cluster keys.
    pub keys: Arc<dyn Keys>,
}

impl fmt::Debug for Pass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Pass({})", self.root)
    }
}

/// The kind of process that has connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Client,
    Node,
}

/// Why a login failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("has another cluster key, prefix or cluster name")]
    Refused,
    #[error("does not answer as a node does ({0}): check that this is the port of its --direct")]
    Broken(#[from] io::Error),
}

/// A login that has succeeded. It is kept, since the keys may change while the connection lasts.
pub(crate) struct Login {
    pub(crate) role: Role,
    transcript: Vec<u8>,
    is_caller: bool,
    /// The other end's last proof that was valid, and its newest, which may be of a key that this end gets later.
    proofs: [Proof; 2],
}

impl Login {
    pub(super) fn new(pass: &Pass, said: [&[u8]; 3], role: Role, is_caller: bool) -> Login {
        let transcript = [&said.concat(), pass.root.as_bytes()].concat();
        Login {
            role,
            transcript,
            is_caller,
            proofs: Default::default(),
        }
    }

    fn of_side(&self, is_caller: bool) -> Vec<u8> {
        [&[u8::from(is_caller)], &self.transcript[..]].concat()
    }

    /// This end's proof under the key that is in use now.
    pub(crate) fn prove(&self, pass: &Pass) -> Proof {
        pass.keys.prove(&self.of_side(self.is_caller))
    }

    pub(crate) fn take_proof(&mut self, pass: &Pass, proof: Proof) {
        self.proofs[1] = proof;
        if pass.keys.verify(&self.of_side(!self.is_caller), &proof) {
            self.proofs[0] = proof;
        }
    }

    /// Whether the other end has proved a key that is accepted now.
    pub(crate) fn holds(&self, pass: &Pass) -> bool {
        let transcript = self.of_side(!self.is_caller);
        let mut proofs = self.proofs.iter();
        proofs.any(|proof| pass.keys.verify(&transcript, proof))
    }
}

/// Logs in. With `expected`, only the node of this id accepts.
pub(crate) async fn call(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    pass: &Pass,
    role: Role,
    expected: Option<[u8; 16]>,
) -> Result<Login, Failure> {
    let kind = [u8::from(role == Role::Node), u8::from(expected.is_some())];
    let greeting = [&PROTOCOL[..], &kind, &pass.keys.nonce()?].concat();
    stream.write_all(&greeting).await?;
    let nonce: [u8; NONCE] = read(stream).await?;
    let said = [&greeting[..], &nonce, &expected.unwrap_or_default()];
    let mut login = Login::new(pass, said, role, true);
    stream.write_all(&login.prove(pass)).await?;
    if stream.read_u8().await? != ACCEPTED {
        return Err(Failure::Refused);
    }
    login.take_proof(pass, read(stream).await?);
    login.holds(pass).then_some(login).ok_or(Failure::Refused)
}

/// Answers a login, as the node with this id.
pub(crate) async fn answer(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    pass: &Pass,
    node: [u8; 16],
) -> Result<Login, Failure> {
    // By itself, so that an ordinary MQTT client is turned away at once.
    let first = stream.read_u8().await?;
    if first != PROTOCOL[0] {
        return Err(Failure::Refused);
    }
    let greeting = [&[first][..], &read::<{ GREETING - 1 }>(stream).await?].concat();
    let Some(&[is_node @ 0..=1, expects @ 0..=1, ..]) = greeting.strip_prefix(PROTOCOL) else {
        return Err(Failure::Refused);
    };
    let role = if is_node == 1 {
        Role::Node
    } else {
        Role::Client
    };
    let expected = if expects == 1 { node } else { [0; 16] };
    let nonce = pass.keys.nonce()?;
    stream.write_all(&nonce).await?;
    let mut login = Login::new(pass, [&greeting, &nonce, &expected], role, false);
    login.take_proof(pass, read(stream).await?);
    if !login.holds(pass) {
        stream.write_all(&[REFUSED]).await?;
        return Err(Failure::Refused);
    }
    let accepted = [&[ACCEPTED][..], &login.prove(pass)].concat();
    stream.write_all(&accepted).await?;
    Ok(login)
}

async fn read<const N: usize>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}
