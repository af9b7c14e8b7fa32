//! Runs whole programs on virtual time through the library's public API, and judges them from outside.
//!
//! A seed draws a [`plan`], [`run`] carries it out on a `TestCluster`, and the [`judges`] read its [`history`].
//! `docs/internals/scenarios.md` explains how to use the results.

mod draw;
mod floor;
mod history;
mod isolation;
mod judges;
mod known;
mod plan;
mod program;
mod run;
mod sensor;
mod shrink;
mod site;
mod timeline;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;

use crate::isolation::attempt;
use crate::known::Known;
use crate::plan::Plan;

/// Runs whole programs on virtual time, and judges them from outside. Exits with 1 after a finding that is not known.
#[derive(Parser)]
#[command(group = clap::ArgGroup::new("mode").required(true))]
struct Arguments {
    /// Runs these seeds, such as 0..200.
    #[arg(long, group = "mode", value_parser = parse_range)]
    seeds: Option<Range<u64>>,
    /// Runs one seed, and prints its trace.
    #[arg(long, group = "mode")]
    seed: Option<u64>,
    /// Runs the plan in this file, and prints its trace.
    #[arg(long, group = "mode")]
    plan: Option<PathBuf>,
    /// Checks that every known failure still fails.
    #[arg(long, group = "mode")]
    check_known: bool,
    #[arg(long, group = "mode", hide = true)]
    child: bool,
    /// Starts no further seed after this many minutes.
    #[arg(long)]
    minutes: Option<f64>,
    /// Shrinks the plan of each new finding, and writes it to this folder.
    #[arg(long, value_name = "FOLDER")]
    shrink: Option<PathBuf>,
    /// Prints a hash of each seed's trace.
    #[arg(long)]
    fingerprints: bool,
    /// The folder of the known failures.
    #[arg(long, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/known"))]
    known: PathBuf,
}

fn parse_range(text: &str) -> Result<Range<u64>, &'static str> {
    let parse = |(from, to): (&str, &str)| Some(from.parse().ok()?..to.parse().ok()?);
    text.split_once("..")
        .and_then(parse)
        .ok_or("write a range such as 0..200")
}

fn main() -> ExitCode {
    match execute(&Arguments::parse()) {
        Ok(has_passed) => ExitCode::from(u8::from(!has_passed)),
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

fn execute(arguments: &Arguments) -> io::Result<bool> {
    if arguments.child {
        return isolation::child().map(|()| true);
    }
    let known = known::read_all(&arguments.known)?;
    match (&arguments.seeds, arguments.seed, &arguments.plan) {
        (Some(seeds), ..) => search(seeds.clone(), &known, arguments),
        (_, Some(seed), _) => trace(&Plan::draw(seed), &known),
        (.., Some(file)) => trace(&Known::read(file)?.plan, &known),
        _ => check_known(&known),
    }
}

fn trace(plan: &Plan, known: &BTreeMap<String, Known>) -> io::Result<bool> {
    let outcome = attempt(plan)?;
    println!("{}{}", outcome.trace, serde_json::to_string(plan)?);
    for finding in &outcome.findings {
        println!("{}: {}", finding.signature, finding.detail);
    }
    Ok(outcome
        .findings
        .iter()
        .all(|it| known.contains_key(&it.signature)))
}

fn search(
    seeds: Range<u64>,
    known: &BTreeMap<String, Known>,
    arguments: &Arguments,
) -> io::Result<bool> {
    let started = Instant::now();
    let has_time = |_: &u64| {
        arguments
            .minutes
            .is_none_or(|it| started.elapsed().as_secs_f64() < 60.0 * it)
    };
    let (mut runs, mut clean, mut counts) = (0, 0, BTreeMap::<String, usize>::new());
    for seed in seeds.take_while(has_time) {
        let plan = Plan::draw(seed);
        let outcome = attempt(&plan)?;
        runs += 1;
        clean += usize::from(outcome.findings.is_empty());
        if arguments.fingerprints {
            println!("seed {seed}: {:016x}", outcome.fingerprint());
        }
        for finding in outcome.findings {
            let signature = finding.signature;
            let count = counts.entry(signature.clone()).or_default();
            *count += 1;
            if *count > 1 || known.contains_key(&signature) {
                continue;
            }
            println!(
                "NEW {signature}: {}\n    cargo run -p scenarios -- --seed {seed}",
                finding.detail
            );
            if let Some(folder) = &arguments.shrink {
                let plan = shrink::shrink(plan.clone(), |it| {
                    attempt(it).is_ok_and(|it| it.has(&signature))
                });
                let cause = String::new();
                std::fs::create_dir_all(folder)?;
                std::fs::write(
                    folder.join(format!("{signature}.json")),
                    Known { cause, plan }.to_json(),
                )?;
            }
        }
    }
    for (signature, count) in &counts {
        let state = if known.contains_key(signature) {
            "known"
        } else {
            "NEW"
        };
        println!("{count:6}  {state:5}  {signature}");
    }
    println!(
        "{runs} seeds in {:.1?}, {clean} of them without a finding",
        started.elapsed()
    );
    Ok(counts.keys().all(|it| known.contains_key(it)))
}

fn check_known(known: &BTreeMap<String, Known>) -> io::Result<bool> {
    let mut is_current = true;
    for (signature, Known { cause, plan }) in known {
        if cause.is_empty() {
            println!("{signature} has no cause: read its trace, and write the cause into its file");
            is_current = false;
        }
        if !attempt(plan)?.has(signature) {
            println!(
                "{signature} no longer fails: remove its file, or give it a plan that still does"
            );
            is_current = false;
        }
    }
    println!("{} known failures", known.len());
    Ok(is_current)
}
