//! Directories that fall behind, go back, lose power or are in use.

use std::io::Write;
use std::process::Command;

use super::*;

impl Machine {
    /// Starts anew with other settings.
    pub(super) fn reopen(self, name: &str, change: impl FnOnce(&mut SyncSettings)) -> Machine {
        let Machine {
            cluster,
            files,
            dir,
        } = self;
        drop(files);
        let mut settings = SyncSettings::new(dir.path());
        settings.age = TTL;
        change(&mut settings);
        Machine {
            files: SyncedDir::open(settings, "door", name, TTL).unwrap(),
            cluster,
            dir,
        }
    }

    /// Makes the proof one of an earlier boot.
    pub(super) fn reboot(&self) {
        let mut proof: serde_json::Value =
            serde_json::from_str(&self.read(".mqraft/generation")).unwrap();
        proof["mount"] = "earlier".into();
        self.write(".mqraft/generation", format!("{:512}", proof.to_string()));
    }

    /// Takes the service, and gives it up with a change that cannot be stored.
    async fn outgrow(&mut self, text: &str) {
        let held = self.win().await;
        self.write("file", text);
        fs::File::create(self.path("large"))
            .unwrap()
            .set_len(33 << 20)
            .unwrap();
        self.store(&held).await.unwrap_err();
        held.release().await.unwrap();
    }

    async fn expect_refusal(&mut self, words: &str) {
        let refusal = self.try_win().await.unwrap_err();
        assert!(refusal.contains(words), "{refusal}");
    }
}

