//! Each judge accepts a sound history, and rejects it once one fact is changed.

mod keys;

use super::*;
use crate::floor::floor;
use crate::plan::{Consumer, Count, Options, Step, Target, Work};

const POWER_CUT: Event = Event::PowerCut {
    target: Target::Leader,
    down: 20_000,
};

fn plan(work: Work) -> Plan {
    Plan {
        broker: Default::default(),
        seed: 0,
        round_trips: vec![80, 80],
        options: Options::default(),
        work,
        counter: None,
        habit: None,
        beyond_bridge: 0,
        steps: vec![Step {
            event: POWER_CUT,
            after: None,
        }],
    }
}

fn judge(plan: &Plan, history: &History) -> Vec<Finding> {
    super::judge(plan, history).findings
}

fn phase(phase: Phase) -> Fact {
    Fact::Phase {
        phase,
        is_well: true,
    }
}

fn health(is_ok: bool, lost: u64) -> Fact {
    Fact::Health {
        node: "b".into(),
        is_ok,
        is_node_ok: true,
        lost,
        dead_letters: 0,
        verdict: "some verdict".into(),
    }
}

/// The dead letter of message 2.
fn letter(has_property: bool) -> Fact {
    Fact::DeadLetter {
        number: 2,
        has_property,
    }
}

/// The facts of every history here: the leader loses power at 20 s, with a lease of 5 s.
fn signatures(work: Work, facts: impl IntoIterator<Item = (u64, Fact)>) -> Vec<String> {
    let mut history = vec![
        (0, phase(Phase::Start)),
        (0, Fact::FaultsEnded),
        (20_000, phase(Phase::Event(POWER_CUT))),
        (20_000, Fact::Lease(5_000)),
        (40_000, Fact::FaultsEnded),
        (100_000, phase(Phase::Stop)),
    ];
    history.extend(facts);
    history.sort_by_key(|(at, _)| *at);
    let findings = judge(&plan(work), &History(history));
    findings.into_iter().map(|it| it.signature).collect()
}

/// Judges work that stops on `a` and starts on `b` at these times.
fn failover(stops: u64, resumes: u64, more: &[(u64, Fact)]) -> Vec<String> {
    let facts = [
        (5_000, Fact::Begun("a".into())),
        (stops, Fact::Ended("a".into())),
        (resumes, Fact::Begun("b".into())),
    ];
    signatures(Work::Lead { stores_key: false }, [&facts, more].concat())
}

/// Judges a consumer that gets the messages 1 to 3, and handles these.
fn consumer(handled: &[u64], more: &[(u64, Fact)]) -> Vec<String> {
    let options = Consumer {
        count: Some(Count::Total),
        ..Consumer::default()
    };
    consumer_with(options, handled, more)
}

fn consumer_with(options: Consumer, handled: &[u64], more: &[(u64, Fact)]) -> Vec<String> {
    let published = (1..=3).map(|number| (10_000, Fact::Published(number)));
    let handled = handled
        .iter()
        .map(|number| (10_100, Fact::Handled(vec![*number])));
    signatures(
        Work::Consume(options),
        published.chain(handled).chain(more.iter().cloned()),
    )
}

#[test]
fn work_may_touch_but_not_overlap() {
    assert!(failover(20_000, 20_000, &[]).is_empty());
    assert_eq!(
        failover(20_001, 20_000, &[]),
        ["never-two.elect.equal-failover"]
    );
}

#[test]
fn an_overlap_names_the_failover_time_of_the_later_node() {
    let overlap = |node: &str| {
        let started = |name: &str| {
            let failover = (name == node).then_some(30_000);
            (
                0,
                Fact::Started {
                    node: name.into(),
                    failover,
                },
            )
        };
        failover(21_000, 20_000, &[started("a"), started("b")])
    };
    assert_eq!(overlap("a"), ["never-two.elect.shorter-failover"]);
    assert_eq!(overlap("b"), ["never-two.elect.longer-failover"]);
}

#[test]
fn messages_may_repeat_but_not_vanish_or_change_places() {
    assert!(consumer(&[1, 2, 1, 2, 3], &[]).is_empty());
    assert_eq!(consumer(&[1, 3, 2], &[]), ["exact.reordered"]);
    assert_eq!(consumer(&[1, 3], &[]), ["exact.lost"]);
    assert!(consumer(&[1, 3], &[(10_050, letter(false))]).is_empty());
    assert!(consumer(&[1, 3], &[(11_000, health(true, 1))]).is_empty());
}

