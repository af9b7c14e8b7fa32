//! An ext4 image that loses its unsynced data in a power cut.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use testkit::{Process, eventually};

/// The image `DIR.img`, mounted on `DIR` in a mount namespace of its own, which cannot outlast the test.
pub(super) struct Disk {
    dir: PathBuf,
    /// Keeps the namespace until it is killed, or its stdin closes.
    holder: Process,
}

#[track_caller]
fn output(command: &mut Command) -> Vec<u8> {
    let done = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(
        done.status.success() && done.stderr.is_empty(),
        "{command:?}: {done:?}"
    );
    done.stdout
}

impl Disk {
    pub(super) fn format(dir: &Path) {
        let image = dir.with_extension("img");
        fs::create_dir(dir).expect("a directory");
        File::create(&image)
            .and_then(|file| file.set_len(512 << 20))
            .expect("a sparse file");
        output(
            Command::new("mkfs.ext4")
                .args(["-q", "-b", "4096"])
                .arg(image),
        );
    }

    pub(super) fn mount(dir: PathBuf) -> Disk {
        const MOUNT: &str =
            r#"mount -o loop,noinit_itable "$0.img" "$0" && echo is mounted >&2 && exec cat"#;
        // The kernel releases the previous mount in the background.
        eventually!(|| output(
            Command::new("losetup")
                .arg("-j")
                .arg(dir.with_extension("img"))
        )
        .is_empty());
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", MOUNT]).arg(&dir);
        let holder = Process::start_with(command, |command| command.stdin(Stdio::piped()));
        holder.expect_log("is mounted");
        Disk { dir, holder }
    }

    /// The argument of `nsenter` for a process that uses the disk.
    pub(super) fn namespace(&self) -> String {
        format!("--mount=/proc/{}/ns/mnt", self.holder.child.id())
    }

    /// A path on the disk, as the test reaches it.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        let (holder, dir) = (self.holder.child.id(), self.dir.display());
        format!("/proc/{holder}/root{dir}/{name}").into()
    }

    /// Nothing more reaches the image. If the journal has just committed, files keep their new names and times
    /// without the data.
    pub(super) fn lose_power(self, journal_commits: bool) {
        // It would stop any file system that it is aimed at.
        const SHUT_DOWN: &str = r#"mountpoint -q "$0" && xfs_io -x -c "shutdown $1" "$0""#;
        let mut command = Command::new("nsenter");
        command.args([&self.namespace(), "sh", "-c", SHUT_DOWN]);
        output(
            command
                .arg(&self.dir)
                .arg(if journal_commits { "-f" } else { "" }),
        );
    }
}
