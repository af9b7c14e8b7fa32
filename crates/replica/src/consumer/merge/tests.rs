//! A successor merges its buffer with a session that has lost messages. The messages have few values, so many are equal.

use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;
use crate::consumer::{Reporter, Signal};

const START: u64 = 1;
const FENCE: u64 = 2;
const END: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Item {
    Message { value: u32, is_kept: bool },
    Mark(u64),
}

impl Item {
    /// Whether it has QoS 1.
    fn is_kept(self) -> bool {
        match self {
            Item::Message { is_kept, .. } => is_kept,
            Item::Mark(mark) => mark != FENCE,
        }
    }

    fn done(self) -> Done {
        match self {
            Item::Message { value, .. } => Done::Message(value),
            Item::Mark(mark) => Done::Mark { mark },
        }
    }
}

fn values(items: &[Item]) -> Vec<u32> {
    let value = |item: &Item| match item {
        Item::Message { value, .. } => Some(*value),
        Item::Mark(_) => None,
    };
    items.iter().filter_map(value).collect()
}

fn kept(values: &[u32]) -> Vec<Item> {
    let item = |&value| Item::Message {
        value,
        is_kept: true,
    };
    values.iter().map(item).collect()
}

fn hear(buffer: &mut Buffer<u32>, items: &[Item]) {
    for item in items {
        match *item {
            Item::Message { value, .. } => drop(buffer.push(value, 0, value)),
            Item::Mark(mark) => buffer.on_signal(&Signal::Mark(mark)),
        }
    }
}

fn report(buffer: &mut Buffer<u32>, reporter: &mut Reporter, items: &[Item]) {
    reporter.extend(items.iter().map(|it| it.done()));
    loop {
        let signal = Signal::Report(reporter.next_report(false));
        buffer.on_signal(&Signal::parse(&signal.encode()).unwrap());
        reporter.on_sent();
        if reporter.is_empty() {
            return;
        }
    }
}

/// Returns a buffer whose start the leader has passed, and that leader's reporter.
fn following(limit: usize) -> (Buffer<u32>, Reporter) {
    let (mut buffer, mut reporter) = (Buffer::new(limit), Reporter::new(1, 0, 1 << 20));
    buffer.on_starting(START);
    hear(&mut buffer, &[Item::Mark(START)]);
    report(&mut buffer, &mut reporter, &[Item::Mark(START)]);
    (buffer, reporter)
}

fn contents(buffer: &Buffer<u32>) -> Vec<u32> {
    buffer.messages_from(0).map(|(.., it)| *it).collect()
}

/// Returns what the handler gets.
fn merged(buffer: &Buffer<u32>, is_new_session: bool, session: &[Item]) -> Vec<u32> {
    let (mut merge, mut output) = (Merge::new(buffer, is_new_session, []), Vec::new());
    let end = session
        .iter()
        .position(|it| *it == Item::Mark(END))
        .unwrap();
    for item in &session[..end] {
        match *item {
            Item::Message { value, is_kept } if is_kept => {
                output.extend(merge.on_message(buffer, (value, value), false));
            }
            Item::Message { value, .. } => merge.hold(value, value),
            Item::Mark(FENCE) => merge.on_fence(FENCE),
            Item::Mark(mark) => output.extend(merge.on_mark(buffer, mark)),
        }
    }
    output.extend(merge.finish(buffer, FENCE, END));
    let handled = output.into_iter().filter_map(|it| match it {
        Merged::Filled(value) | Merged::Session(value) => Some(value),
        Merged::Duplicate(_) | Merged::MissingMark => None,
    });
    handled.chain(values(&session[end..])).collect()
}

/// Lets messages with QoS 0 overtake the others wherever `choices` says so.
fn overtake(items: Vec<Item>, choices: &[bool]) -> Vec<Item> {
    let (mut rest, mut reordered) = (VecDeque::from(items), Vec::new());
    for overtakes in choices {
        let next = rest.iter().position(|it| !overtakes || !it.is_kept());
        reordered.extend(next.and_then(|it| rest.remove(it)));
    }
    reordered.extend(rest);
    reordered
}

fn messages(most: usize) -> impl Strategy<Value = Vec<(u32, bool)>> {
    prop::collection::vec((0..3_u32, any::<bool>()), 0..=most)
}

