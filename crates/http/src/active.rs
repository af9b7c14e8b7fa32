//! `/active/NAME`: whether a service works on this machine, for load balancers.
//!
//! The route needs no token, so an answer names no machine and no cause of a failure.

use std::time::Duration;

use hyper::http::request::Parts;
use hyper::{Method, StatusCode, header};
use raft_over_mqtt::__private::Queue;
use raft_over_mqtt::service::ServiceStatus;

use crate::confirmed::ConfirmedServices;
use crate::reply::{Reply, text};
use crate::requests::decoded;
use crate::source::Source;

/// Whether a path is this module's.
pub(crate) fn is_path(path: &str) -> bool {
    path == "/active" || path.starts_with("/active/")
}

pub(crate) async fn answer(head: &Parts, source: &Source, services: &ConfirmedServices) -> Reply {
    // HAProxy checks with OPTIONS unless it is told otherwise.
    if ![Method::GET, Method::HEAD, Method::OPTIONS].contains(&head.method) {
        let mut reply = text(StatusCode::METHOD_NOT_ALLOWED, "ask with GET\n");
        let allowed = header::HeaderValue::from_static("GET, HEAD, OPTIONS");
        reply.headers_mut().insert(header::ALLOW, allowed);
        return reply;
    }
    let (name, machine) = match question(head, source.name()) {
        Ok(question) => question,
        Err(why) => return text(StatusCode::BAD_REQUEST, format!("{why}\n")),
    };
    // An earlier read could make two machines say yes.
    let why_not = match services.get(source, Duration::ZERO).await {
        Ok(services) => why_not(services.iter().find(|it| it.name == name), &machine),
        Err(missing) => Some(format!("unknown: {missing}")),
    };
    match why_not {
        None => text(StatusCode::OK, "active\n"),
        Some(why) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
    }
}

/// The names of the service and the machine. `own` is the node id of this process.
fn question(head: &Parts, own: Option<String>) -> Result<(String, String), &'static str> {
    let name = head.uri.path().strip_prefix("/active/").unwrap_or_default();
    let name = name.trim_suffix('/');
    // Only in a query is a plus a space.
    let name = decoded(&name.replace('+', "%2B")).map(String::from);
    let name = name.filter(|name| Queue::check_name(name).is_ok());
    let name = name.ok_or("ask for /active/NAME, with the name of a service")?;
    let machine = match head.uri.query().unwrap_or_default() {
        "" => own.ok_or("this server is no node: name the machine with ?machine=NAME")?,
        query => (query.strip_prefix("machine="))
            .filter(|machine| !machine.is_empty() && !machine.contains('&'))
            .and_then(decoded)
            .ok_or("the only query is ?machine=NAME")?
            .into_owned(),
    };
    Ok((name, machine))
}

fn why_not(service: Option<&ServiceStatus>, machine: &str) -> Option<String> {
    let Some(service) = service else {
        return Some("there is no such service".to_owned());
    };
    let is_standby = service.standbys.iter().any(|it| it.machine == machine);
    let why = match service.machine.as_deref() {
        Some(holder) if holder == machine && service.state.works() => return None,
        Some(holder) if holder != machine && is_standby => "another machine has the service",
        Some(holder) if holder != machine => {
            "the service has no machine of this name: give the --id of mqraft run as ?machine=NAME"
        }
        _ => return Some(format!("the service is {}", service.state)),
    };
    Some(why.to_owned())
}

#[cfg(test)]
mod tests {
    use hyper::Request;

    use super::*;

    fn asked(uri: &str, own: Option<&str>) -> Option<String> {
        let (head, ()) = Request::get(uri).body(()).expect("a request").into_parts();
        let (name, machine) = question(&head, own.map(str::to_owned)).ok()?;
        Some(format!("{name} on {machine}"))
    }

    #[test]
    fn a_question_names_one_service_and_one_machine() {
        for (uri, own, expected) in [
            ("/active/db", Some("a"), Some("db on a")),
            ("/active/db/", Some("a"), Some("db on a")),
            ("/active/c++%20x", Some("a"), Some("c++ x on a")),
            ("/active/db?machine=b+%26", Some("a"), Some("db on b &")),
            ("/active/db?machine=b", None, Some("db on b")),
            ("/active/db", None, None),
            ("/active", Some("a"), None),
            ("/active/db/x", Some("a"), None),
            ("/active/%FF", Some("a"), None),
            ("/active/db?machine=", Some("a"), None),
            // Ignored, a misspelt field would give the answer for another machine.
            ("/active/db?mashine=b", Some("a"), None),
            ("/active/db?machine=b&machine=c", Some("a"), None),
        ] {
            assert_eq!(asked(uri, own).as_deref(), expected, "{uri}");
        }
    }
}