#[test]
fn a_reported_loss_must_match_the_missing_messages() {
    let report = |lost| (11_000, health(true, lost));
    assert!(consumer(&[3], &[report(2)]).is_empty());
    assert_eq!(consumer(&[3], &[report(1)]), ["exact.lost"]);
    assert_eq!(consumer(&[1, 2, 3], &[report(1)]), ["exact.false-loss"]);
    let count = (90_000, Fact::Counted(1));
    assert_eq!(consumer(&[1, 3], &[report(1), count]), ["exact.count"]);
}

#[test]
fn a_broker_that_loses_its_data_excuses_only_the_messages_that_it_held() {
    let after_wipe = |handled: &[u64], sum| {
        let mut facts = vec![
            (20_000, Fact::BrokerDown(Data::Empty)),
            (90_000, Fact::Counted(sum)),
        ];
        facts.extend((4..=7).map(|number| (30_000, Fact::Published(number))));
        facts.push((30_100, Fact::Received(handled.to_vec())));
        facts.push((30_100, Fact::Handled(handled.to_vec())));
        consumer(&[1, 2, 3], &facts)
    };
    assert!(after_wipe(&[5, 6, 7], 6).is_empty());
    assert_eq!(after_wipe(&[5, 7], 5), ["exact.lost"]);
    // The last call before the outage may not have been committed.
    assert!(after_wipe(&[5, 6, 7], 5).is_empty());
    assert_eq!(after_wipe(&[5, 6, 7], 4), ["exact.count"]);
    assert_eq!(after_wipe(&[5, 6, 7], 7), ["exact.count"]);
}

#[test]
fn a_lost_message_may_be_reported_once_for_each_of_its_copies() {
    let is_false = |copies, lost| {
        let mut plan = stored_plan("loss-is-reported-after-the-next-hand-over");
        plan.broker.copies = copies;
        let facts = [
            Fact::Published(1),
            Fact::Handled(vec![2]),
            health(true, lost),
        ];
        let findings = judge(&plan, &History((0..).zip(facts).collect()));
        findings.iter().any(|it| it.signature == "exact.false-loss")
    };
    assert!(!is_false(true, 2) && is_false(true, 3) && is_false(false, 2));
}

#[test]
fn a_restored_broker_may_repeat_only_the_messages_in_its_backup() {
    let count = |sum| {
        let facts = [
            (15_000, Fact::Published(4)),
            (15_000, phase(Phase::Event(Event::Backup))),
            (15_100, Fact::Handled(vec![4])),
            (20_000, Fact::BrokerDown(Data::Restored)),
            (90_000, Fact::Counted(sum)),
        ];
        consumer(&[1, 2, 3], &facts)
    };
    assert!(count(5).is_empty());
    assert_eq!(count(6), ["exact.count"]);
}

#[test]
fn a_dead_letter_keeps_the_properties() {
    let options = Consumer {
        properties: true,
        ..Consumer::default()
    };
    let give_up = |has_property| consumer_with(options, &[1, 3], &[(10_050, letter(has_property))]);
    assert!(give_up(true).is_empty());
    assert_eq!(give_up(false), ["exact.letter-without-properties"]);
}

#[test]
fn an_outage_costs_no_dead_letter_after_not_now_and_no_uncounted_one_otherwise() {
    let outage = |options: Consumer, fact: Fact| {
        let mut plan = plan(Work::Consume(options));
        plan.steps[0].event = Event::Outage { time: 1_000 };
        let history = [
            phase(Phase::Start),
            phase(Phase::Event(plan.steps[0].event)),
            Fact::Published(2),
            Fact::Received(vec![2]),
            Fact::Handled(vec![3]),
            fact,
            phase(Phase::Stop),
        ];
        let findings = judge(&plan, &History((0..).zip(history).collect()));
        Vec::from_iter(findings.into_iter().map(|it| it.signature))
    };
    let mut options = Consumer::default();
    assert!(outage(options, letter(true)).is_empty());
    options.says_not_now = true;
    assert_eq!(outage(options, letter(true)), ["exact.not-now-has-failed"]);

    (options.says_not_now, options.ignores_letters) = (false, true);
    let mut report = health(true, 0);
    assert_eq!(
        outage(options, report.clone()),
        ["exact.uncollected-letter"]
    );
    if let Fact::Health { dead_letters, .. } = &mut report {
        *dead_letters = 1;
    }
    assert!(outage(options, report).is_empty());
}

