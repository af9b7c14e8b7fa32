//! The priority that the packaged units give to mqraft, and that its services must not inherit.
//!
//! A unit repeats its `Nice=` and `OOMScoreAdjust=` in two variables. Only these exact values are given up, so a
//! priority that an operator has set for the services still reaches them.

use std::{env, fs};

use rustix::process::{getpriority_process, setpriority_process};

const NICE: &str = "_MQRAFT_OWN_NICE";
const OOM_SCORE: &str = "_MQRAFT_OWN_OOM_SCORE";
const OOM_SCORE_FILE: &str = "/proc/self/oom_score_adj";

/// Returns the calling thread, and the processes that it starts, to the ordinary priority. That needs no privilege, and
/// a sandbox that forbids it must not keep a service from running.
pub fn give_up() {
    let number = |text: String| text.trim().parse::<i32>().ok();
    let own = |name| env::var(name).ok().and_then(number);
    if own(NICE).is_some_and(|own| getpriority_process(None) == Ok(own)) {
        let _ = setpriority_process(None, 0);
    }
    if own(OOM_SCORE)
        .is_some_and(|own| fs::read_to_string(OOM_SCORE_FILE).ok().and_then(number) == Some(own))
    {
        let _ = fs::write(OOM_SCORE_FILE, "0");
    }
}
