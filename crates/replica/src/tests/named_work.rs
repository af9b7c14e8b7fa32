//! The lead goes to a node that can run more of the work, and stays put if none can.

use std::time::Duration;

use raft::Time;

use super::fleet::{Fleet, elect};
use super::world::name;
use crate::{Input, WorkEnd, WorkHistory};

const NODES: [&str; 2] = ["a", "b"];

struct Site {
    fleet: Fleet,
    work: [WorkHistory; 2],
    now: Time,
}

impl Site {
    /// Starts two nodes with these consumers, each `NAME FILTER…`. Node a has the better metric.
    fn start(consumers: [&[&str]; 2]) -> Site {
        Site::on(Fleet::electing(), consumers)
    }

    fn on(fleet: Fleet, consumers: [&[&str]; 2]) -> Site {
        let mut fleet = fleet.with(&NODES);
        fleet.set_metric("a", 10.0);
        fleet.set_metric("b", 20.0);
        let work = consumers.map(|consumers| {
            let mut work = WorkHistory::default();
            for consumer in consumers {
                let words = Vec::from_iter(consumer.split(' ').map(str::to_owned));
                work.add_worker(Some(&words[0]), &words[1..]);
            }
            work
        });
        let mut site = Site {
            fleet,
            work,
            now: Time(0),
        };
        site.run(20, &[]);
        site
    }

    /// Returns the leaders in their order. On the `broken` nodes, `archive` fails and is restarted a second later.
    fn run(&mut self, seconds: u32, broken: &[&str]) -> String {
        let mut leaders = Vec::new();
        for _ in 0..seconds {
            for (who, work) in NODES.into_iter().zip(&mut self.work) {
                let (leads, archive) = (self.fleet.leaders() == [who], Some("archive"));
                leaders.extend(leads.then_some(who));
                if broken.contains(&who) && work.has_failed(archive) {
                    work.add_worker(archive, &["in".to_owned()]);
                } else if broken.contains(&who) && leads {
                    work.on_failure(archive, self.now);
                    work.remove_worker(archive, WorkEnd::GaveWay, self.now);
                }
                let inputs = vec![
                    Input::SetWork(work.summary(None, self.now)),
                    Input::SetInterest(work.interest(self.now)),
                    Input::SetAvailability(work.availability(self.now)),
                ];
                self.fleet.world.step(&name(who), inputs);
            }
            self.fleet.run(1);
            self.now = self.now + Duration::from_secs(1);
        }
        leaders.dedup();
        leaders.concat()
    }
}

#[test]
fn only_a_node_that_offers_strictly_more_gets_the_lead() {
    for (of_b, leader, states) in [
        (&["alarms in"][..], "a", &["connecting"][..]),
        (
            &["alarms in", "billing in"],
            "b",
            &["connecting", "connecting"],
        ),
        (&["alarms in more"], "b", &["connecting"]),
        (
            &["billing in", "other in"],
            "a",
            &["connecting", "missing", "missing"],
        ),
    ] {
        let mut site = Site::start([&["alarms in"], of_b]);
        assert_eq!(site.run(30, &[]), leader, "{of_b:?}");
        let node = &site.fleet.world.node(leader).replica;
        assert_eq!(
            Vec::from_iter(node.consumers().into_iter().map(|it| it.state)),
            states
        );
        assert_eq!(
            node.troubles().len(),
            states.iter().filter(|it| **it == "missing").count()
        );
    }
}

#[test]
fn a_consumer_that_fails_everywhere_does_not_keep_the_lead_circling() {
    for consumers in [&["alarms in", "archive in"][..], &["archive in"]] {
        let leaders = Site::start([consumers; 2]).run(120, &NODES);
        assert!((2..=4).contains(&leaders.len()), "{consumers:?}: {leaders}");
    }
}

#[test]
fn a_failure_moves_the_lead_only_to_a_node_that_has_that_consumer() {
    let both = &["alarms in", "archive in"][..];
    assert_eq!(Site::start([both, both]).run(8, &["a"]), "ab");
    assert_eq!(Site::start([both, &["alarms in"]]).run(60, &["a"]), "a");
}

#[test]
fn a_step_down_holds_although_the_node_offers_more() {
    let mut site = Site::start([&["alarms in", "archive in"], &["alarms in"]]);
    site.work[0].step_down(Duration::from_mins(1), site.now);
    assert_eq!(site.run(30, &[]), "ab");
}

#[test]
fn starting_other_work_does_not_end_a_failure() {
    let mut work = WorkHistory::default();
    work.on_failure(Some("archive"), Time(0));
    work.add_worker(None, &[]);
    assert_eq!(
        work.availability(Time(1 << 50)),
        crate::Availability::PartlyFailed
    );
}

#[test]
fn a_node_of_mqraft_leaves_the_lead_to_one_with_a_consumer() {
    let fleet = Fleet::new(|config| {
        elect(config);
        config.has_leader_work = config.name != name("a");
    });
    let mut site = Site::on(fleet, [&[], &["alarms in"]]);
    site.work[0].on_watched();
    assert_eq!(site.run(30, &[]), "b");
    site.work[0].add_worker(Some("alarms"), &["in".to_owned()]);
    assert_eq!(site.run(30, &[]), "ba");
}

#[test]
fn a_lead_that_returns_is_no_stall() {
    let mut site = Site::start([&["alarms in"]; 2]);
    site.work[0].step_down(Duration::from_secs(5), site.now);
    assert_eq!(site.run(30, &[]), "aba");
    let raft = site.fleet.world.node("a").replica.raft().unwrap();
    assert_eq!(raft.settings().settings.lease(), Duration::from_secs(1));
}
