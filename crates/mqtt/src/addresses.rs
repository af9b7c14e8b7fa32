//! The addresses behind a broker's name, tried beside each other.
//!
//! A name may lead to an address that swallows packets: IPv6 that ends at the next router, or the dead
//! one of two brokers. So the next address is tried when one has had a head start of [`HEAD_START`], and
//! the first connection that is complete, with TLS, wins [RFC 8305].

use std::future::{Future, poll_fn};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

use tokio::time::timeout;

use crate::reason::DisconnectReason;
use crate::url::BrokerUrl;

/// How long an address is tried before the next one is, too. RFC 8305 recommends 250 ms.
const HEAD_START: Duration = Duration::from_millis(250);

/// More addresses than any broker has.
const MAX_ADDRESSES: usize = 16;

/// The address that failed last after it had been reached: the others are tried first. A broker that is
/// stopped still takes connections.
#[derive(Debug, Default)]
pub(crate) struct Avoided(Mutex<Option<SocketAddr>>);

impl Avoided {
    pub(crate) fn set(&self, address: SocketAddr) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(address);
    }

    pub(crate) fn put_last(&self, addresses: &mut [SocketAddr]) {
        let avoided = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        addresses.sort_by_key(|address| Some(*address) == avoided);
    }
}

/// All addresses of the broker, in the order in which they are to be tried.
pub(crate) async fn resolve(
    broker: &BrokerUrl,
    avoided: &Avoided,
) -> Result<Vec<SocketAddr>, DisconnectReason> {
    let found = tokio::net::lookup_host((broker.host(), broker.port())).await;
    let found = found.map_err(|source| DisconnectReason::Unreachable {
        address: broker.authority(),
        source: Arc::new(io::Error::new(io::ErrorKind::NotFound, source)),
    })?;
    let mut addresses = interleave(found.take(MAX_ADDRESSES).collect());
    avoided.put_last(&mut addresses);
    Ok(addresses)
}

/// Whether an address belongs to this machine. Nothing is sent.
///
/// Binding alone would succeed for any address under `ip_nonlocal_bind`, but connecting from a foreign one does not.
pub(crate) fn is_local(address: SocketAddr) -> bool {
    let mut any_port = address;
    any_port.set_port(0);
    UdpSocket::bind(any_port).is_ok_and(|socket| socket.connect(address).is_ok())
}

/// IPv6 and IPv4 in turn, beginning with the kind that the system prefers: if one kind does not work,
/// the second attempt is of the other.
fn interleave(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let Some(first) = addresses.first() else {
        return addresses;
    };
    let prefers_ipv6 = first.is_ipv6();
    let (preferred, others): (Vec<_>, Vec<_>) = addresses
        .into_iter()
        .partition(|address| address.is_ipv6() == prefers_ipv6);
    let mut others = others.into_iter();
    let mut ordered = Vec::new();
    for address in preferred {
        ordered.push(address);
        ordered.extend(others.next());
    }
    ordered.extend(others);
    ordered
}

type Attempt<'a, T> = Pin<Box<dyn Future<Output = Result<T, DisconnectReason>> + Send + 'a>>;

/// The first connection that comes up; the others are dropped.
///
/// # Errors
/// When none does: what the address said that was reached, or the first reason.
pub(crate) async fn race<'a, A, T, F>(
    addresses: Vec<A>,
    dial: impl Fn(A) -> F,
) -> Result<T, DisconnectReason>
where
    F: Future<Output = Result<T, DisconnectReason>> + Send + 'a,
{
    let mut waiting = addresses.into_iter();
    let mut running: Vec<Attempt<'a, T>> = Vec::new();
    let mut failure = None;
    loop {
        if let Some(address) = waiting.next() {
            running.push(Box::pin(dial(address)));
        }
        if running.is_empty() {
            return Err(failure.unwrap_or_else(|| DisconnectReason::Broken {
                source: Arc::new(io::Error::other("its name has no address")),
            }));
        }
        let ended = match waiting.len() {
            0 => Some(first(&mut running).await),
            _ => timeout(HEAD_START, first(&mut running)).await.ok(),
        };
        match ended {
            Some(Ok(connection)) => return Ok(connection),
            Some(Err(reason)) => {
                let is_worse = matches!(failure, None | Some(DisconnectReason::Unreachable { .. }));
                let says_more = !matches!(reason, DisconnectReason::Unreachable { .. });
                if is_worse && (says_more || failure.is_none()) {
                    failure = Some(reason);
                }
            }
            None => {}
        }
    }
}

/// Waits for the first of them to end, and takes it out.
async fn first<T>(running: &mut Vec<Attempt<'_, T>>) -> Result<T, DisconnectReason> {
    poll_fn(|context| {
        for at in 0..running.len() {
            if let Poll::Ready(ended) = running[at].as_mut().poll(context) {
                drop(running.remove(at));
                return Poll::Ready(ended);
            }
        }
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    fn addresses(texts: &[&str]) -> Vec<SocketAddr> {
        let parse = |text: &&str| format!("{text}:1").parse().expect("an address");
        texts.iter().map(parse).collect()
    }

    #[test]
    fn only_an_address_of_this_machine_is_local() {
        let known = addresses(&["127.0.0.1", "203.0.113.1"]);
        assert_eq!(
            Vec::from_iter(known.into_iter().map(is_local)),
            [true, false]
        );
    }

    #[test]
    fn the_two_kinds_take_turns() {
        let found = addresses(&["[::1]", "[::2]", "[::3]", "10.0.0.1"]);
        let tried = addresses(&["[::1]", "10.0.0.1", "[::2]", "[::3]"]);
        assert_eq!(interleave(found), tried);
    }

    #[test]
    fn an_address_that_failed_comes_last() {
        let avoided = Avoided::default();
        let mut all = addresses(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
        avoided.set(all[0]);
        avoided.put_last(&mut all);
        assert_eq!(all, addresses(&["10.0.0.2", "10.0.0.3", "10.0.0.1"]));
    }

    #[tokio::test]
    async fn an_address_that_does_not_answer_costs_a_head_start() {
        let since = Instant::now();
        let dial = async |address: SocketAddr| match address.is_ipv6() {
            true => std::future::pending().await,
            false => Ok(address),
        };
        let winner = race(addresses(&["[::1]", "10.0.0.1"]), dial).await;
        assert_eq!(winner.expect("a connection"), addresses(&["10.0.0.1"])[0]);
        assert!(since.elapsed() >= HEAD_START);
    }

    #[tokio::test]
    async fn the_failure_that_says_most_is_told() {
        let dial = async |address: SocketAddr| -> Result<(), _> {
            Err(match address.ip().to_string().as_str() {
                "10.0.0.2" => DisconnectReason::TakenOver,
                _ => DisconnectReason::Unreachable {
                    address: address.to_string(),
                    source: Arc::new(std::io::ErrorKind::ConnectionRefused.into()),
                },
            })
        };
        let all = addresses(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
        let failure = race(all, dial).await.expect_err("no address answers");
        assert!(matches!(failure, DisconnectReason::TakenOver), "{failure}");
    }
}
