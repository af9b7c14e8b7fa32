//! What a broker sends, byte by byte as it comes: both versions of MQTT.

#![no_main]

use bytes::Bytes;
use fuzz::Reader;
use libfuzzer_sys::fuzz_target;
use mqtt::fuzzing::Checker;
use mqtt::{Properties, Qos};

/// Checks any message that a caller may publish.
fn publish(codec: &Checker, reader: &mut Reader<'_>) {
    let (how, topic) = (reader.byte(), String::from_utf8_lossy(reader.sized()));
    let qos = match how & 1 {
        0 => Qos::AtMostOnce,
        _ => Qos::AtLeastOnce,
    };
    if topic.is_empty() || topic.contains(['+', '#', '\0']) {
        return; // `Publisher::publish` has refused it.
    }
    let payload = Bytes::copy_from_slice(reader.sized());
    let properties = properties(how, reader);
    let packet_id = reader.short().max(1);
    codec.publish(&topic, payload, (qos, how & 2 != 0), properties, packet_id);
}

/// `Publisher::publish_with` has refused a response topic that is none.
fn properties(how: u8, reader: &mut Reader<'_>) -> Properties {
    let response_topic = (how & 4 != 0).then(|| String::from_utf8_lossy(reader.sized()));
    let response_topic =
        response_topic.filter(|topic| !topic.is_empty() && !topic.contains(['+', '#', '\0']));
    Properties {
        response_topic: response_topic.map(|topic| topic.into_owned()),
        correlation_data: (how & 8 != 0).then(|| Bytes::copy_from_slice(reader.sized())),
        ..Properties::default()
    }
}

fuzz_target!(|data: &[u8]| {
    let mut reader = Reader::new(data);
    let how = reader.byte();
    let codec = Checker::new(how & 1 == 0);
    if how & 0xf0 == 0xf0 {
        return publish(&codec, &mut reader);
    }
    let cut = usize::from(reader.short());
    let bytes = reader.rest();
    let whole = codec.decode(&[bytes]);
    let (first, second) = bytes.split_at(cut.min(bytes.len()));
    assert_eq!(codec.decode(&[first, second]), whole, "however it was cut");
});
