//! Secrets that stand where a path, a name or an argument was expected, and would be repeated by the error about it.

use std::borrow::Cow;
use std::ops::Range;

/// What stands in the place of a secret.
const HIDDEN: &str = "<hidden>";

/// What a cluster key begins with.
const CLUSTER_KEY: &str = "mqraft-key-1:";

/// How a PEM file begins once it is encoded in base64, as in a secret of Kubernetes, and how private keys begin without
/// their first line: RSA, P-256, P-384 and P-521 in PKCS#8 and in their own formats, and Ed25519.
const BASE64_STARTS: [&str; 7] = [
    "LS0tLS1CRUdJTi",
    "MII",
    "MIG",
    "MIH",
    "MHcCAQEE",
    "MEECAQAw",
    "MC4CAQAw",
];

/// No key is shorter in base64.
const SHORTEST_BASE64: usize = 60;

/// The text without the secrets that can be told by their form: PEM sections, cluster keys, and the password of a URL.
///
/// ```
/// let shown = mqtt::input::redact("unexpected argument 'mqtt://ann:secret@broker'");
/// assert_eq!(shown, "unexpected argument 'mqtt://ann:<hidden>@broker'");
/// ```
pub fn redact(text: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(text);
    for find in [pem, base64, cluster_key, password, query] {
        let mut from = 0;
        while let Some(secret) = find(&text[from..]) {
            let start = from + secret.start;
            text.to_mut()
                .replace_range(start..from + secret.end, HIDDEN);
            from = start + HIDDEN.len();
        }
    }
    text
}

/// Whether the text holds a PEM section or a cluster key.
pub fn holds_key(text: &str) -> bool {
    [pem, base64, cluster_key]
        .iter()
        .any(|find| find(text).is_some())
}

/// How many bytes at the start of `text` are such characters.
fn run(text: &str, is_part: impl Fn(char) -> bool) -> usize {
    text.find(|letter| !is_part(letter)).unwrap_or(text.len())
}

fn is_base64(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '+' | '/' | '=')
}

/// Up to the end of its last line. If that is cut off, as far as it may be the section, also with escaped line ends.
fn pem(text: &str) -> Option<Range<usize>> {
    let start = text.find("-----BEGIN ")?;
    let rest = &text[start..];
    let whole = rest.find("-----END ").and_then(|last_line| {
        let label = last_line + "-----END ".len();
        Some(label + rest[label..].find("-----")? + "-----".len())
    });
    let is_part = |letter| is_base64(letter) || " -\\\r\n\t".contains(letter);
    let cut = || {
        rest[..run(rest, is_part)]
            .trim_end_matches(['\\', '\n'])
            .len()
    };
    Some(start..start + whole.unwrap_or_else(cut))
}

fn base64(text: &str) -> Option<Range<usize>> {
    let starts = BASE64_STARTS
        .iter()
        .flat_map(|start| text.match_indices(start));
    let is_key = |at: &usize| {
        let begins_word = !text[..*at].ends_with(|letter: char| letter.is_ascii_alphanumeric());
        begins_word && run(&text[*at..], is_base64) >= SHORTEST_BASE64
    };
    let start = starts.map(|(at, _)| at).filter(is_key).min()?;
    let mut end = start + run(&text[start..], is_base64);
    while let Some(line) = next_line(&text[end..])
        && let length @ 1.. = run(line, is_base64)
    {
        end = text.len() - line.len() + length;
    }
    Some(start..end)
}

/// What follows a line end at the start of `text`, which may be escaped, and the next line's indentation.
fn next_line(text: &str) -> Option<&str> {
    let after = |text, letters: [char; 2]| {
        let rest = str::trim_start_matches(text, '\\');
        rest.strip_prefix(letters[usize::from(rest.len() < str::len(text))])
    };
    let text = after(text, ['\r', 'r']).unwrap_or(text);
    Some(after(text, ['\n', 'n'])?.trim_start_matches(' '))
}

