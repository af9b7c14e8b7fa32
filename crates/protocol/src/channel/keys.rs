//! The cluster key and what is derived from it.
//!
//! ```text
//! cluster key ─┬─ HKDF(cluster id, sender, node key, incarnation) ─► frame key of one process
//!              ├─ HKDF("presence")                                ─► tags of births and wills
//!              ├─ HKDF("message", its unique id)                  ─► the buffers that a consumer's standbys send
//!              └─ HKDF("direct")                                  ─► logins on direct paths
//! ```
//!
//! A shared key keeps out every process that does not hold it, the broker included. It does not protect
//! against a member: each holder of the key can speak as any node.

use std::fmt;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use raft::NodeKey;
use ring::{aead, digest, hkdf, hmac};

use crate::name::Name;

/// Bytes of a cluster key.
pub const KEY_BYTES: usize = 32;

/// What a key file begins with.
const KEY_PREFIX: &str = "mqraft-key-1:";

/// The secret with which the members of a cluster encrypt and authenticate their messages.
///
/// Create one with `generate_cluster_key` or `mqraft keygen`, and give it to every node and client.
#[derive(Clone)]
pub struct ClusterKey {
    bytes: [u8; KEY_BYTES],
    id: KeyId,
    /// Derived once, because every node checks every status.
    presence: [u8; 32],
}

/// Says under which key a frame is sealed; zero means under none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyId(pub(crate) u8);

/// Frames without a key: a checksum instead of a seal.
pub(crate) const INSECURE: KeyId = KeyId(0);

/// An error in parsing a cluster key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The text does not begin with the prefix of a key.
    #[error(
        "not a cluster key: a key file holds a line that begins with {KEY_PREFIX:?}; copy it from another machine, or make the first with `mqraft keygen`"
    )]
    Prefix,
    /// The key is not 32 bytes in hexadecimal.
    #[error("a damaged cluster key: {KEY_PREFIX:?} is followed by {} hexadecimal digits", 2 * KEY_BYTES)]
    Digits,
}

impl ClusterKey {
    /// Creates a key from bytes, which must come from a cryptographic random source.
    pub fn from_bytes(bytes: [u8; KEY_BYTES]) -> ClusterKey {
        let digest = digest::digest(&digest::SHA256, &[b"key id", &bytes[..]].concat());
        // Zero is taken: it means no key.
        let id = KeyId(digest.as_ref()[0].max(1));
        let mut key = ClusterKey {
            bytes,
            id,
            presence: [0; 32],
        };
        key.presence = key.derive(&[b"presence"]);
        key
    }

    /// Parses the output of [`to_text`](Self::to_text). Surrounding whitespace is ignored.
    ///
    /// # Errors
    /// Fails if the text is not a key.
    pub fn parse(text: &str) -> Result<ClusterKey, KeyError> {
        let digits = text
            .trim()
            .strip_prefix(KEY_PREFIX)
            .ok_or(KeyError::Prefix)?;
        let bytes = hex_decode(digits).ok_or(KeyError::Digits)?;
        Ok(ClusterKey::from_bytes(
            bytes.try_into().map_err(|_| KeyError::Digits)?,
        ))
    }

    /// Returns the one-byte id that frames carry unencrypted. About one in 255 pairs of keys have the same id.
    pub fn id(&self) -> u8 {
        self.id.0
    }

    /// Returns the key in the format of a key file.
    pub fn to_text(&self) -> String {
        format!("{KEY_PREFIX}{}", hex(&self.bytes))
    }

    fn derive(&self, info: &[&[u8]]) -> [u8; 32] {
        let salt = hkdf::Salt::new(hkdf::HKDF_SHA256, b"raft-over-mqtt 1");
        let mut out = [0; 32];
        salt.extract(&self.bytes)
            .expand(info, hkdf::HKDF_SHA256)
            .and_then(|okm| okm.fill(&mut out))
            .expect("32 bytes are within what HKDF yields");
        out
    }
}

/// As [`ClusterKey::parse`].
impl std::str::FromStr for ClusterKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<ClusterKey, KeyError> {
        ClusterKey::parse(text)
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterKey(id {})", self.id.0)
    }
}

/// The cluster keys that a process accepts. It encrypts with the first one.
#[derive(Clone, Debug, Default)]
pub struct KeyRing {
    keys: Vec<ClusterKey>,
}

