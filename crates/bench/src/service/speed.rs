//! The settings with which `mqraft` and keepalived are compared.

use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Speed {
    /// A pair as `mqraft setup` configures it, against keepalived's defaults.
    Setup,
    /// Both programs without a setting for speed.
    Defaults,
    /// `--failover 2s` against keepalived's usual advertisements.
    TwoSeconds,
    /// `--failover 500ms` over direct paths against ten advertisements a second.
    Fastest,
}

impl Speed {
    /// Reads the value of `--speed`.
    pub(crate) fn named(word: Option<&str>) -> Speed {
        match word {
            Some("setup") => Speed::Setup,
            Some("defaults") => Speed::Defaults,
            Some("2s") | None => Speed::TwoSeconds,
            Some("fastest") => Speed::Fastest,
            Some(other) => panic!("--speed is setup, defaults, 2s or fastest, not {other}"),
        }
    }

    pub(super) fn flags(self) -> &'static str {
        match self {
            Speed::Setup | Speed::Defaults => "",
            Speed::TwoSeconds => "--failover 2s",
            Speed::Fastest => "--failover 500ms --direct 0.0.0.0:7374",
        }
    }

    /// keepalived's settings for its check.
    pub(super) fn vrrp_script(self) -> &'static str {
        match self {
            Speed::Setup | Speed::Defaults | Speed::Fastest => "",
            Speed::TwoSeconds => "fall 2",
        }
    }

    /// keepalived's settings for its advertisements. Fractions of a second need version 3 of VRRP.
    pub(super) fn vrrp_instance(self) -> &'static str {
        match self {
            Speed::Setup | Speed::Defaults | Speed::TwoSeconds => "",
            Speed::Fastest => "version 3\n advert_int 0.1",
        }
    }

    /// How long a site is watched after a fault.
    pub(super) fn watch_time(self) -> Duration {
        match self {
            Speed::Defaults => Duration::from_secs(24),
            Speed::Setup | Speed::TwoSeconds | Speed::Fastest => Duration::from_secs(8),
        }
    }
}
