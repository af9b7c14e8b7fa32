//! A disk as slow as a memory card, for one process.

use std::path::{Path, PathBuf};
use std::process::Command;

/// A sync takes as long as the disk needs for what was written to the file since its last one; the disk
/// does one at a time.
const SLOW_SYNCS: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <pthread.h>
#include <stdatomic.h>
#include <unistd.h>
static _Atomic long written[1024];
static pthread_mutex_t disk = PTHREAD_MUTEX_INITIALIZER;
ssize_t pwrite64(int file, const void *bytes, size_t size, off_t at) {
    ssize_t (*real)(int, const void *, size_t, off_t) = dlsym(RTLD_NEXT, "pwrite64");
    ssize_t done = real(file, bytes, size, at);
    if (done > 0) written[file & 1023] += done;
    return done;
}
int fdatasync(int file) {
    int (*real)(int) = dlsym(RTLD_NEXT, "fdatasync");
    pthread_mutex_lock(&disk);
    usleep(atomic_exchange(&written[file & 1023], 0) / MEGABYTES_A_SECOND);
    pthread_mutex_unlock(&disk);
    return real(file);
}
"#;

/// Each sync takes the same time.
const LATE_SYNCS: &str = r"
#include <sys/syscall.h>
#include <unistd.h>
int fsync(int file) { usleep(MICROSECONDS); return syscall(SYS_fsync, file); }
int fdatasync(int file) { return fsync(file); }
";

/// As [`slow_disk`], for a disk on which every sync takes this long.
///
/// # Panics
///
/// If `dir` cannot be written.
pub fn late_disk(dir: &Path, sync: std::time::Duration) -> Option<PathBuf> {
    build(
        dir,
        LATE_SYNCS,
        &format!("-DMICROSECONDS={}", sync.as_micros()),
    )
}

/// Builds in `dir` a library for `LD_PRELOAD` that makes the syncs of a process so slow. `None` where there is no C
/// compiler.
///
/// # Panics
///
/// If `dir` cannot be written.
pub fn slow_disk(dir: &Path, megabytes_a_second: u32) -> Option<PathBuf> {
    build(
        dir,
        SLOW_SYNCS,
        &format!("-DMEGABYTES_A_SECOND={megabytes_a_second}"),
    )
}

fn build(dir: &Path, code: &str, definition: &str) -> Option<PathBuf> {
    let (source, library) = (dir.join("slow.c"), dir.join("slow.so"));
    std::fs::write(&source, code).expect("a file");
    let built = Command::new("cc")
        .arg(definition)
        .args(["-shared", "-fPIC", "-o"])
        .args([&library, &source])
        .args(["-ldl", "-lpthread"])
        .status()
        .is_ok_and(|status| status.success());
    built.then_some(library)
}