proptest! {
    #[test]
    fn a_successor_handles_each_remaining_message_once(
        parts in [messages(5), messages(8), messages(12), messages(4), messages(2), messages(4)],
        only_qos in prop::option::of(any::<bool>()),
        queue_limit in 0..14_usize,
        choices in prop::collection::vec(any::<bool>(), 0..30),
    ) {
        // With both kinds, one device uses QoS 0 and the others QoS 1, so equal messages have the same.
        let [unheard, handled, unconnected, connected, between, after] = parts.map(|part| {
            let item = |(value, is_kept)| {
                let is_kept = only_qos.unwrap_or(is_kept);
                Item::Message { value: value + 3 * u32::from(is_kept), is_kept }
            };
            Vec::from_iter(part.into_iter().map(item))
        });
        let (mut buffer, mut reporter) = (Buffer::new(usize::MAX), Reporter::new(1, 0, 500));
        buffer.on_starting(START);
        let done = [unheard, vec![Item::Mark(START)], handled].concat();
        let live = [connected, vec![Item::Mark(FENCE)], between, vec![Item::Mark(END)], after].concat();
        hear(&mut buffer, &done);
        hear(&mut buffer, &unconnected);
        report(&mut buffer, &mut reporter, &done);
        hear(&mut buffer, &live);

        let queued = unconnected.iter().filter(|it| it.is_kept()).take(queue_limit);
        let session = overtake(queued.chain(&live).copied().collect(), &choices);
        let mut got = merged(&buffer, false, &session);
        let mut expected = values(&[unconnected, live].concat());
        if only_qos.is_none() {
            got.sort_by_key(|it| it / 3);
            expected.sort_by_key(|it| it / 3);
        }
        prop_assert_eq!(got, expected);
    }
}

const ENDING: [Item; 2] = [Item::Mark(FENCE), Item::Mark(END)];

/// Returns a buffer that has started, and then heard these messages and the end of the merge.
fn started(values: &[u32]) -> Buffer<u32> {
    let mut buffer = Buffer::new(usize::MAX);
    buffer.on_starting(START);
    hear(
        &mut buffer,
        &[&[Item::Mark(START)], &kept(values)[..], &ENDING].concat(),
    );
    buffer
}

#[test]
fn an_equal_message_from_before_the_start_replaces_none_after_it() {
    let session = [
        &kept(&[7, 7])[..],
        &[Item::Mark(START)],
        &kept(&[7]),
        &ENDING,
    ]
    .concat();
    assert_eq!(merged(&started(&[7, 7, 7]), false, &session), [7; 5]);
}

#[test]
fn a_session_that_lacks_the_start_repeats_nothing() {
    let session = [&kept(&[1, 2, 3])[..], &ENDING].concat();
    assert_eq!(merged(&started(&[2, 3, 4]), false, &session), [1, 2, 3, 4]);
}

#[test]
fn the_buffer_comes_before_a_new_session() {
    let session = [&kept(&[3])[..], &ENDING].concat();
    let mut buffer = started(&[1, 2, 3]);
    assert_eq!(merged(&buffer, true, &session), [1, 2, 3]);
    // The same for a successor of the leader that has created it.
    buffer.on_signal(&Signal::NewSession);
    assert_eq!(merged(&buffer, false, &session), [1, 2, 3]);
}

#[test]
fn a_message_that_overtakes_another_in_the_session_repeats_neither() {
    let (mut buffer, _) = following(usize::MAX);
    hear(&mut buffer, &[&kept(&[1, 2])[..], &ENDING].concat());
    let session = [&kept(&[2, 1])[..], &ENDING].concat();
    assert_eq!(merged(&buffer, false, &session), [1, 2]);
}

#[test]
fn a_committed_report_applies_once() {
    for was_sent in [false, true] {
        let (mut buffer, mut reporter) = following(usize::MAX);
        hear(&mut buffer, &kept(&[7, 7, 7]));
        let committed = reporter.preview([Done::Message(7)]).remove(0);
        if was_sent {
            report(&mut buffer, &mut reporter, &kept(&[7]));
        }
        buffer.on_signal(&Signal::Repeat(committed));
        assert_eq!(contents(&buffer), [7, 7]);
    }
}

#[test]
fn a_committed_report_applies_beyond_a_missing_start_only_if_it_is_new() {
    for is_new in [false, true] {
        let (mut buffer, mut reporter) = (started(&[7, 7]), Reporter::new(1, 0, 1 << 20));
        match is_new {
            true => report(&mut buffer, &mut reporter, &[]),
            false => reporter.on_sent(),
        }
        let committed = reporter.preview([Done::Message(7)]).remove(0);
        buffer.on_signal(&Signal::Repeat(committed));
        let remaining = if is_new { 1 } else { 2 };
        assert_eq!(merged(&buffer, false, &ENDING).len(), remaining);
    }
}

#[test]
fn a_missed_report_empties_the_buffer() {
    let (mut buffer, mut reporter) = following(usize::MAX);
    hear(&mut buffer, &kept(&[1, 2, 3]));
    reporter.on_sent();
    report(&mut buffer, &mut reporter, &kept(&[2]));
    assert!(buffer.is_empty() && buffer.needs_start());
}