fn cluster_key(text: &str) -> Option<Range<usize>> {
    text.match_indices(CLUSTER_KEY).find_map(|(at, _)| {
        let start = at + CLUSTER_KEY.len();
        let digits = run(&text[start..], |letter| letter.is_ascii_hexdigit());
        (digits >= 8).then_some(start..start + digits)
    })
}

/// What follows each `://`, up to where a URL ends in a message, with its place.
fn urls(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.match_indices("://").map(|(at, _)| {
        let rest = &text[at + 3..];
        let url = &rest[..run(rest, |letter| !letter.is_whitespace() && letter != '"')];
        // The next of a list.
        let url = url.find("://").map_or(url, |next| &url[..next]);
        (
            at + 3,
            url.trim_end_matches(['\\', '\'', '`', ':', ';', ',', ')']),
        )
    })
}

fn password(text: &str) -> Option<Range<usize>> {
    urls(text).find_map(|(at, url)| {
        let (login, _) = url.rsplit_once('@')?;
        let (user, password) = login.split_once(':')?;
        // Our own examples.
        let is_example =
            password.eq_ignore_ascii_case("password") && user.eq_ignore_ascii_case("user");
        (!is_example).then_some(at + user.len() + 1..at + login.len())
    })
}

/// That of a WebSocket's URL, which may be a signature.
fn query(text: &str) -> Option<Range<usize>> {
    let is_websocket = |at: usize| {
        ["ws://", "wss://"]
            .iter()
            .any(|ws| text[..at].ends_with(ws))
    };
    urls(text).find_map(|(at, url)| {
        let mark = url.find('?').filter(|_| is_websocket(at))?;
        Some(at + mark + 1..at + url.len())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str = "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgxxxxxxxx/xxxxxxx";

    #[test]
    fn secrets_go_and_the_rest_stays() {
        let key = format!("-----BEGIN PRIVATE KEY-----\n{LINE}\nxx==\n-----END PRIVATE KEY-----");
        let table = [
            (format!("read {key}: no"), "read <hidden>: no"),
            (format!("{key:?} {key:?}"), "\"<hidden>\" \"<hidden>\""),
            (format!("'{}' found", &key[..60]), "'<hidden>' found"),
            (format!("/etc/{LINE}\nxx==: no"), "/etc/<hidden>: no"),
            (format!("{LINE}\r\n  xx\\\\nxx\\r\\nxx no"), "<hidden> no"),
            (format!("LS0tLS1CRUdJTi{LINE}"), "<hidden>"),
            (
                format!("\"mqraft-key-1:{}\"", "0f".repeat(32)),
                "\"mqraft-key-1:<hidden>\"",
            ),
            (
                "mqtt://a:b/@c@one,http://d:é@two:1".to_owned(),
                "mqtt://a:<hidden>@one,http://d:<hidden>@two:1",
            ),
            (
                "'wss://b/mqtt?X-Amz-Signature=1': no".to_owned(),
                "'wss://b/mqtt?<hidden>': no",
            ),
        ];
        for (text, shown) in table {
            assert_eq!(redact(&text), shown);
        }
        for plain in [
            "connected to mqtt://broker:1883, by ann@plant",
            "write http://USER:PASSWORD@HOST:PORT",
            "it needs a `BEGIN CERTIFICATE` section",
            "a key begins with mqraft-key-1:",
            "http://127.0.0.1:8080/health?deep=1 is down",
            "/srv/MIGRATION/ca.pem",
        ] {
            assert_eq!(redact(plain), plain);
        }
    }

    #[test]
    fn garbage_never_panics() {
        let mut random = fastrand::Rng::with_seed(1);
        let pieces =
            "-----BEGIN |-----END |-----|ws://|://|@|:|?|é|\n|\\n|\"| |mqraft-key-1:|0f0f0f0f";
        let pieces: Vec<&str> = pieces.split('|').chain([LINE]).collect();
        for _ in 0..20_000 {
            let text: String = (0..random.usize(..12))
                .map(|_| pieces[random.usize(..pieces.len())])
                .collect();
            assert!(!redact(&text).contains("-----BEGIN "), "{text:?}");
        }
    }
}
