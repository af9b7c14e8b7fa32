//! The judges of keys and tokens, and the waits that lost disks excuse.

use super::*;
use crate::history::TokenKind;
use crate::plan::Counter;

type Facts = Vec<(u64, Fact)>;

fn started(node: &str) -> Fact {
    let (node, failover) = (node.into(), None);
    Fact::Started { node, failover }
}

fn wrote(at: u64, value: i64) -> (u64, Fact) {
    let (node, began) = ("a".into(), at - 100);
    (at, Fact::Wrote { node, began, value })
}

fn read(at: u64, value: i64) -> (u64, Fact) {
    let (node, began) = ("a".into(), at - 100);
    (at, Fact::Read { node, began, value })
}

/// A node ends at 20 s, and is back a second later with this on its disk.
fn restart(node: &str, data: Data) -> Facts {
    let disk = Fact::Disk {
        node: node.into(),
        data,
    };
    vec![
        (20_000, Fact::Down(node.into())),
        (20_000, disk),
        (21_000, started(node)),
    ]
}

/// Judges three voters whose counter is 1 at 10 s and 2 at 15 s. `a` works from 5 s on.
fn judge_site(is_ephemeral: bool, facts: &[Facts]) -> Judgement {
    let mut plan = plan(Work::Lead { stores_key: false });
    (plan.counter, plan.options.ephemeral) = (Some(Counter::default()), is_ephemeral);
    let mut history = vec![(0, phase(Phase::Start)), (5_000, Fact::Begun("a".into()))];
    let voters = Vec::from(["a", "b", "c"].map(String::from));
    for node in voters.clone() {
        history.push((0, started(&node)));
        let voters = voters.clone();
        history.push((5_000, Fact::Voters { node, voters }));
    }
    history.extend([wrote(10_000, 1), wrote(15_000, 2)]);
    history.push((19_000, phase(Phase::Event(POWER_CUT))));
    history.push((100_000, phase(Phase::Stop)));
    history.extend(facts.concat());
    history.sort_by_key(|(at, _)| *at);
    crate::judges::judge(&plan, &History(history))
}

fn found(judge: &str, judgement: &Judgement) -> Vec<String> {
    let signatures = judgement.findings.iter().map(|it| it.signature.clone());
    signatures.filter(|it| it.starts_with(judge)).collect()
}

fn durable(facts: &[Facts]) -> Vec<String> {
    found("durable", &judge_site(false, facts))
}

#[test]
fn a_request_reflects_the_writes_that_were_acknowledged_before_it_began() {
    assert!(durable(&[vec![read(15_050, 1), read(16_000, 2), wrote(17_000, 3)]]).is_empty());
    assert_eq!(durable(&[vec![read(15_101, 1)]]), ["durable.intact-disks"]);
    assert_eq!(durable(&[vec![wrote(16_000, 2)]]), ["durable.intact-disks"]);
}

#[test]
fn a_take_over_excuses_only_the_writes_before_it() {
    let call = vec![
        (30_000, Fact::TakeOver("a".into())),
        (31_000, Fact::TookOver { error: None }),
        wrote(32_000, 1),
    ];
    let judgement = judge_site(false, std::slice::from_ref(&call));
    assert!(found("durable", &judgement).is_empty());
    assert!(judgement.exemptions.contains(&Exemption::TakeOver));
    assert_eq!(durable(&[call.clone(), vec![read(29_000, 1)]]).len(), 1);
    assert_eq!(durable(&[call, vec![read(33_000, 0)]]).len(), 1);
}

#[test]
fn an_empty_nodes_take_over_makes_two_clusters_only_if_a_voter_returns() {
    let verdict_after = |has_voted: bool| {
        let (node, voters) = (
            "b".to_owned(),
            vec![if has_voted { "b" } else { "a" }.to_owned()],
        );
        let facts = vec![
            (22_000, Fact::Voters { node, voters }),
            (23_000, Fact::Down("b".into())),
            (25_000, started("d")),
            (30_000, Fact::TakeOver("d".into())),
            (31_000, Fact::TookOver { error: None }),
            (50_000, started("b")),
            wrote(98_000, 3),
            (99_000, health(false, 0)),
        ];
        found(
            "true-verdict.never-ok",
            &judge_site(false, &[restart("b", Data::Empty), facts]),
        )
    };
    assert!(verdict_after(true).is_empty());
    assert_eq!(verdict_after(false).len(), 1);
}