#[test]
fn a_letter_may_be_only_in_the_log_if_its_message_has_ended_an_ephemeral_cluster() {
    for (ephemeral, crashes, is_accepted) in [
        (true, true, true),
        (true, false, false),
        (false, true, false),
    ] {
        let mut plan = plan(Work::Consume(Consumer {
            ignores_letters: true,
            ..Consumer::default()
        }));
        (plan.options.ephemeral, plan.steps[0].event) = (ephemeral, Event::Poison { crashes });
        let warning = Fact::Log {
            node: "a".into(),
            is_warning: true,
            message: "gave up the message".into(),
        };
        let history = [
            phase(Phase::Start),
            phase(Phase::Event(plan.steps[0].event)),
            Fact::Published(2),
            Fact::Received(vec![2]),
            warning,
            Fact::Handled(vec![3]),
            phase(Phase::Stop),
        ];
        let findings = judge(&plan, &History((0..).zip(history).collect()));
        assert_eq!(findings.is_empty(), is_accepted, "{findings:?}");
    }
}

#[test]
fn an_expired_message_may_vanish_but_not_reach_the_handler() {
    let expiry = (12_000, Fact::Expired(3..4));
    assert!(consumer(&[1, 2], std::slice::from_ref(&expiry)).is_empty());

    let receive_at = |at| consumer(&[1, 2], &[expiry.clone(), (at, Fact::Received(vec![3]))]);
    assert!(receive_at(14_800).is_empty());
    assert_eq!(receive_at(14_801), ["exact.expired"]);
}

#[test]
fn a_count_must_be_exact() {
    let count = |sum| consumer(&[1, 2, 2, 3], &[(90_000, Fact::Counted(sum))]);
    assert!(count(3).is_empty());
    assert_eq!(count(2), ["exact.count"]);
    assert_eq!(count(4), ["exact.count"]);
}

#[test]
fn work_resumes_within_the_lease_a_second_and_ten_round_trips() {
    assert!(failover(20_000, 26_800, &[]).is_empty());
    assert_eq!(failover(20_000, 26_801, &[]), ["prompt.lead.leader-down"]);
}

#[test]
fn work_must_run_and_a_backlog_must_drain_in_the_end() {
    let stopped = failover(20_000, 25_000, &[(60_000, Fact::Ended("b".into()))]);
    assert!(stopped.contains(&"progress.lead.stopped".to_owned()));
    assert!(consumer(&[1, 2], &[]).contains(&"progress.consume.stopped".to_owned()));
}

#[test]
fn the_verdict_follows_the_work() {
    let wrong = "true-verdict.lead.ok-while-stopped".to_owned();
    assert!(failover(20_000, 70_000, &[(55_000, health(true, 0))]).contains(&wrong));
    assert!(!failover(20_000, 70_000, &[(55_000, health(false, 0))]).contains(&wrong));

    let last = |is_ok| failover(20_000, 25_000, &[(99_000, health(is_ok, 0))]);
    assert!(last(true).is_empty());
    assert_eq!(last(false), ["true-verdict.never-ok.some-verdict"]);
}

#[test]
fn the_verdict_is_not_ok_while_a_backlog_is_overdue() {
    // The faults end at 40 s, and the one call that is left may take ten round trips.
    let ok_at = |at| {
        let facts = [
            (10_000, Fact::Begun("b".into())),
            (at, health(true, 0)),
            (80_000, Fact::Handled(vec![3])),
        ];
        consumer(&[1, 2], &facts)
    };
    assert!(ok_at(70_799).is_empty());
    assert_eq!(ok_at(70_801), ["true-verdict.consume.ok-while-behind"]);
}

#[test]
fn only_a_fault_may_cause_a_warning() {
    let warning = Fact::Log {
        node: "a".into(),
        is_warning: true,
        message: "gw-1 is late".into(),
    };
    let warn_at = |at| failover(20_000, 25_000, &[(at, warning.clone())]);
    assert_eq!(warn_at(1_000), ["quiet-log.start"]);
    assert!(warn_at(21_000).is_empty());
    assert_eq!(warn_at(100_001), ["quiet-log.stop"]);
}

