//! Which clients may ask, and how often.
//!
//! A page of another site can make a browser ask here, with the browser's own address. Three things keep
//! it out: its `Origin` is not ours; a name that it lets point to this machine (DNS rebinding) is not
//! taken where no token is asked for; and the token is known to our page alone, not to the browser.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};

use crate::reply::{Reply, refusal};
use crate::token::Token;

/// Requests a second, and at once.
const RATE: f64 = 100.0;
const BURST: f64 = 200.0;

/// A wrong token counts as so many requests, against the rate of wrong tokens.
const GUESS: f64 = 20.0;

/// What an accepted client may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Has shown no token, where none is needed.
    Guest,
    /// Has shown the token that only reads.
    Reader,
    /// Has shown the operators' token.
    Operator,
}

/// Each kind of client has a rate of its own, so that none can use up another's.
#[derive(Default)]
pub(crate) struct Guard {
    token: Option<Token>,
    read_token: Option<Token>,
    operators: Allowance,
    readers: Allowance,
    guests: Allowance,
    wrong_tokens: Allowance,
}

/// What is left of a rate, and when that was.
struct Allowance(Mutex<(f64, Instant)>);

impl Default for Allowance {
    fn default() -> Allowance {
        Allowance(Mutex::new((BURST, Instant::now())))
    }
}

impl Allowance {
    fn take(&self, cost: f64) -> bool {
        let (left, at) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let more = now.duration_since(*at).min(Duration::from_mins(1));
        (*left, *at) = ((*left + more.as_secs_f64() * RATE).min(BURST), now);
        let enough = *left >= 1.0;
        if enough {
            *left -= cost;
        }
        enough
    }
}

impl Guard {
    pub(crate) fn new(token: Option<Token>, read_token: Option<Token>) -> Guard {
        Guard {
            token,
            read_token,
            ..Guard::default()
        }
    }

    fn has_token(&self) -> bool {
        self.token.is_some() || self.read_token.is_some()
    }

    /// The token that gives this access.
    pub(crate) fn token_of(&self, access: Access) -> Option<&Token> {
        match access {
            Access::Guest => None,
            Access::Reader => self.read_token.as_ref(),
            Access::Operator => self.token.as_ref(),
        }
    }

    /// Lets a request in; `open`: what it asks for is no secret.
    pub(crate) fn check(&self, head: &Parts, open: bool) -> Result<Access, Reply> {
        self.check_host(head)?;
        check_origin(head)?;
        let access = self.check_token(head, open)?;
        let allowance = match access {
            Access::Guest => &self.guests,
            Access::Reader => &self.readers,
            Access::Operator => &self.operators,
        };
        allowance
            .take(1.0)
            .then_some(access)
            .ok_or_else(|| too_often("too many requests"))
    }

    fn check_host(&self, head: &Parts) -> Result<(), Reply> {
        let host = header_text(head, header::HOST).unwrap_or_default();
        if self.has_token() || is_local_name(host) {
            return Ok(());
        }
        Err(refusal(
            StatusCode::FORBIDDEN,
            "forbidden",
            "ask for this server by its address or as localhost: other names are taken only where it has a token (--http-token-file)",
        ))
    }

    fn check_token(&self, head: &Parts, open: bool) -> Result<Access, Reply> {
        let given = header_text(head, header::AUTHORIZATION);
        let given = given.and_then(|given| {
            let (scheme, given) = given.split_once(' ')?;
            scheme.eq_ignore_ascii_case("bearer").then(|| given.trim())
        });
        let is_shown = |access: &Access| {
            let both = self.token_of(*access).zip(given);
            both.is_some_and(|(token, given)| token.is(given.as_bytes()))
        };
        let unauthorized = |why| refusal(StatusCode::UNAUTHORIZED, "unauthorized", why);
        let mut reply = match [Access::Operator, Access::Reader]
            .into_iter()
            .find(is_shown)
        {
            Some(access) => return Ok(access),
            None if open || !self.has_token() => return Ok(Access::Guest),
            None if given.is_none() => unauthorized(
                "the token is missing: send the header \"Authorization: Bearer TOKEN\"",
            ),
            None if self.wrong_tokens.take(GUESS) => unauthorized("this is not the token"),
            None => too_often("this is not the token, and too many wrong ones have come"),
        };
        let headers = reply.headers_mut();
        headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        // Clients that keep trying must not hold the connections that others need.
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        Err(reply)
    }
}

fn too_often(why: &str) -> Reply {
    let message = &format!("{why}: ask again in a second");
    let mut reply = refusal(StatusCode::TOO_MANY_REQUESTS, "busy", message);
    let second = HeaderValue::from_static("1");
    reply.headers_mut().insert(header::RETRY_AFTER, second);
    reply
}

