//! The copy from before the last takeover.

use super::*;

async fn previous(cluster: &Cluster) -> Option<Vec<u8>> {
    let to = testkit::temp_dir();
    StoredFiles::previous(cluster, "door", Some(to.path()))
        .await
        .unwrap()?;
    Some(fs::read(to.path().join("file")).unwrap())
}

#[tokio::test]
async fn restarts_in_place_keep_the_copy_from_before_the_takeover() {
    let (mut a, mut b, _cluster) = pair().await;
    a.turn(|a| a.write("file", "first")).await;
    a.turn(|a| a.write("file", "good")).await;
    for round in 0..3 {
        b.turn(|b| b.write("file", [round])).await;
        assert_eq!(previous(&a.cluster).await.unwrap(), b"good");
    }
    b.write(".mqraft/keep", "");
    b.turn(|b| b.write("file", "a backup")).await;
    assert_eq!(previous(&a.cluster).await.unwrap(), [2]);
}

#[tokio::test]
async fn it_gives_way_to_the_copy_of_another_service_and_its_holder_notices() {
    let (mut a, mut b, _cluster) = pair().await;
    let (kv, mut rng) = (a.cluster.kv(), Rng::with_seed(4));
    let bytes = noise(&mut rng, 1 << 20);
    a.turn(|a| a.write("file", &bytes)).await;
    let held = b.win().await;
    b.write("file", "small");
    b.store(&held).await.unwrap();
    for number in 0.. {
        match kv
            .act(
                [],
                [Action::put(format!("ballast/{number}"), vec![0; 64 << 10])],
            )
            .await
        {
            Err(Error::Full(_)) => break,
            other => drop(other.unwrap()),
        }
    }

    let dir = testkit::temp_dir();
    let mut other = SyncedDir::open(SyncSettings::new(dir.path()), "gate", "a", TTL).unwrap();
    let session = Session::begin(&kv, TTL).await.unwrap();
    let gate = session.campaign("gate", "").await.unwrap();
    other.take_over(&a.cluster, &gate.fence()).await.unwrap();
    fs::write(dir.path().join("file"), noise(&mut rng, 512 << 10)).unwrap();
    other.hand_over(&a.cluster, &gate.fence()).await.unwrap();
    assert_eq!(previous(&a.cluster).await, None);

    // These chunks were stored when the holder last looked.
    b.write("file", &bytes[..100_000]);
    b.store(&held).await.unwrap();
    let to = testkit::temp_dir();
    StoredFiles::fetch(&a.cluster, "door", to.path())
        .await
        .unwrap();
    assert_eq!(tree(to.path()), tree(b.dir.path()));
}