/// The floors of two or three nodes with default settings and a lease of 1 s.
#[test]
fn the_floor_is_what_safety_requires() {
    let mut plan = plan(Work::Lead { stores_key: false });
    plan.round_trips.push(80);
    let crash = |target, down| Event::Crash { target, down };
    let away = |time| Event::BrokerAway {
        time,
        keeps_data: true,
    };
    for (event, expected) in [
        (crash(Target::Leader, 0), 560),
        (crash(Target::Leader, 20_000), 1_000),
        (crash(Target::Standbys, 20_000), 0),
        (crash(Target::All, 0), 560),
        (
            Event::Replace {
                target: Target::All,
                down: 0,
            },
            5_680,
        ),
        (POWER_CUT, 1_000),
        (
            Event::Reset {
                target: Target::Leader,
            },
            0,
        ),
        (away(1_000), 1_400),
        (away(5_000), 10_520),
        (away(30_000), 35_520),
    ] {
        assert_eq!(floor(&plan, event, 1_000), Some(expected), "{event:?}");
    }
}

#[test]
fn only_the_silent_standby_of_a_pair_may_hold_up_a_consumer_with_keys() {
    let (target, down) = (Target::Standby, 20_000);
    let (silence, crash) = (Event::Silence { target }, Event::Crash { target, down });
    for (count, nodes, event, expected) in [
        (Some(Count::Total), 2, silence, 3_000),
        (
            Some(Count::Total),
            2,
            Event::Stall { target, time: 500 },
            500,
        ),
        (Some(Count::Total), 2, crash, 0),
        (Some(Count::Total), 3, silence, 0),
        (None, 2, silence, 0),
    ] {
        let mut plan = plan(Work::Consume(Consumer {
            count,
            ..Consumer::default()
        }));
        plan.round_trips = vec![80; nodes];
        let expected = expected + 3 * 80;
        assert_eq!(floor(&plan, event, 5_000), Some(expected), "{event:?}");
    }
}

/// Asserts that after the plan's first event the judges accept a gap of `floor` and the allowance, but no longer one.
fn assert_longest_gap(plan: &Plan, lease: u64, floor: u64) {
    let is_accepted = |gap: u64| {
        let history = History(vec![
            (0, phase(Phase::Start)),
            (0, Fact::FaultsEnded),
            (5_000, Fact::Begun("a".into())),
            (20_000, phase(Phase::Event(plan.steps[0].event))),
            (20_000, Fact::Lease(lease)),
            (20_000, Fact::FaultsEnded),
            (20_500, Fact::Ended("a".into())),
            (20_500 + gap, Fact::Begun("a".into())),
            (100_000, phase(Phase::Stop)),
        ]);
        judge(plan, &history).is_empty()
    };
    let bound = floor + crate::floor::allowance(plan);
    assert!(is_accepted(bound) && !is_accepted(bound + 1), "{plan:?}");
}

/// Reads a plan from the folder `fixed`.
fn stored_plan(name: &str) -> Plan {
    let file = format!("{}/fixed/{name}.json", env!("CARGO_MANIFEST_DIR"));
    let mut known = crate::known::Known::read(file.as_ref()).unwrap();
    known.plans.pop_first().unwrap().1
}

/// Each case is the shrunk plan of a seed whose wait safety requires. `docs/internals/split-brain.md` has the reasons.
#[test]
fn a_wait_that_safety_requires_is_accepted_but_no_longer_one() {
    let (all, standbys) = (Target::All, Target::Standbys);
    let outage = Event::BrokerAway {
        time: 5_000,
        keeps_data: false,
    };
    let cases = [
        (44, vec![80; 2], false, outage, 5_120, 6_400),
        (
            149,
            vec![2; 3],
            false,
            Event::PowerCut {
                target: standbys,
                down: 20_000,
            },
            1_000,
            3_900,
        ),
        (
            218,
            vec![80; 3],
            true,
            Event::Crash {
                target: standbys,
                down: 3_000,
            },
            5_120,
            3_960,
        ),
        (
            381,
            vec![300; 2],
            false,
            Event::Crash {
                target: all,
                down: 100,
            },
            5_120,
            7_320,
        ),
        (
            410,
            vec![2],
            false,
            Event::Silence {
                target: Target::Leader,
            },
            1_000,
            2_400,
        ),
        // These need no wait.
        (
            1,
            vec![80; 3],
            false,
            Event::Crash {
                target: all,
                down: 100,
            },
            5_120,
            660,
        ),
        (
            1,
            vec![80; 3],
            false,
            Event::Crash {
                target: standbys,
                down: 20_000,
            },
            5_120,
            0,
        ),
    ];
    for (seed, round_trips, replicas, event, lease, least) in cases {
        let plan = Plan {
            seed,
            broker: Default::default(),
            round_trips,
            options: Options {
                replicas,
                ..Options::default()
            },
            steps: vec![Step { event, after: None }],
            ..plan(Work::Lead { stores_key: false })
        };
        assert_eq!(floor(&plan, event, lease), Some(least), "{event:?}");
        assert_longest_gap(&plan, lease, least);
    }
}

