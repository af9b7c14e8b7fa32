//! Broker checks for `setup` and `join`, based on those of `mqraft doctor`.

use std::iter::repeat;
use std::time::Duration;

use ::doctor::{AsTiebreaker, Finding, Report, Severity};
use daemon::exit::{Exit, Failure};
use daemon::settings::Layer;

use super::transcript::Transcript;
use crate::commands::doctor;

const SHARED_USER: &str = "the broker allows each user one session, and another node has this user: \
    give this machine its own with --username NAME --password-file FILE";

const BRIDGED: &str = "the broker is bridged (if no bridge carries the cluster's topics, it can be one: \
    use --tiebreaker broker, or set `tiebreaker = \"broker\"` in the configuration and restart the node)";

/// The variables that may name the shell's proxy.
const PROXY_VARIABLES: [&str; 6] = [
    "https_proxy",
    "HTTPS_PROXY",
    "all_proxy",
    "ALL_PROXY",
    "http_proxy",
    "HTTP_PROXY",
];

/// Returns the proxy that a unit needs in its configuration, since it lacks the shell's variables.
pub(super) async fn proxy_for_unit(layer: &Layer) -> Option<String> {
    let connects = async |proxy: &str| {
        let client = super::membership::connect(&Layer {
            proxy: Some(proxy.to_owned()),
            ..layer.clone()
        })
        .await;
        let Ok(client) = client else { return false };
        client.close().await;
        true
    };
    let proxies: Vec<String> = PROXY_VARIABLES
        .iter()
        .filter_map(|it| std::env::var(it).ok())
        .collect();
    if layer.proxy.is_none() && !proxies.is_empty() && !connects("none").await {
        for proxy in proxies {
            if connects(&proxy).await {
                return Some(proxy);
            }
        }
    }
    layer.proxy.clone()
}

/// The findings about all brokers. There are none if the settings have only `direct://` addresses.
pub(super) struct Examined(Vec<Report>);

impl Examined {
    pub(super) async fn of(
        layer: &Layer,
        transcript: &mut Transcript,
    ) -> Result<Examined, Failure> {
        let mut reports = Vec::new();
        for (url, doctor) in doctor::for_each_broker(layer)? {
            transcript.say(format!("examining the broker {url}"))?;
            reports.push(doctor.examine().await?);
        }
        Ok(Examined(reports))
    }

    fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.0.iter().flat_map(|report| &report.findings)
    }

    pub(super) fn has(&self, is_meant: impl Fn(&Finding) -> bool) -> bool {
        self.findings().any(is_meant)
    }

    /// Fails if a node cannot work with a broker, and reports the warnings. The findings about a tiebreaker count only
    /// if `layer` has one, and those about timeouts never, because the failover time is chosen to fit.
    pub(super) fn must_be_fit(
        &self,
        layer: &Layer,
        transcript: &mut Transcript,
    ) -> Result<(), Failure> {
        let mut faults = Vec::new();
        let all = self.0.iter();
        for (report, finding) in all.flat_map(|it| repeat(it).zip(&it.findings)) {
            let text = doctor::in_words(layer, report, finding);
            match (finding, finding.severity()) {
                (Finding::NotConnected(_), _) => return Err(Failure::new(Exit::Broker, text)),
                (Finding::NoTime(_), _) => return Err(Failure::new(Exit::NoAnswer, text)),
                (Finding::NotLoggedIn, _) => return Err(Failure::usage(SHARED_USER)),
                (Finding::Timeouts(_), _) => {}
                (Finding::Tiebreaker(_), _) if !layer.is_broker_tiebreaker() => {}
                (_, Severity::Fault) => faults.push(text),
                (_, Severity::Warning) => transcript.say(format!("warning: {text}"))?,
                _ => {}
            }
        }
        match faults.is_empty() {
            true => Ok(()),
            false => Err(Failure::new(
                Exit::Negative,
                format!(
                    "the broker is not fit for this node:\n{}",
                    faults.join("\n")
                ),
            )),
        }
    }

    /// The warnings that count once the broker is to be the tiebreaker.
    pub(super) fn warn_of_tiebreaker(
        &self,
        layer: &Layer,
        transcript: &mut Transcript,
    ) -> Result<(), Failure> {
        for (report, finding) in self.0.iter().flat_map(|it| repeat(it).zip(&it.findings)) {
            if matches!(
                (finding, finding.severity()),
                (Finding::Tiebreaker(_), Severity::Warning)
            ) {
                transcript.say(format!(
                    "warning: {}",
                    doctor::in_words(layer, report, finding)
                ))?;
            }
        }
        Ok(())
    }

    /// Why the broker cannot be a tiebreaker, if the examination shows that.
    pub(super) fn why_no_tiebreaker(&self) -> Option<&'static str> {
        match self.0.len() {
            0 => return Some("there is no broker"),
            1 => {}
            _ => return Some("there are several brokers"),
        }
        self.findings().find_map(|finding| match finding {
            Finding::Tiebreaker(AsTiebreaker::Bridged(_)) => Some(BRIDGED),
            Finding::Tiebreaker(AsTiebreaker::Clustered(_)) => Some("the broker is a cluster"),
            Finding::Tiebreaker(
                AsTiebreaker::Flags { work: false, .. }
                | AsTiebreaker::OutOfOrder(_)
                | AsTiebreaker::OrderUnknown,
            ) => Some("the broker fails the test of `mqraft doctor --tiebreaker broker`"),
            _ => None,
        })
    }

    /// The shortest election timeout that suits the measured link.
    ///
    /// The timeout scales with the typical round trip, and only has to exceed the longest one, so that one load spike
    /// during setup does not slow the cluster permanently. A heartbeat may wait behind four large frames.
    pub(super) fn election_timeout(&self) -> Duration {
        let needed = self.findings().map(|finding| match finding {
            Finding::RoundTrip(trip) => (10 * trip.p50).max(3 * trip.max),
            Finding::Payload { took, .. } => 4 * *took,
            _ => Duration::ZERO,
        });
        needed.max().unwrap_or_default()
    }
}
