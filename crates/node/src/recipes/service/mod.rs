//! Services: named elections with a health and a place. The rules are the pure ones of `replica::service`.
//!
//! - `feed`: a copy of the keys that concern services, kept current;
//! - `candidate`: the handle by which a program takes part, and tells how it is;
//! - `standing`: the task that carries out a candidate's decisions under one session;
//! - `operator`: reading, moving, stopping and draining;
//! - `order`: waiting until such an order has been carried out.

pub(crate) mod candidate;
mod feed;
pub(crate) mod operator;
pub(crate) mod order;
mod standing;

use bytes::Bytes;

fn to_json(record: &impl serde::Serialize) -> Bytes {
    let json = serde_json::to_vec(record);
    json.expect("records hold only text and numbers").into()
}