#[test]
fn a_start_without_a_sign_makes_two_clusters_only_if_a_voter_returns() {
    let verdict_after = |voter: &str| {
        let (node, voters) = ("b".to_owned(), vec![voter.to_owned()]);
        let mut facts = vec![(22_000, Fact::Voters { node, voters })];
        facts.extend(["a", "b", "c"].map(|node| (23_000, Fact::Down(node.into()))));
        facts.extend([
            (24_000, Fact::BrokerDown(Data::Empty)),
            (24_500, Fact::BrokerUp),
            (25_000, started("d")),
            (50_000, started("b")),
            wrote(98_000, 3),
            (99_000, health(false, 0)),
        ]);
        let judgement = judge_site(false, &[restart("b", Data::Empty), facts]);
        found("true-verdict.never-ok", &judgement)
    };
    assert!(verdict_after("b").is_empty());
    assert_eq!(verdict_after("a").len(), 1);
}

#[test]
fn empty_disks_excuse_a_loss_only_if_no_sign_of_the_keys_is_within_reach() {
    let after = |last_disk, broker| {
        durable(&[
            restart("a", Data::Empty),
            restart("b", Data::Empty),
            restart("c", last_disk),
            vec![(20_000, Fact::BrokerDown(broker)), (20_500, Fact::BrokerUp)],
            vec![read(30_000, 0)],
        ])
    };
    assert!(after(Data::Empty, Data::Empty).is_empty());
    assert_eq!(after(Data::Empty, Data::Kept), ["durable.lost-disk"]);
    assert_eq!(after(Data::Kept, Data::Empty), ["durable.lost-disk"]);
}

#[test]
fn restored_disks_excuse_a_loss_only_if_no_running_node_has_the_writes() {
    let after = |last_disk| {
        durable(&[
            restart("a", Data::Restored),
            restart("b", Data::Restored),
            restart("c", last_disk),
            vec![read(30_000, 1)],
        ])
    };
    assert!(after(Data::Restored).is_empty());
    assert_eq!(after(Data::Kept), ["durable.old-disk"]);
}

#[test]
fn ephemeral_nodes_may_lose_writes_only_with_half_of_their_voters() {
    let after = |nodes: &[&str]| {
        let mut facts = Vec::from_iter(nodes.iter().map(|it| restart(it, Data::Empty)));
        facts.push(vec![read(30_000, 0)]);
        found("durable", &judge_site(true, &facts))
    };
    assert!(after(&["b", "c"]).is_empty());
    assert_eq!(after(&["b"]), ["durable.lost-disk"]);
}

#[test]
fn only_a_leader_that_resumes_its_work_may_have_the_same_token() {
    let second = |kind, node: &str, token, more: Facts| {
        let grant = |began, node: &str, token| {
            let node = node.into();
            (
                began,
                Fact::Token {
                    kind,
                    node,
                    began,
                    token,
                },
            )
        };
        let grants = vec![grant(6_000, "a", 7), grant(30_000, node, token)];
        found("growing-tokens", &judge_site(false, &[grants, more]))
    };
    let (leader, claim) = (TokenKind::Leader, TokenKind::Claim);
    assert!(second(leader, "b", 8, vec![]).is_empty());
    assert!(second(leader, "a", 7, vec![]).is_empty());
    assert_eq!(
        second(leader, "b", 7, vec![]),
        ["growing-tokens.leader.intact-disks"]
    );
    assert_eq!(
        second(leader, "a", 7, restart("a", Data::Restored)),
        ["growing-tokens.leader.old-disk"]
    );
    assert_eq!(
        second(claim, "a", 7, vec![]),
        ["growing-tokens.claim.intact-disks"]
    );
    let take_over = vec![(25_000, Fact::TakeOver("b".into()))];
    assert_eq!(second(claim, "b", 6, take_over).len(), 1);
}

