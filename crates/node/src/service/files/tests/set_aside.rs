//! Restores that repeat or fail, and the files that they keep.

use std::process::Command;

use service::files::Takeover;

use super::super::{listing::Root, plan::Plan, restore::restore, shadow::Shadow};
use super::custody::copy_over;
use super::*;

impl Machine {
    fn folders_set_aside(&self) -> usize {
        fs::read_dir(self.path(".mqraft/set-aside")).map_or(0, Iterator::count)
    }
}

#[tokio::test]
async fn crashes_add_only_content_that_exists_nowhere_else() {
    let (mut a, _b, _cluster) = pair().await;
    ["large", "db", "db-wal"]
        .iter()
        .for_each(|name| a.write(name, vec![1; 20_000]));
    a.turn(|a| a.write("file", "1 2")).await;
    for (left, folders) in [("", 0), ("1", 0), ("3", 1), ("3", 1), ("4", 2), ("3", 2)] {
        a.win().await.release().await.unwrap();
        a.write("file", left);
        a.reboot();
        a.turn(|a| assert_eq!(a.folders_set_aside(), folders, "{left}"))
            .await;
    }
    assert_eq!(
        [1, 2].map(|it| a.read(&format!(".mqraft/set-aside/{it}/file"))),
        ["3", "4"]
    );
    let names = |file| {
        a.path(".mqraft/set-aside/2")
            .join(file)
            .metadata()
            .unwrap()
            .nlink()
    };
    assert_eq!(["large", "db", "db-wal"].map(names), [2, 1, 1]);
}

#[tokio::test]
async fn a_backup_of_a_stored_copy_is_not_set_aside() {
    let (mut a, mut b, _cluster) = pair().await;
    a.turn(|a| a.write("file", "earlier")).await;
    b.turn(|b| b.write("file", "later")).await;
    let mut c = Machine::new(&a.cluster, "c");
    copy_over(a.dir.path(), c.dir.path());
    c.turn(|c| assert_eq!((&*c.read("file"), c.folders_set_aside()), ("later", 0)))
        .await;
}

#[test]
fn a_restore_that_keeps_failing_piles_up_no_duplicates() {
    let dir = testkit::temp_dir();
    let root = Root::open(dir.path()).unwrap();
    let mut shadow = Shadow::new(root.path.clone(), Vec::new());
    let [copy, local] = ["same", "extra"].map(|name| {
        root.dir.write(name, name).unwrap();
        shadow.survey(&root).unwrap()
    });
    let plan = Plan::new(&root, &local, &copy, Takeover::SetAside, None).unwrap();
    root.dir.remove_file("extra").unwrap();
    for _ in 0..2 {
        assert!(restore(&root, &plan, &BTreeMap::new()).is_err());
        assert_eq!(root.dir.read_dir(".mqraft/set-aside").unwrap().count(), 0);
        assert_eq!(root.dir.read("same").unwrap(), b"same");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_file_that_cannot_be_renamed_is_found_before_anything_is_changed() {
    let (mut a, mut b, _cluster) = pair().await;
    a.turn(|a| a.write("file", "stored")).await;
    ["file", "other"]
        .iter()
        .for_each(|name| b.write(name, "own"));
    let dir = b.path("");
    let shell = |line| {
        Command::new("sh")
            .args(["-c", line])
            .current_dir(&dir)
            .output()
            .unwrap()
            .status
            .success()
    };
    for (fix, free) in [
        ("chattr +i file", "chattr -i file"),
        ("chattr +a file", "chattr -a file"),
        ("chattr +a .", "chattr -a ."),
    ] {
        if !shell(fix) {
            return testkit::skip(
                "immutable files need root, chattr and a file system that has them",
            );
        }
        let refusal = b.try_win().await;
        assert!(shell(free));
        assert!(
            refusal.unwrap_err().contains("immutable or append-only"),
            "{fix}"
        );
        assert_eq!(b.read("other"), "own");
    }
}
