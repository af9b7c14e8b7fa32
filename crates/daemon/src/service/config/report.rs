//! The result of examining a section on this machine. `service/readiness/examination.rs` produces it.

use serde::{Deserialize, Serialize};

use crate::exit::Failure;

/// The findings of a readiness check.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Encoded", into = "Encoded")]
pub struct Report {
    /// Why the service could not start here.
    pub(crate) lack: Option<Remark>,
    pub(crate) hazards: Vec<Hazard>,
    /// These refuse nothing.
    pub(crate) warnings: Vec<Remark>,
    /// Keys with their resolved values, without secrets.
    pub(crate) values: Vec<(String, String)>,
}

/// A message about a section.
#[derive(Clone, Debug, PartialEq)]
pub struct Remark {
    /// The key that it is about. `None` stands for the program, unit or container.
    pub(crate) key: Option<String>,
    pub(crate) text: String,
}

impl Remark {
    pub(crate) fn about(key: &str, text: String) -> Remark {
        Remark {
            key: Some(key.to_owned()),
            text,
        }
    }

    pub(crate) fn of_program(text: String) -> Remark {
        Remark { key: None, text }
    }
}

impl From<Failure> for Remark {
    fn from(failure: Failure) -> Remark {
        Remark {
            key: failure.key.map(str::to_owned),
            text: failure.message,
        }
    }
}

/// A reason to refuse a section that would start. A node that starts with such a section runs it, and reports a problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hazard {
    pub(crate) kind: HazardKind,
    #[serde(default)]
    pub(crate) key: Option<String>,
    pub(crate) why: String,
    /// Lines to use instead. They may repeat secrets of the section, so they stay out of the status.
    pub(crate) example: Option<String>,
}

/// The kinds of risk that a valid section can have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HazardKind {
    /// The section does not do what it seems to.
    Misleading,
    /// Someone other than root decides what root runs: a local user, or the cluster by this service's `sync-dir`.
    UnsafeRoot {
        /// The service whose synced directory is the cause, if any.
        sync_dir_of: Option<String>,
    },
}

impl Report {
    pub(crate) fn of_lack(why: String) -> Report {
        Report {
            lack: Some(Remark::of_program(why)),
            ..Report::default()
        }
    }
}

impl Hazard {
    /// `why` says who can change what, and `remedy` how to prevent that.
    pub(crate) fn unsafe_root(
        key: Option<&str>,
        why: &str,
        remedy: &str,
        sync_dir_of: Option<String>,
    ) -> Hazard {
        Hazard {
            kind: HazardKind::UnsafeRoot { sync_dir_of },
            why: format!(
                "{why}, and so decide what root runs: {remedy}, or set `allow-unsafe-root = true` if that is intended"
            ),
            key: key.map(str::to_owned),
            example: None,
        }
    }

    pub(crate) fn remark(&self) -> Remark {
        Remark {
            key: self.key.clone(),
            text: self.why.clone(),
        }
    }
}

/// A [`Report`] as it passes between processes, which may be of different releases during an upgrade.
#[derive(Serialize, Deserialize)]
struct Encoded {
    lack: Option<String>,
    hazards: Vec<Hazard>,
    warnings: Vec<String>,
    values: Vec<(String, String)>,
    /// The key of the lack, if there is one, and then of each warning.
    keys: Vec<Option<String>>,
}

impl From<Report> for Encoded {
    fn from(report: Report) -> Encoded {
        Encoded {
            keys: report
                .lack
                .iter()
                .chain(&report.warnings)
                .map(|it| it.key.clone())
                .collect(),
            lack: report.lack.map(|it| it.text),
            hazards: report.hazards,
            warnings: report.warnings.into_iter().map(|it| it.text).collect(),
            values: report.values,
        }
    }
}

impl From<Encoded> for Report {
    fn from(encoded: Encoded) -> Report {
        let mut keys = encoded.keys.into_iter();
        let mut remark = |text| Remark {
            key: keys.next().flatten(),
            text,
        };
        Report {
            lack: encoded.lack.map(&mut remark),
            warnings: encoded.warnings.into_iter().map(remark).collect(),
            hazards: encoded.hazards,
            values: encoded.values,
        }
    }
}

#[test]
fn reports_keep_the_encoding_of_the_last_release() {
    let released = r#"{"lack":"--address x: no","hazards":[],"warnings":["odd"],"values":[],"keys":["address",null]}"#;
    let report: Report = serde_json::from_str(released).unwrap();
    assert_eq!(
        report.lack.as_ref().unwrap().key.as_deref(),
        Some("address")
    );
    assert_eq!(report.warnings[0].key, None);
    assert_eq!(serde_json::to_string(&report).unwrap(), released);
}
