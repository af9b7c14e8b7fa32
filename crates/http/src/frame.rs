//! The sites that may show the dashboard in a frame.

use std::fmt;

use hyper::header::HeaderValue;

use crate::reply::CONTENT_POLICY;

/// A site as browsers name it: scheme, host and port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin(String);

/// Why a text is no origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OriginError;

impl fmt::Display for OriginError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("write the site with its scheme, its name or IPv4 address and its port, and without a path, as in http://homeassistant.local:8123")
    }
}

impl std::error::Error for OriginError {}

impl Origin {
    /// Takes an origin, with or without a slash at its end.
    ///
    /// # Errors
    /// For anything else, which could say more in a header than was meant.
    pub fn new(text: &str) -> Result<Origin, OriginError> {
        let text = text.trim().trim_end_matches('/').to_ascii_lowercase();
        let (scheme, site) = text.split_once("://").ok_or(OriginError)?;
        let (host, port) = site.split_once(':').unwrap_or((site, "80"));
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-');
        let is_host = !host.is_empty() && host.chars().all(is_plain);
        let is_port = port.chars().all(is_plain) && port.parse::<u16>().is_ok();
        match matches!(scheme, "http" | "https") && is_host && is_port {
            true => Ok(Origin(text)),
            false => Err(OriginError),
        }
    }
}

/// The content security policy of a page that these sites may frame.
pub(crate) fn policy(sites: &[Origin]) -> HeaderValue {
    let sites: Vec<&str> = sites.iter().map(|site| site.0.as_str()).collect();
    let policy = match CONTENT_POLICY.strip_suffix("'none'") {
        Some(rest) if !sites.is_empty() => {
            HeaderValue::try_from(rest.to_owned() + &sites.join(" ")).ok()
        }
        _ => None,
    };
    policy.unwrap_or(HeaderValue::from_static(CONTENT_POLICY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_origin_reaches_the_header() {
        let sites =
            ["HTTP://ha.local:8123/", "https://10.0.0.2"].map(|it| Origin::new(it).unwrap());
        let header = policy(&sites);
        let expected = b"; frame-ancestors http://ha.local:8123 https://10.0.0.2";
        assert!(header.as_bytes().ends_with(expected), "{header:?}");
        assert!(policy(&[]).as_bytes().ends_with(b"frame-ancestors 'none'"));
        for wrong in [
            "*",
            "ha.local",
            "http://",
            "http://*",
            "http://a/b",
            "http://a:+1",
            "http://a; script-src *",
            "data://a",
        ] {
            assert_eq!(Origin::new(wrong), Err(OriginError), "{wrong}");
        }
    }
}
