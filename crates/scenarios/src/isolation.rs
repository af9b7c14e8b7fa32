//! Runs each plan in a process of its own, so that it repeats exactly.
//!
//! The library draws its random numbers from the plan's seed. tokio does not: `select!` and the wake-ups of `watch` take
//! theirs from the keys of `HashMap` and a counter of the process. Seeding those needs a build with `tokio_unstable`,
//! which would reach the released programs too. The standard library gets its keys through the symbol `getrandom` and
//! allows a program to replace that, so the child does. A child also contains a panic or a hang.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::judges::{CLEAR, Finding, Judgement, judge};
use crate::plan::Plan;

/// The real time after which a run counts as hung.
const TIMEOUT: Duration = Duration::from_mins(10);

#[derive(Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) judgement: Judgement,
    pub(crate) trace: String,
}

impl Outcome {
    pub(crate) fn finding(&self, signature: &str) -> Option<&Finding> {
        let mut findings = self.judgement.findings.iter();
        findings.find(|it| it.signature == signature)
    }

    pub(crate) fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.trace.hash(&mut hasher);
        hasher.finish()
    }
}

/// Runs a plan in a child process.
pub(crate) fn attempt(plan: &Plan) -> io::Result<Outcome> {
    let mut command = Command::new(std::env::current_exe()?);
    command
        .arg("--child")
        .env("MQRAFT_SEED", plan.seed.to_string());
    // A sync on a real disk takes longer than everything else in a run.
    if std::path::Path::new("/dev/shm").is_dir() {
        command.env("TMPDIR", "/dev/shm");
    }
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    serde_json::to_writer(child.stdin.take().expect("a pipe"), plan)?;
    let output = child.wait_with_output()?;
    // A panic in one of the library's tasks ends only that task.
    let errors = String::from_utf8_lossy(&output.stderr);
    if output.status.success() && errors.is_empty() {
        return Ok(serde_json::from_slice(&output.stdout)?);
    }
    let finding = Finding {
        signature: "crashed".to_owned(),
        detail: format!("{}: {errors}", output.status),
        margin: CLEAR,
    };
    Ok(Outcome {
        judgement: Judgement {
            findings: vec![finding],
            ..Judgement::default()
        },
        trace: String::new(),
    })
}

/// The child's side of [`attempt`].
pub(crate) fn child() -> io::Result<()> {
    std::thread::spawn(|| {
        std::thread::sleep(TIMEOUT);
        eprintln!("the run hangs");
        std::process::exit(1);
    });
    let mut input = String::new();
    io::stdin().read_to_string(&mut input)?;
    let plan: Plan = serde_json::from_str(&input)?;
    #[cfg(target_os = "linux")]
    entropy::SEED.store(plan.seed, std::sync::atomic::Ordering::Relaxed);
    // A new thread has not drawn its keys yet.
    let outcome = std::thread::spawn(move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build();
        let history = runtime.expect("a runtime").block_on(crate::run::run(&plan));
        Outcome {
            judgement: judge(&plan, &history),
            trace: history.to_string(),
        }
    });
    let outcome = outcome
        .join()
        .map_err(|_| io::Error::other("the run panicked"))?;
    io::stdout().write_all(&serde_json::to_vec(&outcome)?)
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "it replaces a function of the C library")]
mod entropy {
    use std::sync::atomic::{AtomicU64, Ordering};

    pub(super) static SEED: AtomicU64 = AtomicU64::new(0);

    /// Fills a buffer with bytes that follow from `SEED`. Nothing in this program is a secret.
    ///
    /// # Safety
    /// `buffer` must be valid for writes of `length` bytes, as for the function that this replaces.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
        let mut rng = fastrand::Rng::with_seed(SEED.fetch_add(1, Ordering::Relaxed));
        for offset in 0..length {
            // SAFETY: The offset is within the caller's buffer.
            unsafe { buffer.add(offset).write(rng.u8(..)) };
        }
        length as isize
    }
}
