//! Two settings that `mqraft init` offers and never sets by itself: one opens a port, and the other may set writes aside.

use std::net::SocketAddr;

use daemon::exit::Failure;
use daemon::settings::{Layer, Span};

use crate::commands::question::{ask, confirm};

/// The values that are proposed.
pub(crate) const ADDRESS: &str = "0.0.0.0:7374";
pub(super) const TIME: &str = "60s";

/// Each setting in a sentence, without its subject.
pub(super) const DIRECT: &str = "lets the machines also talk to each other on that port, so that services go on while the broker is away";
pub(super) const TAKE_OVER: &str = "lets a machine of a pair go on by itself after so long without a sign of the other, \
     as after a power cut, and keys stay unavailable until the other is back";

/// Stands for this machine's address in the line for the next machine.
const PLACEHOLDER: &str = "ADDRESS-OF-THIS-MACHINE";

/// A direct path needs a cluster key.
pub(crate) fn lacks_direct(layer: &Layer) -> bool {
    layer.direct.is_none() && layer.insecure != Some(true) && layer.trust_broker != Some(true)
}

fn lacks_take_over(layer: &Layer) -> bool {
    let is_broker = |url: &&String| !url.starts_with("direct://");
    let brokers = layer.brokers().iter().filter(is_broker).count();
    layer.take_over_after.is_none() && is_pair(layer) && brokers == 1
}

fn is_pair(layer: &Layer) -> bool {
    layer.fence.is_some() || layer.tiebreaker.as_deref() == Some("broker")
}

/// Asks a pair for those that it lacks and can have.
pub(super) fn complete(layer: &mut Layer) -> Result<(), Failure> {
    let question = format!("--direct {ADDRESS} {DIRECT}.\nOpen that port?");
    if is_pair(layer) && lacks_direct(layer) && confirm(&question)? {
        layer.direct = Some(ADDRESS.to_owned());
    }
    while lacks_take_over(layer) {
        let question = format!("--take-over-after {TAKE_OVER}.\nTime, or never (Enter for {TIME})");
        let answer = ask(&question)?.to_lowercase();
        let time = match answer.as_str() {
            "never" | "no" => break,
            "" => TIME,
            time => time,
        };
        match time.parse::<Span>() {
            Ok(time) => layer.take_over_after = Some(time),
            Err(why) => eprintln!("{why}"),
        }
    }
    Ok(())
}

/// A line for each that the configuration lacks and can have, unless a question has offered them.
pub(super) fn told(layer: &Layer, has_asked: bool) -> impl Iterator<Item = String> {
    let line = |key, value, effect| format!("optional: {key} = \"{value}\" in that file {effect}");
    let direct = lacks_direct(layer).then(|| line("direct", ADDRESS, DIRECT));
    let take_over = lacks_take_over(layer).then(|| line("take-over-after", TIME, TAKE_OVER));
    let are_declined = has_asked && is_pair(layer);
    direct
        .into_iter()
        .chain(take_over)
        .filter(move |_| !are_declined)
}

/// `--direct` for the next machine. An address of this machine alone has to be replaced there.
pub(super) fn direct_for_next(layer: &Layer) -> Option<String> {
    let given = layer.direct.as_ref()?;
    Some(match given.parse::<SocketAddr>() {
        Ok(own) if !own.ip().is_unspecified() && !own.ip().is_loopback() => {
            format!("{PLACEHOLDER}:{}", own.port())
        }
        _ => given.clone(),
    })
}