#[test]
fn a_long_step_may_overlap_only_briefly_and_only_after_a_fault() {
    let rollout = Event::Rollout {
        new_names: false,
        surges: false,
        failover: None,
    };
    for (event, overlap, is_accepted) in [
        (POWER_CUT, 9_000, true),
        (POWER_CUT, 9_001, false),
        (rollout, 1, false),
    ] {
        let plan = Plan {
            habit: Some(crate::plan::Habit::LongSteps),
            ..plan(Work::Lead { stores_key: false })
        };
        let history = History(vec![
            (0, Fact::Begun("gw-1".to_owned())),
            (
                1_000,
                Fact::Phase {
                    phase: Phase::Event(event),
                    is_well: true,
                },
            ),
            (2_000, Fact::Begun("gw-2".to_owned())),
            (2_000 + overlap, Fact::Ended("gw-1".to_owned())),
        ]);
        let findings = judge(&plan, &history);
        assert_eq!(findings.is_empty(), is_accepted, "{findings:?}");
    }
}

#[test]
fn only_a_wiped_broker_costs_a_consumer_one_more_reading() {
    let cost = |work| {
        let away = |keeps_data| Event::BrokerAway {
            time: 100,
            keeps_data,
        };
        let floor = |keeps_data| floor(&plan(work), away(keeps_data), 5_000).unwrap();
        floor(false) - floor(true)
    };
    assert_eq!(cost(Work::Consume(Consumer::default())), 1_000);
    assert_eq!(cost(Work::Lead { stores_key: false }), 0);
}

#[test]
fn only_a_new_cluster_may_take_time_to_read_the_attempts_after_a_return() {
    for (target, attempts, round_trips) in [
        (Target::All, Some(2), 6),
        (Target::Standbys, Some(2), 6),
        (Target::All, None, 3),
        (Target::Leader, Some(2), 3),
    ] {
        let plan = plan(Work::Consume(Consumer {
            attempts,
            ..Consumer::default()
        }));
        let floor = crate::floor::floor_after_return(&plan, Event::Crash { target, down: 100 });
        assert_eq!(floor, round_trips * 80);
    }
}

#[test]
fn a_later_rollout_does_not_change_the_floor() {
    let mut plan = stored_plan("floor-of-a-later-failover-time");
    assert_longest_gap(&plan, 5_120, 11_400);
    plan.steps.pop();
    assert_longest_gap(&plan, 5_120, 11_400);
}

#[test]
fn only_a_better_metric_adds_a_hand_over_to_the_floor() {
    let mut plan = stored_plan("hand-back-follows-a-failover");
    assert_longest_gap(&plan, 5_120, 5_200);
    plan.options.metrics = false;
    assert_longest_gap(&plan, 5_120, 2_200);
}

#[test]
fn the_wait_for_ephemeral_keys_begins_when_the_lease_has_ended() {
    let plan = stored_plan("wait-for-keys-follows-the-lease");
    assert_longest_gap(&plan, 5_120, 65_780);
}

#[test]
fn a_consumer_shows_the_end_of_its_lease_only_with_the_next_reading() {
    let plan = stored_plan("gap-shows-with-the-next-reading");
    let stops_at = |at: u64| {
        let history = History(vec![
            (0, phase(Phase::Start)),
            (20_000, phase(Phase::Event(plan.steps[0].event))),
            (20_000, Fact::Lease(5_000)),
            (23_000, Fact::FaultsEnded),
            (at, Fact::Published(1)),
            (at + 3_000, Fact::Handled(vec![1])),
            (100_000, phase(Phase::Stop)),
        ]);
        Vec::from_iter(judge(&plan, &history).into_iter().map(|it| it.signature))
    };
    assert!(stops_at(25_999).is_empty());
    assert_eq!(stops_at(26_000), ["prompt.consume.return"]);
}

#[test]
fn a_consumer_of_qos_0_may_resume_with_the_next_reading() {
    let mut plan = stored_plan("reading-with-qos-0-follows-the-reconnect");
    assert!(!is_consumer_late(&plan, 6_040) && is_consumer_late(&plan, 6_041));
    plan.work = Work::Consume(Consumer::default());
    assert!(!is_consumer_late(&plan, 5_040) && is_consumer_late(&plan, 5_041));
}