#[test]
fn a_leader_that_does_not_report_empties_the_buffer() {
    for announces in [false, true] {
        let (mut buffer, _) = following(usize::MAX);
        hear(&mut buffer, &kept(&[1]));
        buffer.on_leader(2, None);
        if announces {
            buffer.on_signal(&Signal::Leads(2));
        }
        report(&mut buffer, &mut Reporter::new(3, 0, 1 << 20), &[]);
        assert_eq!(buffer.is_empty(), !announces);
    }
}

#[test]
fn a_full_buffer_keeps_its_messages_and_starts_again_once_it_has_room() {
    let (mut buffer, mut reporter) = following(1_300);
    hear(&mut buffer, &kept(&[1, 2, 3, 4, 5]));
    assert_eq!(contents(&buffer), [1, 2, 3, 4]);
    assert!(!buffer.is_on() && !buffer.needs_start());
    report(&mut buffer, &mut reporter, &kept(&[1]));
    assert!(buffer.needs_start());
}

#[test]
fn a_message_that_has_overtaken_a_start_is_removed_once() {
    for is_own_start in [false, true] {
        let (mut buffer, mut reporter) = following(usize::MAX);
        if is_own_start {
            buffer.on_interrupted();
            buffer.on_starting(9);
        }
        buffer.on_signal(&Signal::Starting(9));
        hear(&mut buffer, &[&kept(&[7])[..], &[Item::Mark(9)]].concat());
        hear(&mut buffer, &kept(&[7, 7]));
        reporter.extend([Done::Ahead(9, 7), Done::Ahead(9, 7)]);
        report(&mut buffer, &mut reporter, &[Item::Mark(9)]);
        assert_eq!((contents(&buffer), buffer.take_missed()), (vec![7], None));
    }
}

#[test]
fn a_listener_notices_the_messages_that_the_leader_has_passed() {
    for (handled, missed) in [(&[1, 2, 3][..], None), (&[2], Some((END, 2)))] {
        let (mut buffer, mut reporter) = following(usize::MAX);
        hear(&mut buffer, &[&kept(&[1, 2, 3])[..], &ENDING].concat());
        let done = [kept(handled), vec![Item::Mark(END)]].concat();
        report(&mut buffer, &mut reporter, &done);
        assert_eq!(buffer.take_missed(), missed);
    }
}

/// Returns any signal about a few marks, checksums and reports, as a broken peer might send it.
fn signal() -> impl Strategy<Value = Signal> {
    let id = (0..3_u64, prop_oneof![0..3_u64, Just(u64::MAX)]);
    (0..11_usize, 0..4_u64, 0..3_u32, id).prop_map(|(kind, n, sum, (term, number))| {
        let id = format!(r#"{{"term":{term},"connection":0,"number":{number}}}"#);
        let report = format!(r#"{{"id":{id},"done":[{sum},[{n},{sum}],{{"mark":{n}}}]}}"#);
        let text = match kind {
            0 => r#""reset""#.to_owned(),
            1 => r#""new_session""#.to_owned(),
            2 | 3 => format!(r#"{{"report":{report}}}"#),
            4 => format!(r#"{{"repeat":{report}}}"#),
            5 => format!(
                r#"{{"request":{{"fence":{n},"filters":0,"report":{id},"known":[{number},0]}}}}"#
            ),
            _ => {
                let name = ["mark", "start", "starting", "fence", "leads"][kind - 6];
                format!(r#"{{"{name}":{n}}}"#)
            }
        };
        Signal::parse(text.as_bytes()).unwrap()
    })
}

proptest! {
    #[test]
    fn no_sequence_of_signals_causes_a_panic_or_loses_a_message_of_the_session(
        steps in prop::collection::vec((signal(), 0..6_u32), 0..30),
        session in prop::collection::vec(10..13_u32, 0..5),
    ) {
        let mut buffer = Buffer::new(3_000);
        for (signal, action) in steps {
            match action {
                3 => buffer.on_interrupted(),
                4 | 5 if buffer.needs_start() => buffer.on_starting(u64::from(action) - 3),
                value => drop(buffer.push(value, 0, value)),
            }
            buffer.on_signal(&signal);
            if let Signal::Request(request) = signal {
                let contents = buffer.contents(&request, |it| *it);
                buffer.adopt(&request, contents, |it| (it, 0, it));
            }
        }
        let mut got = merged(&buffer, false, &[&kept(&session)[..], &ENDING].concat());
        got.retain(|it| *it >= 10);
        prop_assert_eq!(got, session);
    }
}
