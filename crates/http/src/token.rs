//! The secrets that clients show.

use std::sync::Arc;

use tokio::sync::watch;

/// The shortest token, in bytes.
const MIN_TOKEN: usize = 16;

/// A secret that gives its bearer rights. Clones share it, so that a running server's can be replaced.
#[derive(Clone)]
pub struct Token(Arc<watch::Sender<String>>);

/// Why a text is no token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenError;

impl std::fmt::Display for TokenError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "a token is one line of at least {MIN_TOKEN} letters, digits or signs without spaces; `openssl rand -hex 24` makes one"
        )
    }
}

impl std::error::Error for TokenError {}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token")
    }
}

impl PartialEq for Token {
    fn eq(&self, other: &Token) -> bool {
        self.is(other.text().as_bytes())
    }
}

impl Token {
    /// Takes a text, whatever spaces and line ends are around it.
    ///
    /// # Errors
    /// When it is too short, or could not stand in a header.
    pub fn new(text: &str) -> Result<Token, TokenError> {
        let text = text.trim();
        let fits = text.len() >= MIN_TOKEN && text.bytes().all(|byte| byte.is_ascii_graphic());
        let token = || Token(Arc::new(watch::Sender::new(text.to_owned())));
        fits.then(token).ok_or(TokenError)
    }

    /// Takes the secret of `new`. If that is another one, the watches and pages of the old one end.
    pub fn replace(&self, new: &Token) {
        if self != new {
            self.0.send_replace(new.text());
        }
    }

    fn text(&self) -> String {
        self.0.borrow().clone()
    }

    /// Whether this is it. Takes as long for a wrong text of its length as for the right one.
    pub(crate) fn is(&self, text: &[u8]) -> bool {
        let own = self.0.borrow();
        let differs = own.bytes().zip(text).fold(0, |all, (a, b)| all | (a ^ b));
        own.len() == text.len() && std::hint::black_box(differs) == 0
    }

    /// Waits until the secret of this moment has been replaced.
    pub(crate) fn replaced(&self) -> impl Future<Output = ()> + use<> {
        let mut secret = self.0.subscribe();
        async move { drop(secret.changed().await) }
    }
}