#[test]
fn a_consumer_waits_for_ephemeral_keys_from_the_end_of_its_lease() {
    let plan = stored_plan("wait-for-keys-follows-a-consumers-lease");
    assert!(!is_consumer_late(&plan, 72_940) && is_consumer_late(&plan, 72_941));
}

#[test]
fn a_crashing_message_may_stop_a_consumer_only_with_nothing_to_count_on_and_a_warning() {
    let mut plan = stored_plan("attempts-need-a-disk-or-retained-messages");
    let is_stopped = |plan: &Plan, message: &str| {
        let warning = Fact::Log {
            node: "a".into(),
            is_warning: true,
            message: message.into(),
        };
        let history = History(vec![
            (0, phase(Phase::Start)),
            (20_000, phase(Phase::Event(plan.steps[1].event))),
            (20_000, Fact::FaultsEnded),
            (21_000, Fact::Published(1)),
            (30_000, warning),
            (200_000, phase(Phase::Stop)),
        ]);
        let findings = judge(plan, &history);
        findings
            .iter()
            .any(|it| it.signature.starts_with("progress"))
    };
    assert!(!is_stopped(&plan, "its attempts count anew"));
    assert!(is_stopped(&plan, "another warning"));
    plan.broker.retains_nothing = false;
    assert!(is_stopped(&plan, "its attempts count anew"));
}

/// Whether a gap of this length is too long after the plan's first event, with the longest lease.
fn is_consumer_late(plan: &Plan, gap: u64) -> bool {
    let history = History(vec![
        (0, phase(Phase::Start)),
        (20_000, phase(Phase::Event(plan.steps[0].event))),
        (20_000, Fact::Lease(5_120)),
        (20_100, Fact::FaultsEnded),
        (21_000, Fact::Published(1)),
        (21_000 + gap, Fact::Handled(vec![1])),
        (100_000, phase(Phase::Stop)),
    ]);
    let findings = judge(plan, &history);
    findings.iter().any(|it| it.signature.starts_with("prompt"))
}

#[test]
fn a_leader_that_silent_standbys_have_deposed_may_get_its_lead_handed_back() {
    let mut plan = stored_plan("hand-back-follows-silent-standbys");
    assert_longest_gap(&plan, 3_987, 5_607);
    plan.options.metrics = false;
    assert_longest_gap(&plan, 3_987, 2_607);
}

#[test]
fn only_a_change_of_filters_takes_four_round_trips_more() {
    let mut plan = stored_plan("wider-filter-is-recorded-first");
    assert!(!is_consumer_late(&plan, 6_100) && is_consumer_late(&plan, 6_101));
    plan.work = Work::Consume(Consumer::default());
    assert!(is_consumer_late(&plan, 4_901));
}

#[test]
fn an_ephemeral_rollout_leaves_members_with_their_shorter_failover_time() {
    let mut plan = stored_plan("ephemeral-rollout-leaves-members-behind");
    let outage = plan.steps[2].event;
    assert_eq!(floor(&plan.at_step(2), outage, 5_120), Some(20_928));
    plan.options.ephemeral = false;
    assert_eq!(floor(&plan.at_step(2), outage, 5_120), Some(2_928));
}

#[test]
fn retained_messages_take_one_round_trip_more() {
    let mut plan = stored_plan("distant-survivor-starts-its-consumer-late");
    let crash = plan.steps[0].event;
    assert_eq!(floor(&plan, crash, 5_120), Some(1_200));
    assert!(!is_consumer_late(&plan, 5_200) && is_consumer_late(&plan, 5_201));
    plan.work = Work::Consume(Consumer::default());
    assert!(!is_consumer_late(&plan, 4_900) && is_consumer_late(&plan, 4_901));
}

#[test]
fn only_a_lost_farewell_excuses_a_missing_partner() {
    let mut plan = stored_plan("crashed-predecessor-stays-missing");
    let history = History(vec![
        (0, phase(Phase::Start)),
        (5_000, Fact::Begun("b".into())),
        (99_000, health(false, 0)),
        (100_000, phase(Phase::Stop)),
    ]);
    assert!(judge(&plan, &history).is_empty());
    plan.steps[1].after = None;
    let findings = judge(&plan, &history);
    assert_eq!(
        findings[0].signature,
        "true-verdict.never-ok.after-new-names"
    );
}

