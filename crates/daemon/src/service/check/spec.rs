//! What `--check` and `--requires` take.

use std::fmt;
use std::str::FromStr;

use host::address::Address;
use http_types::Uri;
use raft_over_mqtt::__private::{TopicWatch, short_line};

/// How much of a check is quoted in messages.
const SHOWN: usize = 60;

const KINDS: &str = "a shell command, http://HOST:PORT/PATH, tcp://HOST:PORT or mqtt:TOPIC";

/// What is checked.
#[derive(Clone, Copy)]
pub(super) enum Subject {
    Program,
    Machine,
}

/// One check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Spec {
    /// A line for `sh -c` that must end with exit code 0.
    Shell(String),
    /// A GET that must be answered with 2xx or 3xx.
    Http { server: Server, target: String },
    /// A port that must accept a connection.
    Tcp(Server),
    /// A topic filter on which messages must keep arriving.
    Mqtt(String),
    /// The program must report through `sd_notify`.
    Notify,
    /// This machine must be able to take an `--address`.
    Link(Address),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Server {
    /// An IPv6 address is in brackets.
    host: String,
    port: u16,
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

impl FromStr for Spec {
    type Err = String;

    fn from_str(text: &str) -> Result<Spec, String> {
        let text = text.trim();
        match text {
            "" => return Err(format!("it is empty: write {KINDS}")),
            "notify" => return Ok(Spec::Notify),
            _ => {}
        }
        let is_name = |c: char| c.is_ascii_alphanumeric() || ".-".contains(c);
        let split = text.split_once(':');
        let Some((scheme, rest)) =
            split.filter(|(scheme, _)| !scheme.is_empty() && scheme.chars().all(is_name))
        else {
            return Ok(Spec::Shell(text.to_owned()));
        };
        match (scheme.to_ascii_lowercase().as_str(), rest.starts_with("//")) {
            ("http", true) => {
                let (server, target) = url(text, Some(80), "http://127.0.0.1:1880/health")?;
                Ok(Spec::Http { server, target })
            }
            ("tcp", true) => match url(text, None, "tcp://127.0.0.1:502")? {
                (server, target) if target == "/" => Ok(Spec::Tcp(server)),
                _ => Err("tcp:// takes no path: write tcp://HOST:PORT".to_owned()),
            },
            ("https", _) => Err(
                "https is not built in: use http://, or a command such as 'curl -fsS https://HOST/PATH'"
                    .to_owned(),
            ),
            ("mqtt", false) if TopicWatch::is_filter(rest) && rest.trim() == rest => {
                Ok(Spec::Mqtt(rest.to_owned()))
            }
            ("mqtt" | "mqtts", _) => Err(
                "write mqtt:TOPIC, as in mqtt:plant/+/state; the broker is that of --broker".to_owned(),
            ),
            _ => Err(format!("no such kind of check: write {KINDS}")),
        }
    }
}

/// The server of a URL, and its path with the query.
fn url(text: &str, usual_port: Option<u16>, example: &str) -> Result<(Server, String), String> {
    let wrong = |what: &str| format!("{what}: write it as in {example}");
    let uri: Uri = text.parse().map_err(|error| wrong(&format!("{error}")))?;
    let authority = uri.authority().filter(|found| !found.host().is_empty());
    let authority = authority.ok_or_else(|| wrong("the host is missing"))?;
    if authority.as_str().contains('@') {
        return Err(
            "a login in the URL is not supported: use a command such as 'curl -fsS --netrc URL'"
                .to_owned(),
        );
    }
    let port = match authority.as_str() == authority.host() {
        true => usual_port,
        false => authority.port_u16().filter(|port| *port > 0),
    };
    let server = Server {
        host: authority.host().to_owned(),
        port: port.ok_or_else(|| wrong("it needs a port from 1 to 65535"))?,
    };
    let query = uri.query().map(|query| format!("?{query}"));
    Ok((server, uri.path().to_owned() + &query.unwrap_or_default()))
}

/// A shell line as its first program alone, since arguments and assignments may hold a password.
pub(crate) fn without_arguments(line: &str) -> String {
    let is_assignment = |word: &String| word.contains('=');
    let mut words = shlex::Shlex::new(line)
        .skip_while(|word| word == "!" || word == "exec" || is_assignment(word));
    // The rest of an assignment such as `A=$(cat secret)` is no program.
    let program = words.next().filter(|_| {
        !line
            .split_whitespace()
            .next()
            .is_some_and(|it| it.contains(['(', '`']))
    });
    let program = program.unwrap_or_default();
    let program = program
        .split([';', '|', '&', '<', '>', ' '])
        .next()
        .unwrap_or_default();
    match program == line.trim() {
        true => short_line(program, SHOWN),
        false => short_line(&format!("{program} …"), SHOWN),
    }
}

/// As messages name it, which are published: short, and without arguments or a query, which may hold a secret.
impl fmt::Display for Spec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Spec::Shell(line) => return write!(f, "`{}`", without_arguments(line)),
            Spec::Http { server, target } => {
                let path = target.split('?').next().unwrap_or_default();
                format!("http://{server}{path}")
            }
            Spec::Tcp(server) => format!("tcp://{server}"),
            Spec::Mqtt(filter) => format!("mqtt:{filter}"),
            Spec::Link(address) => format!("of --address {address}"),
            Spec::Notify => "notify".to_owned(),
        };
        f.write_str(&short_line(&text, SHOWN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_is_recognised() {
        for (text, shown) in [
            ("test -e /dev/ttyUSB0", "`test …`"),
            ("curl -u me:secret http://a/b", "`curl …`"),
            ("./probe", "`./probe`"),
            ("A=$(echo secret) probe", "`…`"),
            (": nothing", "`: …`"),
            ("PATH=/a:/b probe", "`probe …`"),
            ("HTTP://localhost", "http://localhost:80/"),
            ("http://[::1]:1880/up?token=secret", "http://[::1]:1880/up"),
            ("tcp://127.0.0.1:502", "tcp://127.0.0.1:502"),
            ("mqtt:plant/+/state", "mqtt:plant/+/state"),
            ("mqtt:/a b/#", "mqtt:/a b/#"),
            (" notify\n", "notify"),
        ] {
            let spec: Result<Spec, _> = text.parse();
            assert_eq!(spec.map(|spec| spec.to_string()).as_deref(), Ok(shown));
        }
    }

    #[test]
    fn a_mistake_is_answered_with_the_remedy() {
        for (text, remedy) in [
            (" ", "it is empty"),
            ("https://localhost", "curl -fsS"),
            ("http://user:secret@localhost", "--netrc"),
            ("http://localhost:99999", "1 to 65535"),
            ("http://localhost/a b", "http://127.0.0.1:1880/health"),
            ("http://:80", "http://127.0.0.1:1880/health"),
            ("tcp://localhost", "needs a port"),
            ("tcp://localhost:1/x", "no path"),
            ("tcp:localhost:502", "tcp://HOST:PORT"),
            ("localhost:1880", "tcp://HOST:PORT"),
            ("udp://localhost:53", "no such kind"),
            ("mqtt:", "mqtt:TOPIC"),
            ("mqtt: a", "mqtt:TOPIC"),
            ("mqtt:a/#/b", "mqtt:TOPIC"),
            ("mqtt://localhost/a", "--broker"),
        ] {
            let error = text.parse::<Spec>().expect_err(text);
            assert!(error.contains(remedy), "{text}: {error}");
        }
    }
}
