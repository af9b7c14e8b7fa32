//! The result of one check, as text and JSON: of an examined broker, or of a service's published limits.

use doctor::Severity;
use serde_json::{Value, json};

/// A page that publishes a limit.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Source {
    pub(super) title: &'static str,
    pub(super) url: &'static str,
}

/// A check, its finding, and what to change where something should be.
#[derive(Debug)]
pub(super) struct Verdict {
    pub(super) check: &'static str,
    pub(super) severity: Severity,
    pub(super) finding: String,
    pub(super) remedy: Option<String>,
    pub(super) sources: Vec<&'static Source>,
    pub(super) data: Value,
}

/// A verdict that is fine until [`Verdict::rated`] says otherwise.
pub(super) fn said(check: &'static str, finding: impl Into<String>) -> Verdict {
    Verdict {
        check,
        severity: Severity::Fine,
        finding: finding.into(),
        remedy: None,
        sources: Vec::new(),
        data: Value::Null,
    }
}

impl Verdict {
    pub(super) fn rated(self, severity: Severity) -> Verdict {
        Verdict { severity, ..self }
    }

    /// Adds a remedy.
    pub(super) fn or(self, remedy: impl Into<String>) -> Verdict {
        let remedy = Some(remedy.into());
        Verdict { remedy, ..self }
    }

    pub(super) fn from(mut self, source: &'static Source) -> Verdict {
        if !self.sources.contains(&source) {
            self.sources.push(source);
        }
        self
    }

    /// Adds the fields of an object to the JSON form.
    pub(super) fn with(self, data: Value) -> Verdict {
        Verdict { data, ..self }
    }

    /// A line for the finding with `footnotes` behind it, and one for the remedy.
    pub(super) fn text(&self, footnotes: &str) -> String {
        let mark = match self.severity {
            Severity::Fault => "FAULT",
            other => severity(other),
        };
        let line = format!("  {mark:7} {}{footnotes}", self.finding);
        match &self.remedy {
            Some(remedy) => format!("{line}\n{:10}-> {remedy}", ""),
            None => line,
        }
    }

    pub(super) fn json(&self) -> Value {
        let mut object = json!({
            "check": self.check,
            "severity": severity(self.severity),
            "finding": self.finding,
            "remedy": self.remedy,
        });
        for (name, value) in self.data.as_object().into_iter().flatten() {
            object[name] = value.clone();
        }
        object
    }
}

pub(super) fn severity(severity: Severity) -> &'static str {
    match severity {
        Severity::Fine => "ok",
        Severity::Advice => "note",
        Severity::Warning => "warning",
        Severity::Fault => "fault",
    }
}
