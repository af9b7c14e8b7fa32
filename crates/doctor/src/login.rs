//! Whether to log in where a node may be logged in as the same user.
//!
//! Some brokers allow a user one session: a second one ends the first, whose will deposes a leader. So this
//! is decided before anything connects:
//!
//! | login by | the broker's answer | the node | decision |
//! |---|---|---|---|
//! | nothing | not asked | | log in |
//! | user name | client ids are as clients say | | log in |
//! | user name | the user name may be the client id | does not run | log in |
//! | user name | the same | runs, or may run | stop |
//! | user name | none (MQTT 3.1.1) | | log in |
//! | certificate | not asked: the question needs a user name | runs | stop |
//! | certificate | the same | does not run, or may run | log in |
//!
//! Where the node's settings say that there is one session, that is the broker's answer.

use std::io::ErrorKind;
use std::path::Path;

use mqtt::{Options, takes_username_as_client_id};
use store::RealDisk;

/// Whether a node has this data directory open; `None` where we may not know.
pub(super) fn is_in_use(data_dir: &Path) -> Option<bool> {
    match RealDisk::read_only(data_dir).map_err(|error| error.kind()) {
        Ok(_) | Err(ErrorKind::NotFound) => Some(false),
        Err(ErrorKind::WouldBlock) => Some(true),
        Err(_) => None,
    }
}

/// How a session is let in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Login {
    Anonymous,
    Username,
    Certificate,
}

/// Whether to go on. `named`: a client id was given; `one_session`: there is one for each user or client id;
/// `runs`: whether a node with these settings runs, if that is known.
pub(super) async fn may_log_in(
    options: &Options,
    named: bool,
    one_session: bool,
    runs: Option<bool>,
) -> bool {
    let login = if options.tls.certificate.is_some() {
        Login::Certificate
    } else if options.credentials.is_some() || options.broker.credentials().is_some() {
        Login::Username
    } else {
        Login::Anonymous
    };
    let by_user = match login {
        Login::Certificate | Login::Username if one_session => Some(true),
        Login::Anonymous if one_session && named => Some(true),
        Login::Username if runs != Some(false) => takes_username_as_client_id(options).await,
        _ => None,
    };
    decide(login, by_user, runs)
}

fn decide(login: Login, by_user: Option<bool>, runs: Option<bool>) -> bool {
    match (login, by_user) {
        (_, Some(true)) => runs == Some(false),
        (Login::Anonymous | Login::Username, _) => true,
        (Login::Certificate, _) => runs != Some(true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table above.
    #[test]
    fn who_may_end_a_session_does_not_log_in() {
        use Login::{Anonymous, Certificate, Username};
        let table = [
            (Anonymous, None, Some(true), true),
            (Username, Some(false), Some(true), true),
            (Username, Some(true), Some(false), true),
            (Username, Some(true), Some(true), false),
            (Username, Some(true), None, false),
            (Username, None, Some(true), true),
            (Certificate, None, Some(true), false),
            (Certificate, None, Some(false), true),
            (Certificate, None, None, true),
            (Certificate, Some(true), None, false),
        ];
        for (login, by_user, runs, goes_on) in table {
            let decided = decide(login, by_user, runs);
            assert_eq!(decided, goes_on, "{login:?}, {by_user:?}, {runs:?}");
        }
    }
}
