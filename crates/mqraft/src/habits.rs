//! Tips for a command line that was refused: the habits of etcdctl and mosquitto_pub.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use daemon::service::args::keys::Key;

/// The commands that take keys.
const OF_KEYS: [&str; 7] = ["get", "del", "delete", "list", "watch", "put", "export"];

const KEY_PREFIX: &str = "--prefix is the first part of the cluster's MQTT topics, not of keys. For keys with a prefix: \
    `mqraft list PREFIX`, `watch PREFIX`, `export PREFIX` or `delete PREFIX --all`";

/// The tip for an argument of `join` that may be an invitation, and so must not be repeated.
pub(crate) const INVITATION: &str = "`mqraft join` takes the invitation at its prompt or on stdin, as in \
    `mqraft join < FILE`, because other users can see arguments";

/// Commands and flags of other programs, and what they are here.
const OTHERS: [(&[&str], &str); 22] = [
    (
        &["del", "rm"],
        "write `mqraft delete KEY`, or `mqraft delete PREFIX --all`",
    ),
    (&["set"], "write `mqraft put KEY VALUE`"),
    (
        &["ls", "--from-key", "--keys-only"],
        "several keys are read by `mqraft list PREFIX [--keys-only]`",
    ),
    (&["--count-only"], "write `mqraft list PREFIX --count`"),
    (
        &["--print-value-only"],
        "`mqraft get KEY` prints only the value",
    ),
    (
        &["--consistency"],
        "reads are linearizable; `mqraft get KEY --stale` reads one node's copy",
    ),
    (
        &["--rev"],
        "`mqraft watch PREFIX --from REVISION` reads the history of keys",
    ),
    (
        &["endpoint", "alarm", "health"],
        "`mqraft status --check` shows the nodes and their health",
    ),
    (
        &["elect"],
        "`mqraft run --name NAME -- CMD` takes part in an election, and `mqraft election NAME` shows its winner",
    ),
    (&["logs"], "write `mqraft service logs NAME`"),
    (&["history"], "write `mqraft service history NAME`"),
    (&["move-leader"], "write `mqraft transfer NODE`"),
    (&["timetolive"], "write `mqraft lease show LEASE`"),
    (
        &["compact", "compaction", "defrag"],
        "nodes compact their history and their files by themselves",
    ),
    (
        &["auth", "user", "role"],
        "the cluster key (`mqraft keygen`) and the broker's access list (`mqraft doctor --print-acl`) give the rights",
    ),
    (
        &["make-mirror"],
        "`mqraft export` and `mqraft import` copy keys between clusters",
    ),
    (
        &[
            "--endpoints",
            "--endpoint",
            "--peer-urls",
            "--host",
            "--port",
            "-p",
        ],
        "nodes have no address: all meet at the MQTT broker, as in `mqraft status --broker mqtt://HOST:1883`",
    ),
    (&["-w", "--write-out", "--json"], "write `-o json`"),
    (
        &["--user", "-u", "--password", "-P"],
        "write --username NAME, with the password in --password-file FILE or MQRAFT_PASSWORD",
    ),
    (&["--cacert", "--cafile"], "write --ca FILE"),
    (
        &["--command-timeout", "--dial-timeout"],
        "write --timeout TIME",
    ),
    (&["version"], "write `mqraft --version`"),
];

/// The dashes that word processors make of `--`.
const DASHES: [char; 6] = ['‐', '‑', '‒', '–', '—', '−'];

/// The words of a command line that are mqraft's own: without its name, and without a program after `--`.
pub(crate) fn own_words(arguments: &[std::ffi::OsString]) -> Vec<String> {
    let words = arguments.iter().skip(1);
    let words = words.map(|word| word.to_string_lossy().into_owned());
    words.take_while(|word| word != "--").collect()
}