/// Refuses what pages of other sites send. A link to the dashboard is all that they may have.
fn check_origin(head: &Parts) -> Result<(), Reply> {
    let host = header_text(head, header::HOST).unwrap_or_default();
    let is_own = |origin: &str| {
        let rest = origin.split_once("://").map(|(_, rest)| rest);
        rest.is_some_and(|rest| rest.eq_ignore_ascii_case(host))
    };
    let origin = head.headers.get(header::ORIGIN);
    let site = header_text(head, HeaderName::from_static("sec-fetch-site"));
    let mode = header_text(head, HeaderName::from_static("sec-fetch-mode"));
    let is_link = mode == Some("navigate") && head.method == Method::GET && head.uri.path() == "/";
    let is_foreign = match origin {
        // Behind a proxy the host may be another one than the browser knows.
        Some(origin) => site != Some("same-origin") && !origin.to_str().is_ok_and(is_own),
        None => matches!(site, Some("cross-site" | "same-site")) && !is_link,
    };
    match is_foreign {
        false => Ok(()),
        true => Err(refusal(
            StatusCode::FORBIDDEN,
            "forbidden",
            "pages of other sites may not ask here",
        )),
    }
}

fn header_text(head: &Parts, name: HeaderName) -> Option<&str> {
    head.headers.get(name)?.to_str().ok()
}

/// Whether a `Host` is an address, or the name that every machine has for itself: no name server decides
/// where these lead.
fn is_local_name(host: &str) -> bool {
    if let Some(rest) = host.strip_prefix('[') {
        let (address, port) = rest.split_once(']').unwrap_or((rest, "x"));
        return address.parse::<IpAddr>().is_ok() && (port.is_empty() || port.starts_with(':'));
    }
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use hyper::Request;

    use super::*;

    const TOKEN: &str = "0123456789abcdef";

    fn status(guard: &Guard, headers: &[(&str, &str)], path: &str, open: bool) -> u16 {
        let mut request = Request::get(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (head, ()) = request.body(()).expect("a request").into_parts();
        match guard.check(&head, open) {
            Ok(_) => 200,
            Err(reply) => reply.status().as_u16(),
        }
    }

    #[test]
    fn a_name_that_a_stranger_points_here_is_refused() {
        let guard = Guard::new(None, None);
        for (host, expected) in [
            ("localhost", 200),
            ("LOCALHOST:7373", 200),
            ("127.0.0.1:7373", 200),
            ("[::1]:7373", 200),
            ("10.1.2.3:7373", 200),
            ("evil.example:7373", 403),
            ("localhost.evil.example", 403),
            ("127.0.0.1.evil.example:7373", 403),
            ("[::1].evil.example", 403),
            ("", 403),
        ] {
            assert_eq!(
                status(&guard, &[("host", host)], "/api", false),
                expected,
                "{host}"
            );
        }
    }

    #[test]
    fn pages_of_other_sites_may_link_here_and_nothing_else() {
        let guard = Guard::new(None, None);
        let host = ("host", "localhost:7373");
        let check = |headers: &[(&str, &str)], path| {
            status(&guard, &[&[host], headers].concat(), path, false)
        };
        assert_eq!(check(&[("origin", "http://localhost:7373")], "/api"), 200);
        for origin in ["http://evil.example", "http://localhost:8080", "null"] {
            assert_eq!(check(&[("origin", origin)], "/api"), 403, "{origin}");
        }
        let foreign = ("sec-fetch-site", "cross-site");
        assert_eq!(
            check(&[foreign, ("sec-fetch-mode", "no-cors")], "/metrics"),
            403
        );
        assert_eq!(check(&[foreign, ("sec-fetch-mode", "navigate")], "/"), 200);
        assert_eq!(check(&[("sec-fetch-site", "same-origin")], "/api"), 200);
        // A proxy in front has another name.
        let own = [
            ("origin", "https://gw-1.example"),
            ("sec-fetch-site", "same-origin"),
        ];
        assert_eq!(check(&own, "/api"), 200);
        assert_eq!(
            check(&[("origin", "https://gw-1.example"), foreign], "/api"),
            403
        );
    }

    #[test]
    fn a_token_opens_what_is_closed_and_guesses_run_dry() {
        let guard = Guard::new(
            Some(Token::new(&format!("{TOKEN}\n")).expect("a token")),
            None,
        );
        let host = ("host", "gw-1.plant.example");
        let right = format!("Bearer {TOKEN}");
        assert_eq!(
            status(&guard, &[host, ("authorization", &right)], "/api", false),
            200
        );
        assert_eq!(status(&guard, &[host], "/", true), 200);
        assert_eq!(status(&guard, &[host], "/api", false), 401);
        let guess = [host, ("authorization", "Bearer 0123456789abcdeX")];
        let refused: Vec<u16> = (0..20)
            .map(|_| status(&guard, &guess, "/api", false))
            .collect();
        assert_eq!((refused[0], refused[19]), (401, 429), "{refused:?}");
        let right = [host, ("authorization", &right)];
        assert_eq!(status(&guard, &right, "/api", false), 200);
        assert_eq!(status(&guard, &[host], "/", true), 200);
    }

    #[test]
    fn a_short_token_is_none() {
        assert!(Token::new("short").is_err());
        assert!(Token::new("sixteen letters and a space").is_err());
    }
}
