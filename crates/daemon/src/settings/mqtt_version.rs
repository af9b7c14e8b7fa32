//! The MQTT version as the command line and the configuration file name it.

use std::str::FromStr;

use raft_over_mqtt::config::Version;
use raft_over_mqtt::error::VersionError;
use serde::{Deserialize, Deserializer, de};

/// A [`Version`] by name: `5`, `3.1.1` or `auto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MqttVersion(pub(crate) Version);

impl FromStr for MqttVersion {
    type Err = VersionError;

    fn from_str(text: &str) -> Result<MqttVersion, VersionError> {
        text.parse().map(MqttVersion)
    }
}

/// In a form that `from_str` accepts.
impl std::fmt::Display for MqttVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self.0 {
            Version::Auto => "auto",
            Version::V5 => "5",
            Version::V311 => "3.1.1",
        })
    }
}

impl<'de> Deserialize<'de> for MqttVersion {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<MqttVersion, D::Error> {
        // In TOML `5` and `5.0` are numbers, `3.1.1` is a text.
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Spelled {
            Whole(u16),
            Fraction(f32),
            Text(String),
        }
        let text = match Spelled::deserialize(deserializer)? {
            Spelled::Whole(number) => number.to_string(),
            Spelled::Fraction(number) => number.to_string(),
            Spelled::Text(text) => text,
        };
        text.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Layer;

    #[test]
    fn a_file_may_name_it_as_number_or_text() {
        let read = |value: &str| {
            let layer = Layer::from_toml(&format!("\nmqtt-version = {value}"));
            layer.map(|layer| layer.mqtt_version.map(|version| version.0))
        };
        for (value, version) in [
            ("5", Version::V5),
            ("5.0", Version::V5),
            ("'5'", Version::V5),
            ("311", Version::V311),
            ("'3.1.1'", Version::V311),
            ("'auto'", Version::Auto),
        ] {
            assert_eq!(read(value).expect(value), Some(version), "{value}");
        }
        let error = read("4").expect_err("no version of ours");
        assert!(error.contains("line 2: write 5, 3.1.1 or auto"), "{error}");
    }
}