impl KeyRing {
    /// Returns an empty ring. Messages then have only a checksum, which is meant for a broker on this machine.
    pub fn insecure() -> KeyRing {
        KeyRing::default()
    }

    /// Returns a ring that encrypts with `key`.
    pub fn of(key: ClusterKey) -> KeyRing {
        KeyRing { keys: vec![key] }
    }

    /// Adds a key that is accepted too, as during a rotation.
    pub fn also(mut self, key: ClusterKey) -> KeyRing {
        self.keys.push(key);
        self
    }

    /// Those of these keys that are not among `others`.
    pub(crate) fn without(&self, others: &KeyRing) -> KeyRing {
        let kept = |key: &&ClusterKey| others.keys.iter().all(|other| other.bytes != key.bytes);
        let keys = self.keys.iter().filter(kept).cloned().collect();
        KeyRing { keys }
    }

    /// Whether these are the same keys in the same order.
    #[doc(hidden)]
    pub fn is_same(&self, other: &KeyRing) -> bool {
        let bytes = |ring: &KeyRing| ring.keys.iter().map(|key| key.bytes).collect::<Vec<_>>();
        bytes(self) == bytes(other)
    }

    /// Returns the [id](ClusterKey::id) of each key, beginning with the one that encrypts.
    pub fn ids(&self) -> Vec<u8> {
        self.keys.iter().map(ClusterKey::id).collect()
    }

    /// Returns whether the ring is empty.
    pub fn is_insecure(&self) -> bool {
        self.keys.is_empty()
    }

    pub(crate) fn sealing(&self) -> Option<&ClusterKey> {
        self.keys.first()
    }

    pub(crate) fn sealing_id(&self) -> KeyId {
        self.sealing().map_or(INSECURE, |key| key.id)
    }

    /// The keys under which a frame may be sealed, two of a ring by chance sharing an id.
    /// `None`: insecure, and allowed.
    pub(crate) fn find(&self, id: KeyId) -> impl Iterator<Item = Option<&ClusterKey>> {
        let insecure = (id == INSECURE && self.keys.is_empty()).then_some(None);
        let keys = self.keys.iter().filter(move |key| key.id == id);
        insecure.into_iter().chain(keys.map(Some))
    }

    /// Proves that this process holds the key that seals, in the login on a direct path that began with `transcript`.
    #[doc(hidden)]
    pub fn prove_login(&self, transcript: &[u8]) -> [u8; 32] {
        let proof = hmac::sign(&login_key(self.sealing()), transcript);
        proof.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// Whether `proof` is that of [`KeyRing::prove_login`] under any of the keys.
    #[doc(hidden)]
    pub fn verify_login(&self, transcript: &[u8], proof: &[u8]) -> bool {
        let fits = |key| hmac::verify(&login_key(key), transcript, proof).is_ok();
        match self.keys.as_slice() {
            [] => fits(None),
            keys => keys.iter().any(|key| fits(Some(key))),
        }
    }

    /// Encrypts a message in place. No other message may ever have the same `id`.
    #[doc(hidden)]
    pub fn seal(&self, id: &[u8], message: &mut Vec<u8>) {
        let cipher = message_key(self.sealing(), id).cipher();
        let sealed = cipher.seal_in_place_append_tag(only_nonce(), aead::Aad::empty(), message);
        sealed.expect("a message in memory is within ChaCha20's limit");
    }

    /// Decrypts the result of [`KeyRing::seal`] under any of the keys.
    #[doc(hidden)]
    pub fn open(&self, id: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let open = |key| {
            let (cipher, mut message) = (message_key(key, id).cipher(), sealed.to_vec());
            let opened = cipher.open_in_place(only_nonce(), aead::Aad::empty(), &mut message);
            let length = opened.ok()?.len();
            message.truncate(length);
            Some(message)
        };
        match self.keys.as_slice() {
            [] => open(None),
            keys => keys.iter().find_map(|key| open(Some(key))),
        }
    }

    /// The tag of a birth or a will, under the key that seals.
    #[doc(hidden)]
    pub fn tag(&self, message: &[u8]) -> String {
        tag(&presence_key(self.sealing()), message)
    }

    /// Whether `claimed` is the tag of `message` under any of the keys.
    #[doc(hidden)]
    pub fn verify(&self, message: &[u8], claimed: &str) -> bool {
        let fits = |key| equal(&tag(&presence_key(key), message), claimed);
        match self.keys.as_slice() {
            [] => fits(None),
            keys => keys.iter().any(|key| fits(Some(key))),
        }
    }
}

impl From<ClusterKey> for KeyRing {
    fn from(key: ClusterKey) -> KeyRing {
        KeyRing::of(key)
    }
}

/// Without a key: insecure.
impl From<Option<ClusterKey>> for KeyRing {
    fn from(key: Option<ClusterKey>) -> KeyRing {
        key.map_or_else(KeyRing::insecure, KeyRing::of)
    }
}

/// What births and wills are tagged with; all zero without a key.
fn presence_key(key: Option<&ClusterKey>) -> [u8; 32] {
    key.map_or([0; 32], |key| key.presence)
}

fn message_key(key: Option<&ClusterKey>, id: &[u8]) -> FrameKey {
    FrameKey(key.map_or([0; 32], |key| key.derive(&[b"message", id])))
}

/// The nonce for a key that encrypts a single message.
fn only_nonce() -> aead::Nonce {
    aead::Nonce::assume_unique_for_key([0; aead::NONCE_LEN])
}

fn login_key(key: Option<&ClusterKey>) -> hmac::Key {
    let bytes = key.map_or([0; 32], |key| key.derive(&[b"direct"]));
    hmac::Key::new(hmac::HMAC_SHA256, &bytes)
}

fn tag(key: &[u8; 32], message: &[u8]) -> String {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message);
    hex(&tag.as_ref()[..16])
}

