//! Runs a range of seeds, and reports the findings that are not known.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::isolation::attempt;
use crate::known::{self, List};
use crate::plan::Plan;
use crate::shares::Shares;
use crate::shrink::shrink;

#[derive(clap::Args)]
pub(crate) struct Search {
    /// Starts no further seed after this many minutes.
    #[arg(long)]
    minutes: Option<f64>,
    /// Skips the seeds whose plan lacks this text in its JSON. Can be repeated.
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// Prints the plans instead of running them.
    #[arg(long)]
    list: bool,
    /// Shrinks a plan for each new signature, and writes it to this folder.
    #[arg(long, value_name = "FOLDER")]
    shrink: Option<PathBuf>,
    /// Prints a hash of each seed's trace, and the signatures of its findings.
    #[arg(long)]
    fingerprints: bool,
    /// Prints every finding with its plan.
    #[arg(long)]
    details: bool,
}

/// The findings with one signature.
#[derive(Default)]
struct Tally {
    count: usize,
    /// The first seed with the largest margin.
    seed: u64,
    margin: u64,
}

impl Search {
    /// Returns whether all findings are known, and no exemption is needed too often.
    pub(crate) fn run(&self, seeds: Range<u64>, known: &List) -> io::Result<bool> {
        let started = Instant::now();
        let has_time = |_: &u64| {
            self.minutes
                .is_none_or(|it| started.elapsed().as_secs_f64() < 60.0 * it)
        };
        let (mut runs, mut clean, mut tallies) = (0, 0, BTreeMap::<String, Tally>::new());
        let mut shares = Shares::default();
        for seed in seeds.take_while(has_time) {
            let plan = Plan::draw(seed);
            let json = serde_json::to_string(&plan)?;
            if !self.only.iter().all(|text| json.contains(text)) {
                continue;
            }
            if self.list {
                println!("{json}");
                continue;
            }
            let outcome = attempt(&plan)?;
            runs += 1;
            shares.add(&outcome.judgement.exemptions);
            clean += usize::from(outcome.judgement.findings.is_empty());
            if self.fingerprints {
                let signatures: Vec<_> = outcome
                    .judgement
                    .findings
                    .iter()
                    .map(|it| &it.signature)
                    .collect();
                println!("seed {seed}: {:016x} {signatures:?}", outcome.fingerprint());
            }
            for finding in outcome.judgement.findings {
                if self.details {
                    println!("{}: {} in {json}", finding.signature, finding.detail);
                }
                let tally = tallies.entry(finding.signature.clone()).or_default();
                if tally.count == 0 && !known.explains(&finding.signature) {
                    println!("NEW {}: {}", finding.signature, finding.detail);
                    println!("    cargo run -p scenarios -- --seed {seed}");
                }
                if tally.count == 0 || tally.margin < finding.margin {
                    (tally.seed, tally.margin) = (seed, finding.margin);
                }
                tally.count += 1;
            }
        }
        for (signature, Tally { count, seed, .. }) in &tallies {
            let state = if known.explains(signature) {
                "known"
            } else {
                "NEW"
            };
            println!("{count:6}  {state:5}  {signature}, as in seed {seed}");
        }
        print!("{shares}");
        // The limits are shares of all seeds.
        let grown = if self.only.is_empty() {
            shares.grown()
        } else {
            Vec::new()
        };
        for exemption in &grown {
            println!("the share of {exemption:?} has grown beyond its limit");
        }
        let time = started.elapsed();
        println!("{runs} seeds in {time:.1?}, {clean} of them without a finding");

        tallies.retain(|signature, _| !known.explains(signature));
        if let Some(folder) = &self.shrink {
            for (signature, tally) in &tallies {
                write_shrunk(folder, signature, tally)?;
            }
        }
        Ok(tallies.is_empty() && grown.is_empty())
    }
}

/// Shrinks a finding's plan only as far as it keeps its margin, so that small changes of timing do not make it pass.
fn write_shrunk(folder: &Path, signature: &str, tally: &Tally) -> io::Result<()> {
    let fails = |plan: &Plan| {
        let margin = attempt(plan)
            .ok()
            .and_then(|it| Some(it.finding(signature)?.margin));
        margin >= Some(tally.margin)
    };
    known::write_draft(folder, signature, &shrink(Plan::draw(tally.seed), fails))
}
