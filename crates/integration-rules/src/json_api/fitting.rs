//! Answers that are larger than the packets that a broker takes.

use bytes::Bytes;
use serde_json::Value as Json;

use super::answer::ApiError;

/// An answer of at most `most` bytes in the place of a larger one: a list with fewer pairs, which says
/// that there are more, or the error `too_large`. With that a watch still says where it goes on.
pub fn fit_answer(payload: &Bytes, most: usize) -> Bytes {
    let Ok(mut answer) = serde_json::from_slice::<Json>(payload) else {
        return payload.clone();
    };
    if let Some(Json::Array(pairs)) = answer.get_mut("pairs") {
        let all = std::mem::take(pairs);
        let mut room = most.saturating_sub(answer.to_string().len() + 8);
        let fitting = all.into_iter().map_while(|pair| {
            room = room.checked_sub(pair.to_string().len() + 1)?;
            Some(pair)
        });
        let fitting: Vec<Json> = fitting.collect();
        if !fitting.is_empty() {
            answer["pairs"] = fitting.into();
            answer["more"] = true.into();
            return answer.to_string().into();
        }
    }
    let why = format!(
        "larger than this broker takes: an answer of {} bytes, and it takes {most}; raise its limit on packets (Mosquitto: max_packet_size)",
        payload.len()
    );
    let id = answer.get("id").and_then(Json::as_str);
    let mut refusal = ApiError::new("too_large", why).into_answer(id);
    for field in ["previous", "next", "part"] {
        if let Some(place) = answer.get_mut(field) {
            refusal.set(field, place.take());
        }
    }
    refusal.into_payload()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_list_is_cut_and_a_value_is_named() {
        let pair = |n: u32| json!({"key": format!("k/{n:03}"), "value": "x".repeat(1_000)});
        let pairs: Vec<Json> = (0..50).map(pair).collect();
        let list = json!({"id": "7", "more": false, "pairs": pairs, "revision": 60}).to_string();
        let cut: Json = serde_json::from_slice(&fit_answer(&list.into(), 20_000)).expect("JSON");
        assert_eq!((&cut["id"], &cut["more"]), (&json!("7"), &json!(true)));
        let kept = cut["pairs"].as_array().expect("a list");
        assert_eq!(kept.as_slice(), &pairs[..kept.len()]);
        assert!((18_000..=20_000).contains(&cut.to_string().len()));

        let value = json!({"id": "7", "key": "k", "value": "x".repeat(30_000)}).to_string();
        let refused: Json = serde_json::from_slice(&fit_answer(&value.into(), 20_000)).expect("it");
        assert_eq!(
            (&refused["id"], &refused["error"]),
            (&json!("7"), &json!("too_large"))
        );

        let changes = json!({"events": [{"key": "k", "value": "x".repeat(30_000)}],
            "previous": {"from": 7}, "next": {"from": 8}});
        let passed: Json =
            serde_json::from_slice(&fit_answer(&changes.to_string().into(), 20_000)).expect("it");
        assert_eq!(passed["error"], "too_large");
        assert_eq!(
            (&passed["previous"], &passed["next"]),
            (&json!({"from": 7}), &json!({"from": 8}))
        );
    }
}
