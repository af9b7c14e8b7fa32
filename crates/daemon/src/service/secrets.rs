//! The node's secrets, which a service of another user does not get.
//!
//! A node passes its settings to its services in variables. Most secrets are files, which have their own permissions.
//! Those that stand in a variable are withheld, unless the user could read them in the configuration file anyway.

use std::path::Path;

use raft_over_mqtt::__private::input;

use super::args::RunArgs;
use super::args::account::AccountArgs;

/// Variables with their new values. `None` removes one.
pub(super) type Replacements = Vec<(String, Option<String>)>;

/// The variables that `mqraft run` itself goes without, once it has become the user.
pub(super) fn withheld_from_process(args: &RunArgs) -> Replacements {
    let mut withheld = hidden_from_user(args.account.section_in.as_deref());
    let is_needed = |name: &str| match name {
        "MQRAFT_CLUSTER_KEY" => args.own_session,
        _ => args.own_session || args.checks.listens_to_broker(),
    };
    withheld.retain(|(name, _)| !is_needed(name));
    if args.has_own_password {
        // The section's own password takes the place of the node's.
        let brokers = std::env::var("MQRAFT_BROKER").unwrap_or_default();
        let brokers = Vec::from_iter(
            input::urls(&brokers)
                .iter()
                .map(|url| without_password(url)),
        );
        withheld.push(("MQRAFT_BROKER".to_owned(), Some(brokers.join(","))));
        withheld.push(("MQRAFT_PASSWORD".to_owned(), None));
    }
    withheld
}

/// The variables that the program, its hooks and its checks go without.
pub(super) fn withheld_from_commands(account: &AccountArgs) -> Replacements {
    match account.other_user {
        true => hidden_from_user(account.section_in.as_deref()),
        false => Vec::new(),
    }
}

/// Tells of secrets that the user's `mqraft run` needs, and that the user can thus find in its environment.
pub(super) fn warning(args: &RunArgs) -> Option<String> {
    let (name, _) = withheld_from_commands(&args.account).pop()?;
    Some(format!(
        "`user`: the service has a session of its own at the broker, so this user can find the node's secret in {name}: keep that secret in a file, or give the service its own `username` and `password-file`"
    ))
}

/// The variables of this process with secrets that its user cannot read in the configuration file.
fn hidden_from_user(configuration: Option<&Path>) -> Replacements {
    let readable = configuration.filter(|file| file.is_file());
    let readable = readable
        .and_then(|file| input::read_text(file).ok())
        .unwrap_or_default();
    let without_secret = |name: &str, value: &String| match name {
        "MQRAFT_BROKER" | "MQRAFT_PROXY" => {
            let urls = input::urls(value)
                .into_iter()
                .map(|url| match readable.contains(&url) {
                    true => url,
                    false => without_password(url.split('?').next().unwrap_or_default()),
                });
            Some(Vec::from_iter(urls).join(","))
        }
        "MQRAFT_KEY" | "MQRAFT_CERT_KEY" | "MQRAFT_CERT" if !value.contains("PRIVATE KEY") => {
            Some(value.clone())
        }
        _ => None,
    };
    let names = [
        "BROKER",
        "PROXY",
        "PASSWORD",
        "KEY",
        "CERT_KEY",
        "CERT",
        "CLUSTER_KEY",
    ];
    let replace = |name: String| {
        let value = std::env::var(&name).ok()?;
        let new = without_secret(&name, &value);
        (new != Some(value)).then_some((name, new))
    };
    names
        .map(|name| format!("MQRAFT_{name}"))
        .into_iter()
        .filter_map(replace)
        .collect()
}

fn without_password(url: &str) -> String {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + 3));
    match rest.rsplit_once('@') {
        Some((login, host)) => format!(
            "{scheme}{}@{host}",
            login.split(':').next().unwrap_or_default()
        ),
        None => url.to_owned(),
    }
}