#[test]
fn keys_may_fail_only_while_half_of_the_voters_disks_are_gone() {
    let progress = |facts: &[Facts]| found("progress", &judge_site(false, facts));
    let (b, c) = (restart("b", Data::Empty), restart("c", Data::Empty));
    assert!(progress(&[b.clone(), c.clone()]).is_empty());
    assert_eq!(
        progress(std::slice::from_ref(&b)),
        ["progress.keys.lost-disk"]
    );
    // The keys have worked since.
    assert_eq!(progress(&[b.clone(), c, vec![wrote(40_000, 3)]]).len(), 1);

    let removed = vec![(20_000, Fact::Removed("c".into()))];
    assert!(progress(&[b.clone(), removed.clone()]).is_empty());
    assert_eq!(
        progress(&[b, removed, vec![(40_000, started("c"))]]).len(),
        1
    );
}

#[test]
fn only_a_meeting_of_two_clusters_excuses_the_verdict_after_a_take_over() {
    let verdict = |returns: bool| {
        let facts = [
            restart("a", Data::Empty),
            vec![
                (20_000, Fact::Down("b".into())),
                (20_000, Fact::Down("c".into())),
            ],
            vec![(60_000, Fact::TakeOver("a".into()))],
            Vec::from_iter(returns.then(|| (70_000, started("b")))),
            vec![wrote(98_000, 1), (99_000, health(false, 0))],
        ];
        found("true-verdict", &judge_site(false, &facts))
    };
    assert!(verdict(true).is_empty());
    assert_eq!(verdict(false).len(), 1);
}

#[test]
fn only_a_meeting_of_two_clusters_excuses_stopped_work_after_a_take_over() {
    let progress = |returns: bool| {
        let facts = [
            restart("a", Data::Empty),
            vec![
                (20_000, Fact::Down("b".into())),
                (20_000, Fact::Down("c".into())),
                (20_000, Fact::Ended("a".into())),
            ],
            vec![(60_000, Fact::TakeOver("a".into())), wrote(65_000, 1)],
            Vec::from_iter(returns.then(|| (70_000, started("b")))),
        ];
        found("progress", &judge_site(false, &facts))
    };
    assert!(progress(true).is_empty());
    assert_eq!(progress(false).len(), 1);
}

#[test]
fn two_clusters_that_run_in_turn_may_lose_writes_only_until_they_have_met() {
    let after = |write_at: u64| {
        durable(&[
            restart("a", Data::Empty),
            vec![
                (20_000, Fact::Down("b".into())),
                (20_000, Fact::Down("c".into())),
                (22_000, Fact::TakeOver("a".into())),
                wrote(23_000, 1),
                (24_000, Fact::Down("a".into())),
                (25_000, started("b")),
                (25_000, started("c")),
                wrote(29_000, 3),
                wrote(30_000, 4),
                (62_000, started("a")),
                wrote(66_000, 5),
                wrote(67_000, 6),
                wrote(write_at, 7),
                read(write_at + 500, 1),
            ],
        ])
    };
    assert!(after(68_000).is_empty());
    assert_eq!(after(99_000), ["durable.intact-disks"]);
}

#[test]
fn nodes_that_a_take_over_has_left_out_may_lack_writes_only_if_no_running_node_has_them() {
    let after = |data| {
        let node = "a".into();
        durable(&[vec![
            (20_000, Fact::Down("b".into())),
            (20_000, Fact::Down("c".into())),
            (22_000, Fact::TakeOver("a".into())),
            (23_000, Fact::TookOver { error: None }),
            wrote(30_000, 3),
            (40_000, Fact::Down("a".into())),
            (40_000, Fact::Disk { node, data }),
            (41_000, started("a")),
            (41_000, started("b")),
            (41_000, started("c")),
            read(50_000, 2),
        ]])
    };
    assert!(after(Data::Empty).is_empty());
    assert_eq!(after(Data::Kept).len(), 1);
}