#[test]
fn two_clusters_may_need_an_operator_only_with_keys_no_retained_messages_and_a_warning() {
    let is_wrong = |change: fn(&mut Plan), message: &str| {
        let mut plan = stored_plan("newcomer-cannot-know-of-keys");
        change(&mut plan);
        let warning = Fact::Log {
            node: "a".into(),
            is_warning: true,
            message: message.into(),
        };
        let history = History(vec![
            (0, phase(Phase::Start)),
            (5_000, Fact::Begun("a".into())),
            (20_000, phase(Phase::Event(plan.steps[0].event))),
            (21_000, warning),
            (40_000, Fact::FaultsEnded),
            (99_000, health(false, 0)),
            (100_000, phase(Phase::Stop)),
        ]);
        let findings = judge(&plan, &history);
        findings.iter().any(|it| it.signature.contains("never-ok"))
    };
    let warning = "Two clusters of one name";
    assert!(!is_wrong(|_| {}, warning));
    assert!(is_wrong(|_| {}, "another warning"));
    assert!(is_wrong(|it| it.broker.retains_nothing = false, warning));
    let wipe_instead = |it: &mut Plan| {
        it.broker.retains_nothing = false;
        it.steps[2].event = Event::BrokerAway {
            time: 1_000,
            keeps_data: false,
        };
    };
    assert!(!is_wrong(wipe_instead, warning));
    assert!(is_wrong(|it| it.steps.truncate(1), warning));
    let drop_keys = |it: &mut Plan| it.work = Work::Lead { stores_key: false };
    assert!(is_wrong(drop_keys, warning));
}

#[test]
fn a_consumer_may_be_ok_while_it_waits_for_its_first_batch() {
    let options = Consumer {
        batch_wait: 1_500,
        ..Consumer::default()
    };
    let is_wrong = |at| {
        let facts = [(at, health(true, 0)), (60_000, Fact::Handled(vec![3]))];
        let wrong = "true-verdict.consume.ok-while-stopped".to_owned();
        consumer_with(options, &[1, 2], &facts).contains(&wrong)
    };
    assert!(is_wrong(57_499) && !is_wrong(57_500));
}

#[test]
fn only_a_distant_leader_loses_its_right_to_a_silent_connection() {
    let mut plan = stored_plan("distant-leader-is-back-too-late");
    plan.work = Work::Lead { stores_key: false };
    assert_longest_gap(&plan, 5_120, 8_120);
    plan.round_trips.fill(80);
    assert_longest_gap(&plan, 5_120, 3_000);
}

#[test]
fn a_replaced_node_with_a_shorter_failover_time_shortens_the_right() {
    let mut plan = stored_plan("stopped-node-shortens-the-right");
    let outage = plan.steps[1].event;
    assert_eq!(floor(&plan.at_step(1), outage, 1_000), Some(23_400));
    if let Event::Rollout { new_names, .. } = &mut plan.steps[0].event {
        *new_names = false;
    }
    assert_eq!(floor(&plan.at_step(1), outage, 1_000), Some(5_400));
}

#[test]
fn a_lost_farewell_leaves_a_partner_missing_only_with_keys() {
    let mut plan = stored_plan("keys-keep-a-partner-missing");
    let history = History(vec![
        (0, phase(Phase::Start)),
        (5_000, Fact::Begun("b".into())),
        (99_000, health(false, 0)),
        (100_000, phase(Phase::Stop)),
    ]);
    assert!(judge(&plan, &history).is_empty());
    plan.work = Work::Lead { stores_key: false };
    assert_eq!(judge(&plan, &history).len(), 1);
}

#[test]
fn a_warning_reports_a_dead_letter_only_if_another_fault_may_hide_its_count() {
    let mut plan = stored_plan("count-ends-before-a-probe");
    let warning = Fact::Log {
        node: "a".into(),
        is_warning: true,
        message: "gave up the message on \"devices/2\"".into(),
    };
    let is_lost = |plan: &Plan, report: Option<Fact>| {
        let facts = [
            phase(Phase::Event(Event::Poison { crashes: false })),
            Fact::Published(2),
            Fact::Received(vec![2]),
            Fact::Handled(vec![3]),
        ];
        let history = History((0..).zip(facts.into_iter().chain(report)).collect());
        !judge(plan, &history).is_empty()
    };
    assert!(is_lost(&plan, None) && !is_lost(&plan, Some(warning.clone())));
    plan.steps.truncate(1);
    assert!(is_lost(&plan, Some(warning)));
}

