//! A program that is a candidate of a service itself.

use std::sync::Mutex;
use std::time::Duration;

use raft_over_mqtt::{Candidacy, Candidate, Order, Outcome};
use testkit::{Mosquitto, require_mosquitto};

use crate::common::{SOON, mqtt, until, voter, within};

/// Notes the end of a work, also when its future is dropped.
struct Work<'a>(&'a Mutex<String>, char);

impl Drop for Work<'_> {
    fn drop(&mut self) {
        self.0.lock().unwrap().push(self.1);
    }
}

#[tokio::test]
async fn the_work_ends_before_it_begins_on_the_next_candidate() {
    require_mosquitto!();
    let (broker, dir) = (Mosquitto::start(), testkit::temp_dir());
    let node = voter(mqtt(&broker.url()), "gw-1", &dir).voters(["gw-1"]);
    let node = node.start().await.expect("the node starts");
    let (kv, log) = (node.kv(), &Mutex::new(String::new()));
    let [a, b] = ["a", "b"].map(|machine| Candidate::new(Candidacy::new(machine)));
    // A capital letter is a start, and a small one an end.
    let stand = |candidate, letter: char| {
        kv.while_elected_as(
            "pump",
            candidate,
            Duration::from_secs(60),
            move |_| async move {
                log.lock().unwrap().push(letter.to_ascii_uppercase());
                let _work = Work(log, letter);
                std::future::pending::<()>().await;
            },
        )
    };
    let reads = |wanted| until(SOON, wanted, move || *log.lock().unwrap() == wanted);
    b.set_unfit(Some("no adapter"));
    let story = async {
        reads("A").await;
        b.set_unfit(None);
        a.set_unfit(Some("no adapter"));
        reads("AaB").await;
        let mut stop = kv
            .order(Order::Stop("pump".into()))
            .await
            .expect("an order");
        within(SOON, stop.settled()).await.expect("a leader");
        assert_eq!(stop.reports()[0].outcome, Outcome::Done);
        assert_eq!(*log.lock().unwrap(), "AaBb");
    };
    tokio::select! {
        () = story => {}
        ended = stand(&a, 'a') => panic!("{ended:?}"),
        ended = stand(&b, 'b') => panic!("{ended:?}"),
    }
}
