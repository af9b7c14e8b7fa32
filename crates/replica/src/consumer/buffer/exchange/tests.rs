//! Two listeners hear different stretches of a stream of distinct messages.

use proptest::prelude::*;

use super::*;
use crate::consumer::Signal;

/// Returns the buffers of the leader and of a standby after the leader's request, and that request.
///
/// Each step is one message, and says which of the two hear it. The leader is listening in the end.
fn listen(steps: &[[bool; 2]]) -> ([Buffer<u32>; 2], Request) {
    let mut buffers = [Buffer::new(usize::MAX), Buffer::new(usize::MAX)];
    let (mut reporter, mut marks) = (Reporter::new(1, 0, 1 << 20), 1..);
    let tell = |buffers: &mut [Buffer<u32>; 2], hears: [bool; 2], signal: Signal| {
        for (buffer, _) in buffers.iter_mut().zip(hears).filter(|(_, hears)| *hears) {
            buffer.on_signal(&signal);
        }
    };
    buffers.iter_mut().for_each(|it| it.on_starting(0));
    tell(&mut buffers, [true; 2], Signal::Start(0));
    reporter.extend([crate::consumer::Done::Mark { mark: 0 }]);
    let report = Signal::Report(reporter.next_report(false));
    tell(&mut buffers, [true; 2], report);
    reporter.on_sent();
    let last = [true, steps.last().is_none_or(|it| it[1])];
    for (number, &hears) in (0..).zip(steps.iter().chain([&last])) {
        for at in (0..2).filter(|at| !hears[*at]) {
            buffers[at].on_interrupted();
        }
        for at in 0..2 {
            if hears[at] && buffers[at].needs_start() {
                let start = marks.next().unwrap();
                buffers[at].on_starting(start);
                tell(&mut buffers, hears, Signal::Start(start));
            }
        }
        for buffer in &mut buffers {
            buffer.push(number, 0, number);
        }
    }
    let request = buffers[0].request(&reporter, u64::MAX, 0);
    tell(&mut buffers, [true; 2], Signal::Request(request));
    (buffers, request)
}

fn messages(buffer: &Buffer<u32>) -> Vec<u32> {
    buffer.messages_from(0).map(|(.., it)| *it).collect()
}

fn send(buffer: &Buffer<u32>, request: &Request) -> Vec<u8> {
    minicbor::to_vec(buffer.contents(request, |it| *it)).unwrap()
}

proptest! {
    #[test]
    fn the_leader_gets_each_message_that_either_has_heard_once(
        steps in prop::collection::vec(any::<[bool; 2]>(), 0..14),
    ) {
        let ([mut leader, standby], request) = listen(&steps);
        let later = steps.len() as u32 + 1;
        leader.push(later, 0, later);
        let mut expected = [messages(&leader), messages(&standby)].concat();
        expected.sort_unstable();
        expected.dedup();

        let contents = minicbor::decode(&send(&standby, &request)).unwrap();
        leader.adopt(&request, contents, |it| (it, 0, it));

        let mut got = messages(&leader);
        // Nothing shows the order of two parts between which neither has listened.
        let has_outage = |it: &[[bool; 2]]| !(it[0][0] && it[1][0] || it[0][1] && it[1][1]);
        if [&[[true; 2]], &steps[..]].concat().windows(2).any(has_outage) {
            got.sort_unstable();
        }
        prop_assert_eq!(got, expected);
        prop_assert!(standby.lacks_messages() || !leader.lacks_messages());
    }

    #[test]
    fn damaged_contents_cause_no_panic(
        steps in prop::collection::vec(any::<[bool; 2]>(), 0..14),
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4),
    ) {
        let ([mut leader, standby], request) = listen(&steps);
        let mut bytes = send(&standby, &request);
        for (index, byte) in changes {
            *index.get_mut(&mut bytes) = byte % 8;
        }
        if let Ok(contents) = minicbor::decode(&bytes) {
            leader.adopt(&request, contents, |it| (it, 0, it));
        }
        prop_assert!(leader.is_on());
    }
}

#[test]
fn a_standby_leaves_out_the_messages_that_the_leader_has() {
    let steps = [vec![[true; 2]; 1_000], vec![[false, true]]].concat();
    let ([_, standby], request) = listen(&steps);
    assert!(send(&standby, &request).len() < 50);
}

#[test]
fn a_standby_that_has_missed_the_last_report_offers_only_what_it_has_heard_since() {
    let ([_, mut standby], mut request) = listen(&[[true; 2], [true, false], [true; 2]]);
    (request.fence, request.report.number) = (request.fence - 1, 1);
    standby.on_signal(&Signal::Request(request));
    assert_eq!(messages(&standby), [2, 3]);
}