#[test]
fn only_an_earlier_failover_time_lengthens_the_wait() {
    let mut plan = stored_plan("longer-lease-is-remembered");
    let outage = plan.steps[1].event;
    assert_eq!(floor(&plan.at_step(1), outage, 5_120), Some(19_280));
    plan.options.failover = None;
    assert_eq!(floor(&plan.at_step(1), outage, 5_120), Some(6_400));
}

#[test]
fn the_floor_applies_only_once_all_nodes_have_run_for_the_longest_lease() {
    let after_start = |at| {
        let start = Fact::Started {
            node: "a".into(),
            failover: None,
        };
        failover(20_000, 30_000, &[(at, start)])
    };
    assert_eq!(after_start(14_880), ["prompt.lead.leader-down"]);
    assert!(after_start(14_881).is_empty());
}

#[test]
fn a_shorter_failover_may_overlap_only_with_a_lease_that_nobody_could_tell_of() {
    let overlaps = |retains_nothing, cut_off_for, failover| {
        let mut plan = plan(Work::Lead { stores_key: false });
        plan.broker.retains_nothing = retains_nothing;
        let started = |node: &str, failover| Fact::Started {
            node: node.into(),
            failover: Some(failover),
        };
        let (node, time) = ("a".into(), cut_off_for);
        let history = History(vec![
            (0, started("a", 30_000)),
            (5_000, Fact::Begun("a".into())),
            (20_000, Fact::CutOff { node, time }),
            (21_000, started("b", failover)),
            (27_000, Fact::Begun("b".into())),
            (35_000, Fact::Ended("a".into())),
        ]);
        let findings = judge(&plan, &history);
        (findings.iter()).any(|it| it.signature.starts_with("never-two"))
    };
    assert!(!overlaps(true, 20_000, 10_000));
    assert!(overlaps(false, 20_000, 10_000));
    assert!(overlaps(true, 500, 10_000));
    assert!(overlaps(true, 20_000, 30_000));
}

#[test]
fn replicas_that_are_stopped_may_warn_only_of_their_missing_majority() {
    let is_noisy = |replicas, message: &str| {
        let mut plan = plan(Work::Lead { stores_key: false });
        plan.options.replicas = replicas;
        let warning = Fact::Log {
            node: "a".into(),
            is_warning: true,
            message: message.into(),
        };
        let history = History(vec![(0, phase(Phase::Stop)), (1_000, warning)]);
        let findings = judge(&plan, &history);
        findings.iter().any(|it| it.signature == "quiet-log.stop")
    };
    let lack = "this node reaches 2 of 5 replicas, counting itself";
    assert!(!is_noisy(true, lack));
    assert!(is_noisy(false, lack) && is_noisy(true, "gw-1 is late"));
}

#[test]
fn a_message_with_qos_0_may_be_lost_only_if_no_node_has_heard_it() {
    let options = Consumer {
        qos_0: true,
        ..Consumer::default()
    };
    let begun = (10_050, Fact::Begun("b".into()));
    let ended = (10_200, Fact::Ended("b".into()));
    let lose = |fact| {
        consumer_with(
            options,
            &[1, 3],
            &[begun.clone(), ended.clone(), (9_000, fact)],
        )
    };
    assert!(lose(Fact::Down("b".into())).is_empty());
    assert_eq!(lose(Fact::Down("a".into())), ["exact.lost-although-heard"]);
    let (node, failover) = ("c".to_owned(), None);
    let with_standby = [
        (0, Fact::Started { node, failover }),
        (9_000, Fact::Down("b".into())),
        begun.clone(),
        ended.clone(),
    ];
    let found = consumer_with(options, &[1, 3], &with_standby);
    assert_eq!(found, ["exact.lost-although-heard"]);
}

#[test]
fn each_start_may_add_one_to_the_losses_of_a_full_queue() {
    let mut plan = plan(Work::Consume(Consumer::default()));
    plan.broker.queue_limit = Some(50);
    for (reported, is_accepted) in [(2, true), (3, false)] {
        let (node, failover) = ("b".to_owned(), None);
        let history = [
            phase(Phase::Start),
            Fact::Published(2),
            Fact::Started { node, failover },
            Fact::Handled(vec![3]),
            health(true, reported),
            phase(Phase::Stop),
        ];
        let findings = judge(&plan, &History((0..).zip(history).collect()));
        assert_eq!(findings.is_empty(), is_accepted, "{findings:?}");
    }
}