/// A tip for a command line that the parser has refused.
pub(crate) fn tip(words: &[String], error: &clap::Error) -> Option<String> {
    let has = |wanted: &str| words.iter().any(|word| word == wanted);
    let context = |kind| error.get(kind).map(ToString::to_string);
    let refused = context(ContextKind::InvalidValue)
        .or_else(|| context(ContextKind::InvalidSubcommand))
        .or_else(|| context(ContextKind::InvalidArg));
    let refused = refused.unwrap_or_default();
    let key = refused
        .strip_prefix("--")
        .filter(|it| Key::find(it).is_some());
    if let Some(key) =
        key.filter(|_| has("service") && has("set") && error.kind() == ErrorKind::UnknownArgument)
    {
        return Some(format!("write `mqraft service set NAME {key}=VALUE`"));
    }
    let other = OTHERS
        .iter()
        .find(|(theirs, _)| theirs.contains(&refused.as_str()));
    let is_unexpected = error.kind() == ErrorKind::UnknownArgument && !refused.starts_with('-');
    let is_missing = error.kind() == ErrorKind::MissingRequiredArgument;
    let is_hex = refused.len() == 16 && u64::from_str_radix(&refused, 16).is_ok();
    // A stray word is no command: it may be the name of a program.
    let tip = match other.filter(|_| !is_unexpected) {
        Some((_, tip)) => tip,
        None if refused.ends_with('\r') => {
            "the line ends as on Windows: save the script with Unix line ends"
        }
        None if is_unexpected && refused.trim().is_empty() => {
            "a backslash continues a line only if no space follows it"
        }
        None if has("--prefix")
            && OF_KEYS.into_iter().any(has)
            && (is_missing || refused.is_empty() || refused == "--prefix") =>
        {
            KEY_PREFIX
        }
        None if has("snapshot") && refused == "status" => "write `mqraft snapshot inspect FILE`",
        None if has("service") && refused == "status" => "write `mqraft service list`",
        None if is_hex && (has("lease") || has("--lease")) => {
            "a lease is the decimal number that `mqraft lease grant` printed"
        }
        None if has("join") && (is_unexpected || refused.contains("BEGIN")) => INVITATION,
        None if is_missing && has("put") => "for a value on stdin write `mqraft put KEY --file -`",
        None if is_unexpected && has("lock") => {
            "write -- before the program, as in `mqraft lock NAME -- CMD`"
        }
        None if is_unexpected && has("run") => {
            "write -- before the program, as in `mqraft run -- CMD`"
        }
        None if is_unexpected && has("get") => {
            "`get` reads one key; `mqraft list PREFIX` reads several"
        }
        None => return None,
    };
    Some(tip.to_owned())
}

/// Removes mqraft's internal commands from those that the parser suggests for a misspelt one.
pub(crate) fn without_internal_commands(mut error: clap::Error) -> clap::Error {
    if let Some(ContextValue::Strings(mut names)) = error.remove(ContextKind::SuggestedSubcommand) {
        names.retain(|name| !name.starts_with("__"));
        if !names.is_empty() {
            error.insert(
                ContextKind::SuggestedSubcommand,
                ContextValue::Strings(names),
            );
        }
    }
    error
}

/// The mistake in a command line that the parser has taken, and that would do something else than was meant.
pub(crate) fn mistake(words: &[String], cli: impl FnOnce() -> clap::Command) -> Option<String> {
    let has = |wanted: &str| words.iter().any(|word| word == wanted);
    // No prefix of topics ends with a slash.
    let is_of_keys = |pair: &[String]| pair[0] == "--prefix" && pair[1].ends_with('/');
    if OF_KEYS.into_iter().any(has) && words.windows(2).any(is_of_keys) {
        return Some(KEY_PREFIX.to_owned());
    }
    // Such a flag would be taken for a key or a value.
    let is_dash = |letter| letter == '-' || DASHES.contains(&letter);
    let word = words
        .iter()
        .find(|word| word.trim_start_matches('-').starts_with(DASHES))?;
    let name = word.trim_start_matches(is_dash).split('=').next()?;
    has_flag(&cli(), name).then(|| {
        format!("{word:?} begins with a typographic dash, as pasted text has: type --{name}. If it is meant as text, write -- before it")
    })
}

fn has_flag(command: &clap::Command, name: &str) -> bool {
    command
        .get_arguments()
        .any(|flag| flag.get_long() == Some(name))
        || command
            .get_subcommands()
            .any(|command| has_flag(command, name))
}