/// Compares without telling by its duration how much of a guess was right.
fn equal(a: &str, b: &str) -> bool {
    let differing = a.bytes().zip(b.bytes()).fold(0, |or, (a, b)| or | (a ^ b));
    a.len() == b.len() && differing == 0
}

/// A random 128-bit id of a process, which changes at each start.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub [u8; 16]);

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0[..4]))
    }
}

/// Which cluster a frame belongs to: prefix, name and, once formed, its formation. Two clusters
/// on one broker, or one that was formed anew under its old name, never take each other's frames.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterId(pub [u8; 8]);

impl ClusterId {
    /// The id below `root` (`<prefix>/<cluster>`), of the formation with this digest, or of the
    /// lobby where nodes meet before they know of one.
    #[doc(hidden)]
    pub fn new(root: &str, formation: Option<&[u8; 32]>) -> ClusterId {
        let mut context = digest::Context::new(&digest::SHA256);
        context.update(b"cluster id");
        context.update(&(root.len() as u64).to_be_bytes());
        context.update(root.as_bytes());
        context.update(formation.map_or(&[], |digest| &digest[..]));
        let digest = context.finish();
        ClusterId(digest.as_ref()[..8].try_into().expect("eight of 32 bytes"))
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

/// The frame key of one sending process in one cluster. A cipher is made of it for each frame, at next to no
/// cost, since one takes more than 500 bytes.
pub(crate) struct FrameKey([u8; 32]);

impl FrameKey {
    pub(crate) fn cipher(&self) -> aead::LessSafeKey {
        let key = aead::UnboundKey::new(&aead::CHACHA20_POLY1305, &self.0);
        aead::LessSafeKey::new(key.expect("ChaCha20 takes 32 bytes"))
    }
}

/// Derives the frame key of one sending process in one cluster.
pub(crate) fn frame_key(
    key: &ClusterKey,
    cluster: ClusterId,
    sender: &Name,
    node_key: NodeKey,
    incarnation: Incarnation,
) -> FrameKey {
    let length = [sender.as_str().len() as u8];
    FrameKey(key.derive(&[
        b"frame",
        &cluster.0,
        &length,
        sender.as_str().as_bytes(),
        &node_key.to_bytes(),
        &incarnation.0,
    ]))
}

/// Unpredictable numbers from one seed: challenges and the like.
pub struct Nonces {
    key: hmac::Key,
    drawn: u64,
}

impl Nonces {
    /// Starts the sequence. The seed must be random and secret.
    pub fn new(seed: &[u8; 32]) -> Nonces {
        Nonces {
            key: hmac::Key::new(hmac::HMAC_SHA256, seed),
            drawn: 0,
        }
    }

    /// Returns the next number.
    pub fn draw(&mut self) -> u64 {
        self.drawn += 1;
        let tag = hmac::sign(&self.key, &self.drawn.to_be_bytes());
        u64::from_be_bytes(tag.as_ref()[..8].try_into().expect("eight of 32 bytes"))
    }

    /// The key and the incarnation of a process that is no node and keeps neither.
    pub fn draw_identity(&mut self) -> (NodeKey, Incarnation) {
        let mut sixteen = || {
            let (high, low) = (self.draw(), self.draw());
            (u128::from(high) << 64) | u128::from(low)
        };
        (NodeKey(sixteen()), Incarnation(sixteen().to_be_bytes()))
    }

    /// What the processes of `peer` are to echo in this stretch of time, to follow `admitted`.
    /// Computed, not remembered, so that no flood of replayed frames makes us forget what we
    /// asked.
    pub(crate) fn challenge(
        &self,
        peer: NodeKey,
        admitted: Option<Incarnation>,
        stretch: u64,
    ) -> u64 {
        let admitted = admitted.map_or([0; 16], |admitted| admitted.0);
        let stretch = stretch.to_be_bytes();
        let message = [b"challenge", &peer.to_bytes()[..], &admitted, &stretch].concat();
        let tag = hmac::sign(&self.key, &message);
        u64::from_be_bytes(tag.as_ref()[..8].try_into().expect("eight of 32 bytes"))
    }
}

/// Lower-case hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}

/// Decodes hexadecimal digits, or returns `None` for any other text.
pub fn hex_decode(digits: &str) -> Option<Vec<u8>> {
    HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_come_back_from_their_text() {
        let key = ClusterKey::from_bytes([7; KEY_BYTES]);
        let text = key.to_text();
        assert_eq!(
            ClusterKey::parse(&format!("{text}\n")).unwrap().bytes,
            key.bytes
        );
        assert_eq!(ClusterKey::parse("hunter2").unwrap_err(), KeyError::Prefix);
        assert_eq!(
            ClusterKey::parse(&text[..text.len() - 2]).unwrap_err(),
            KeyError::Digits
        );
        assert_eq!(
            ClusterKey::parse(&text.replace('7', "x")).unwrap_err(),
            KeyError::Digits
        );
        assert!(!format!("{key:?}").contains("0707"), "a key is never shown");
    }

    /// Fuzzing, `names`: a sign in a digit's place was read as a zero, so that a damaged key file
    /// was taken for another key.
    #[test]
    fn a_sign_is_no_digit() {
        let text = ClusterKey::from_bytes([0x0a; KEY_BYTES]).to_text();
        let damaged = text.replacen("0a0a", "0a+a", 1);
        assert_eq!(ClusterKey::parse(&damaged).unwrap_err(), KeyError::Digits);
    }

    #[test]
    fn a_sealed_message_opens_only_with_its_key_and_id() {
        let [key, other] = [1, 2].map(|it| ClusterKey::from_bytes([it; KEY_BYTES]));
        let mut sealed = b"21.5 degrees".to_vec();
        KeyRing::of(key.clone()).seal(b"id", &mut sealed);
        assert!(!sealed.starts_with(b"21.5"));
        let rotating = KeyRing::of(other.clone()).also(key);
        assert_eq!(rotating.open(b"id", &sealed).unwrap(), b"21.5 degrees");
        assert_eq!(rotating.open(b"other id", &sealed), None);
        assert_eq!(KeyRing::of(other).open(b"id", &sealed), None);
        assert_eq!(KeyRing::insecure().open(b"id", &sealed), None);
    }

    /// With a key, nothing unsealed is taken; without one, nothing sealed.
    #[test]
    fn a_ring_takes_only_its_own_kind() {
        let key = ClusterKey::from_bytes([1; KEY_BYTES]);
        let ring = KeyRing::of(key.clone());
        assert_eq!(ring.find(INSECURE).count(), 0);
        assert_eq!(ring.find(key.id).count(), 1);
        assert_eq!(KeyRing::insecure().find(key.id).count(), 0);
        assert_eq!(KeyRing::insecure().find(INSECURE).count(), 1);
    }
}