/// Puts a copy of one directory in the place of another.
pub(super) fn copy_over(from: &Path, to: &Path) {
    fs::remove_dir_all(to).unwrap();
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

#[tokio::test]
async fn while_the_copy_is_behind_only_the_newest_state_of_one_directory_gets_the_service() {
    let (mut a, mut b, _cluster) = pair().await;
    let (older, newest) = (testkit::temp_dir(), testkit::temp_dir());
    a.turn(|a| a.write("file", "stored")).await;
    a.outgrow("older").await;
    copy_over(a.dir.path(), older.path());
    a.outgrow("newest").await;
    copy_over(a.dir.path(), newest.path());
    b.expect_refusal("only a has the newest files").await;
    fs::remove_dir_all(a.dir.path()).unwrap();
    a.expect_refusal("not the one").await;
    copy_over(older.path(), a.dir.path());
    a.expect_refusal("not the one").await;
    copy_over(newest.path(), a.dir.path());
    a.reboot();
    a.win().await.release().await.unwrap();
    assert_eq!(a.read("file"), "newest");

    copy_over(older.path(), a.dir.path());
    a.write(".mqraft/keep", "");
    a.turn(|a| fs::remove_file(a.path("large")).unwrap()).await;
    assert!(!a.path(".mqraft/keep").exists());
    b.turn(|b| assert_eq!(b.read("file"), "older")).await;
}

#[tokio::test]
async fn a_cache_starts_on_a_copy_of_any_age() {
    let (mut a, b, _cluster) = pair().await;
    a.turn(|a| a.write("file", "stored")).await;
    a.outgrow("newest").await;
    let mut b = b.reopen("b", |it| it.accepts_stale = true);
    b.turn(|b| assert_eq!(b.read("file"), "stored")).await;
}

#[tokio::test]
async fn after_a_power_cut_a_file_counts_only_if_it_has_all_of_the_copy() {
    let (mut a, _b, _cluster) = pair().await;
    a.turn(|a| a.write("file", "1 2")).await;
    for (left, expected) in [
        ("", "1 2"),
        ("1", "1 2"),
        ("\0\0\0 3", "1 2"),
        ("1 2\0\0", "1 2"),
        ("1 2 3", "1 2 3"),
    ] {
        a.win().await.release().await.unwrap();
        a.write("file", left);
        a.reboot();
        a.turn(|a| assert_eq!(a.read("file"), expected)).await;
    }
    let fetched = testkit::temp_dir();
    StoredFiles::previous(&a.cluster, "door", Some(fetched.path()))
        .await
        .unwrap();
    assert_eq!(fs::read(fetched.path().join("file")).unwrap(), b"1 2");
    a.write("file", "edited");
    a.reboot();
    a.turn(|a| assert_eq!(a.read("file"), "edited")).await;
}

#[tokio::test]
async fn a_backup_that_takes_the_place_of_the_running_directory_is_copied_only_on_request() {
    let (mut a, mut b, _cluster) = pair().await;
    let (backup, held) = (testkit::temp_dir(), a.win().await);
    a.write("file", "old");
    a.store(&held).await.unwrap();
    copy_over(a.dir.path(), backup.path());
    a.write("file", "new");
    a.store(&held).await.unwrap();
    copy_over(backup.path(), a.dir.path());
    assert!(
        a.store(&held)
            .await
            .unwrap_err()
            .to_string()
            .contains("replaced")
    );
    a.write(".mqraft/keep", "");
    a.store(&held).await.unwrap();
    held.release().await.unwrap();
    b.turn(|b| assert_eq!(b.read("file"), "old")).await;
}

#[tokio::test]
async fn writes_that_were_never_stored_are_set_aside_for_good_with_the_whole_directory() {
    let (mut a, mut b, _cluster) = pair().await;
    a.turn(|a| {
        ["db", "db-wal", "other"]
            .iter()
            .for_each(|name| a.write(name, name))
    })
    .await;
    a.win().await.release().await.unwrap();
    a.write("db-wal", "rows of the last second");
    let before = tree(a.dir.path());
    for round in 0..4 {
        b.turn(|b| b.write("db-wal", [round])).await;
        a.turn(|_| {}).await;
    }
    assert_eq!(tree(&a.path(".mqraft/set-aside/1")), before);
    assert_eq!(a.read(".mqraft/replaced/3/db"), "db");
    assert!(!a.path(".mqraft/replaced/3/other").exists());
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_warm_standby_keeps_its_open_files_or_is_refused() {
    let (mut a, b, _cluster) = pair().await;
    let mut b = b.reopen("b", |it| it.is_warm = true);
    a.turn(|a| a.write("file", "stored")).await;
    for (name, words) in [("extra", "no such file"), ("file", "old position")] {
        let mut file = fs::File::create(b.path(name)).unwrap();
        file.write_all(b"own").unwrap();
        b.expect_refusal(words).await;
    }
    let mut file = fs::File::options()
        .append(true)
        .open(b.path("file"))
        .unwrap();
    b.turn(|_| file.write_all(b" and more").unwrap()).await;
    assert_eq!(b.read(".mqraft/set-aside/1/file"), "own");
    a.turn(|a| assert_eq!(a.read("file"), "stored and more"))
        .await;
}

#[tokio::test]
async fn a_takeover_waits_for_the_seal_of_the_last_claim() {
    let (mut a, _b, _cluster) = pair().await;
    a.write("file", "own");
    a.win().await.release().await.unwrap();
    let (anchor, (resume, slow_disk)) = (
        a.files.last_anchor.clone().unwrap(),
        std::sync::mpsc::channel::<()>(),
    );
    let sealing = anchor.run(move |anchor| {
        // The disk answers after a takeover that does not wait, or else after a while.
        let _ = slow_disk.recv_timeout(Duration::from_secs(1));
        anchor.advance(0, true, false)
    });
    let winning = async {
        let held = a.win().await;
        (held, resume.send(()).is_err())
    };
    let (_, (held, has_waited)) = tokio::join!(biased; sealing, winning);
    assert!(has_waited);
    assert!(
        a.read(".mqraft/generation")
            .contains(r#""is_sealed":false"#)
    );
    a.store(&held).await.unwrap();
}
