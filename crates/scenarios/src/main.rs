//! Runs whole programs on virtual time through the library's public API, and judges them from outside.
//!
//! A seed draws a [`plan`], [`run`] carries it out on a `TestCluster`, and the [`judges`] read its [`history`].
//! `docs/internals/scenarios.md` explains how to use the results.

mod counter;
mod draw;
mod exemption;
mod floor;
mod habits;
mod history;
mod isolation;
mod judges;
mod known;
mod plan;
mod program;
mod run;
mod search;
mod sensor;
mod shares;
mod shrink;
mod site;
mod timeline;

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use mimalloc::MiMalloc;

use crate::isolation::attempt;
use crate::known::{Known, List};
use crate::plan::Plan;
use crate::search::Search;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Runs whole programs on virtual time, and judges them from outside. Exits with 1 after a finding that is not known,
/// or if an exemption is needed too often.
#[derive(Parser)]
#[command(group = clap::ArgGroup::new("mode").required(true))]
struct Arguments {
    /// Runs these seeds, such as 0..200.
    #[arg(long, group = "mode", value_parser = parse_range)]
    seeds: Option<Range<u64>>,
    /// Runs one seed, and prints its trace.
    #[arg(long, group = "mode")]
    seed: Option<u64>,
    /// Runs the plans in this file, and prints their traces.
    #[arg(long, group = "mode")]
    plan: Option<PathBuf>,
    /// Checks that every known failure still fails.
    #[arg(long, group = "mode")]
    check_known: bool,
    #[arg(long, group = "mode", hide = true)]
    child: bool,
    #[command(flatten)]
    search: Search,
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
    let known = List::read(&arguments.known)?;
    match (&arguments.seeds, arguments.seed, &arguments.plan) {
        (Some(seeds), ..) => arguments.search.run(seeds.clone(), &known),
        (_, Some(seed), _) => trace([Plan::draw(seed)], &known),
        (.., Some(file)) => trace(Known::read(file)?.plans.into_values(), &known),
        _ => check_known(&known),
    }
}

fn trace(plans: impl IntoIterator<Item = Plan>, known: &List) -> io::Result<bool> {
    let mut is_known = true;
    for plan in plans {
        let outcome = attempt(&plan)?;
        println!("{}{}", outcome.trace, serde_json::to_string(&plan)?);
        for exemption in &outcome.judgement.exemptions {
            println!("exempt: {exemption:?}");
        }
        for finding in &outcome.judgement.findings {
            println!("{}: {}", finding.signature, finding.detail);
            is_known &= known.explains(&finding.signature);
        }
    }
    Ok(is_known)
}

fn check_known(known: &List) -> io::Result<bool> {
    let mut is_current = true;
    for (file, Known { cause, plans }) in &known.0 {
        if cause.is_empty() {
            println!("{file} has no cause: read its trace, and write the cause into it");
            is_current = false;
        }
        for (signature, plan) in plans {
            if attempt(plan)?.finding(signature).is_none() {
                println!(
                    "{signature} no longer fails: remove it from {file}, or give it a plan that still does"
                );
                is_current = false;
            }
        }
    }
    println!("{} known causes", known.0.len());
    Ok(is_current)
}
