//! Machines whose patterns differ or change.

use service::ServiceKey;

use super::*;

impl Machine {
    fn excluding(self, name: &str, pattern: &str) -> Machine {
        self.reopen(name, |it| it.exclude = vec![pattern.parse().unwrap()])
    }

    async fn stored_files(&self) -> usize {
        StoredFiles::list(&self.cluster, "door")
            .await
            .unwrap()
            .unwrap()
            .files
            .len()
    }
}

#[tokio::test]
async fn a_pattern_counts_only_while_all_machines_have_it() {
    let (mut a, mut b, _cluster) = pair().await;
    b.turn(|b| b.write("file", "b")).await;
    a.turn(|a| a.write("archive", "a")).await;
    let mut b = b.excluding("b", "archive");
    b.turn(|b| b.write("archive", b.read("archive") + " b"))
        .await;
    assert_eq!(a.stored_files().await, 2);

    let mut a = a.excluding("a", "archive");
    a.turn(|a| a.write("archive", a.read("archive") + " a"))
        .await;
    assert_eq!(a.stored_files().await, 1);
    b.turn(|b| assert_eq!(b.read("archive"), "a b")).await;

    a.reopen("a", |_| {}).turn(|_| {}).await;
    b.turn(|b| assert_eq!(b.read("archive"), "a b a")).await;
}

#[tokio::test]
async fn a_machine_that_is_offline_and_drained_holds_no_pattern_up() {
    let (mut a, b, _cluster) = pair().await;
    a.turn(|a| {
        ["archive", "file"]
            .iter()
            .for_each(|name| a.write(name, "a"))
    })
    .await;
    let mut b = b.excluding("b", "archive");
    for (key, stored) in [
        (ServiceKey::Machine("a").of("door"), 2),
        (ServiceKey::drain("a"), 1),
    ] {
        b.cluster
            .kv()
            .act([], [Action::put(key, "")])
            .await
            .unwrap();
        b.turn(|_| {}).await;
        b.turn(|_| {}).await;
        assert_eq!(b.stored_files().await, stored);
    }
}

#[tokio::test]
async fn a_file_whose_pattern_was_removed_returns_with_its_machine_unless_it_would_mix() {
    for (pattern, own, other, place) in [
        ("*.csv", "a.csv", "db", "a.csv"),
        ("*.csv", "a.csv", "b.csv", ".mqraft/set-aside/1/a.csv"),
        ("*-wal", "db-wal", "db", ".mqraft/set-aside/1/db-wal"),
    ] {
        let (a, b, _cluster) = pair().await;
        let mut a = a.excluding("a", pattern);
        a.turn(|a| [own, "db"].iter().for_each(|name| a.write(name, "a")))
            .await;
        let (mut a, mut b) = (a.reopen("a", |_| {}), b.reopen("b", |_| {}));
        b.turn(|b| b.write(other, "b")).await;
        a.turn(|a| assert_eq!([a.read(place), a.read(other)], ["a", "b"]))
            .await;
        b.turn(|b| assert_eq!(b.path(own).exists(), place == own))
            .await;
    }
}

#[tokio::test]
async fn a_file_that_was_left_out_for_a_while_is_kept_for_good() {
    let (mut a, mut b, _cluster) = pair().await;
    b.turn(|b| b.write("file", "b")).await;
    a.turn(|a| a.write("archive", "a")).await;
    let (mut a, mut b) = (a.excluding("a", "archive"), b.excluding("b", "archive"));
    let key = crate::kv::KeyRange::Key(ServiceKey::Excludes.of("door"));
    b.cluster.kv().act([], [Action::Delete(key)]).await.unwrap();
    b.turn(|b| fs::remove_file(b.path("archive")).unwrap())
        .await;
    b.reopen("b", |_| {})
        .turn(|b| b.write("file", "later"))
        .await;
    a.turn(|a| assert_eq!(a.read(".mqraft/set-aside/1/archive"), "a"))
        .await;
}

#[tokio::test]
async fn the_holder_copies_a_file_as_soon_as_a_standby_removes_its_pattern() {
    let (a, mut b, _cluster) = pair().await;
    b.turn(|b| b.write("file", "b")).await;
    let mut a = a.reopen("a", |it| {
        it.age = Duration::from_secs(1);
        it.exclude = vec!["*.log".parse().unwrap()];
    });
    let (held, cluster) = (a.win().await, a.cluster.clone());
    a.write("a.log", "a");
    let (mut b, fence) = (b.reopen("b", |_| {}), held.fence());
    let stored = async {
        let head = crate::kv::KeyRange::Key(FileKeys::of("door").head());
        let mut heads = cluster.kv().watch(head, fence.token());
        while StoredFiles::list(&cluster, "door")
            .await
            .unwrap()
            .unwrap()
            .files
            .len()
            < 2
        {
            heads.next_batch().await.unwrap();
        }
    };
    tokio::select! {
        never = a.files.keep_copying(&cluster, &fence, std::sync::Arc::new(()), drop) => match never {},
        Err(error) = b.files.follow(&cluster) => panic!("{error}"),
        stored = tokio::time::timeout(Duration::from_mins(1), stored) => stored.unwrap(),
    }
}
