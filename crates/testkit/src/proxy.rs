//! A path to a broker that takes its time, loses what comes in a burst, changes the order, or hangs up.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::packet::{read_head, read_packet};

/// A port on loopback from which everything reaches another port as over a slow network: a broker far
/// away. The order is as without it.
#[derive(Debug)]
pub struct SlowPath {
    port: u16,
    hang_ups: Arc<AtomicUsize>,
    /// Both ends of each connection.
    connections: Arc<Mutex<Vec<TcpStream>>>,
}

impl SlowPath {
    /// Opens a path to `port`, by which each byte takes this much longer each way. It stays for as long
    /// as the process does.
    ///
    /// # Panics
    ///
    /// If no port can be had.
    pub fn to(port: u16, delay: Duration) -> SlowPath {
        SlowPath::open(port, move |client, broker| {
            carry(client, broker, delay);
            carry(broker, client, delay);
        })
    }

    /// The same over a mobile link: each delay is drawn anew, up to 30 % shorter or longer.
    ///
    /// # Panics
    ///
    /// If no port can be had.
    pub fn with_jitter(port: u16, delay: Duration) -> SlowPath {
        let draw = move || delay.mul_f64(0.7 + 0.6 * fastrand::f64());
        SlowPath::open(port, move |client, broker| {
            carry_after(client, broker, draw);
            carry_after(broker, client, draw);
        })
    }

    /// Opens a path to `port` as to a broker with short queues. Of consecutive PUBLISH packets from the broker that have
    /// 1 to 2 KiB, it drops those beyond the first `queue`, however slowly they arrive.
    ///
    /// # Panics
    ///
    /// If no port can be had.
    pub fn dropping_bursts(port: u16, queue: usize) -> SlowPath {
        SlowPath::open(port, move |client, broker| {
            carry(client, broker, Duration::ZERO);
            let mut burst = 0;
            carry_packets(broker, client, move |packet| {
                if !is_publish(packet) {
                    return true;
                }
                let is_in_burst = (1024..2048).contains(&packet.len());
                burst = if is_in_burst { burst + 1 } else { 0 };
                burst <= queue
            });
        })
    }

    /// Opens a path to `port` by which no PUBLISH at QoS 0 comes back.
    ///
    /// # Panics
    ///
    /// If no port can be had.
    pub fn dropping_qos_0(port: u16) -> SlowPath {
        SlowPath::open(port, |client, broker| {
            carry(client, broker, Duration::ZERO);
            carry_packets(broker, client, |packet| {
                !is_publish(packet) || packet[0] & 0b0110 != 0
            });
        })
    }

    /// Opens a path to `port` as to a broker that announces no limit on packets and has one: when a
    /// client begins to send a packet of more than `limit` bytes, it closes the connection without a
    /// word. rumqttd does so, with 20,480 bytes in its sample configuration.
    ///
    /// # Panics
    ///
    /// If no port can be had.
    pub fn hanging_up_above(port: u16, limit: usize) -> SlowPath {
        let hang_ups = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&hang_ups);
        let path = SlowPath::open(port, move |client, broker| {
            carry(broker, client, Duration::ZERO);
            carry_up_to(client, broker, limit, Arc::clone(&count));
        });
        SlowPath { hang_ups, ..path }
    }

    /// Opens a path to `port` as to a broker that ends a session for what its access list forbids: when a
    /// client sends such a packet, it answers `last_words` and closes the connection.
    ///
    /// # Panics
    ///
    /// If no port can be had.
    pub fn hanging_up_at(
        port: u16,
        forbids: fn(&[u8]) -> bool,
        last_words: &'static [u8],
    ) -> SlowPath {
        let hang_ups = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&hang_ups);
        let path = SlowPath::open(port, move |client, broker| {
            carry(broker, client, Duration::ZERO);
            let (mut end, count) = (client.try_clone().expect("a handle"), Arc::clone(&count));
            // Packets that were read ahead still come by after the connection is closed.
            let mut has_hung_up = false;
            carry_packets(client, broker, move |packet| {
                if !has_hung_up && forbids(packet) {
                    has_hung_up = true;
                    count.fetch_add(1, Ordering::SeqCst);
                    let _ = end.write_all(last_words);
                    let _ = end.shutdown(Shutdown::Both);
                }
                !has_hung_up
            });
        });
        SlowPath { hang_ups, ..path }
    }

    /// Opens a path to `port` as to a broker that takes one retained message a second on each topic, from all clients
    /// together. It refuses the others by a PUBACK with this code, or drops them without an answer.
    ///
    /// # Panics
    ///
    /// If no port can be had.
    pub fn throttling_retained(port: u16, code: Option<u8>) -> SlowPath {
        let taken = Arc::<Mutex<BTreeMap<Vec<u8>, Instant>>>::default();
        SlowPath::open(port, move |client, broker| {
            // Whole packets, so that an answer of ours falls between two.
            carry_packets(broker, client, |_| true);
            let (mut back, taken) = (client.try_clone().expect("a handle"), Arc::clone(&taken));
            carry_packets(client, broker, move |packet| {
                if packet[0] != RETAINED_AT_QOS_1 {
                    return true;
                }
                let (topic, rest) = topic_and_rest(packet);
                let mut taken = taken.lock().unwrap_or_else(PoisonError::into_inner);
                let is_soon = |at: &Instant| at.elapsed() < Duration::from_secs(1);
                if !taken.get(topic).is_some_and(is_soon) {
                    taken.insert(topic.to_owned(), Instant::now());
                    return true;
                }
                if let Some(code) = code {
                    let _ = back.write_all(&[0x40, 3, rest[0], rest[1], code]);
                }
                false
            });
        })
    }

    /// Opens a path to `port` as to a broker that delivers and acknowledges a retained message at once, and stores it
    /// later: the first one after `delay(0)`, and so on. Only for MQTT 3.1.1; subscribers get such a message twice.
    ///
    /// # Panics
    ///
    /// If no port can be had, or the broker is not there.
    pub fn storing_after(port: u16, delay: fn(usize) -> Duration) -> SlowPath {
        let mut store = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("a broker");
        store.write_all(ANONYMOUS_CONNECT).expect("a broker");
        let (store, count) = (scheduled(&store), Arc::new(AtomicUsize::new(0)));
        SlowPath::open(port, move |client, broker| {
            carry(broker, client, Duration::ZERO);
            let (store, count, onward) = (
                store.clone(),
                Arc::clone(&count),
                broker.try_clone().expect("a handle"),
            );
            carry_packets(client, broker, move |packet| {
                if packet[0] != RETAINED_AT_QOS_1 {
                    return true;
                }
                let due = Instant::now() + delay(count.fetch_add(1, Ordering::SeqCst));
                let _ = store.send((due, packet.to_vec()));
                let plain = [&[RETAINED_AT_QOS_1 & !RETAIN], &packet[1..]].concat();
                let _ = (&onward).write_all(&plain);
                false
            });
        })
    }

    /// Opens a path to `port` on which the packets to a client that `is_held` picks are overtaken for a moment.
    ///
    /// # Panics
    ///
    /// If no port can be had.
    pub fn holding_back(port: u16, is_held: fn(&[u8]) -> bool) -> SlowPath {
        SlowPath::open(port, move |client, broker| {
            carry(client, broker, Duration::ZERO);
            let later = scheduled(client);
            carry_packets(broker, client, move |packet| {
                let due = Instant::now() + MOMENT;
                !is_held(packet) || later.send((due, packet.to_vec())).is_err()
            });
        })
    }

    /// How many connections were closed for a packet of a client.
    pub fn hang_ups(&self) -> usize {
        self.hang_ups.load(Ordering::SeqCst)
    }

    fn open(port: u16, join: impl Fn(&TcpStream, &TcpStream) + Send + 'static) -> SlowPath {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let port_here = listener.local_addr().expect("its number").port();
        let connections = Arc::<Mutex<Vec<TcpStream>>>::default();
        let opened = Arc::clone(&connections);
        thread::spawn(move || {
            for client in listener.incoming() {
                let Ok(client) = client else {
                    continue;
                };
                // A broker that is gone is a connection that ends.
                if let Ok(broker) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)) {
                    join(&client, &broker);
                    let mut opened = opened.lock().unwrap_or_else(PoisonError::into_inner);
                    opened.extend([client, broker]);
                }
            }
        });
        SlowPath {
            port: port_here,
            hang_ups: Arc::default(),
            connections,
        }
    }

    /// Breaks all connections that go by it; new ones may be made at once.
    pub fn cut(&self) {
        let mut connections = self
            .connections
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        for connection in connections.drain(..) {
            // One that has ended by itself is as good as cut.
            let _ = connection.shutdown(Shutdown::Both);
        }
    }

    /// `mqtt://127.0.0.1:port`
    pub fn url(&self) -> String {
        format!("mqtt://127.0.0.1:{}", self.port)
    }

    /// The port that clients connect to.
    pub fn port(&self) -> u16 {
        self.port
    }
}

/// The first byte of such a PUBLISH.
const RETAINED_AT_QOS_1: u8 = 0x33;

const RETAIN: u8 = 1;

/// A CONNECT of MQTT 3.1.1 without a client id and without a keep alive.
const ANONYMOUS_CONNECT: &[u8] = b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0";

/// How long a packet is held back.
const MOMENT: Duration = Duration::from_millis(100);

fn is_publish(packet: &[u8]) -> bool {
    packet[0] >> 4 == 3
}

/// The topic of a PUBLISH, and what follows it.
fn topic_and_rest(packet: &[u8]) -> (&[u8], &[u8]) {
    let digits = packet[1..].iter().take_while(|byte| **byte >= 0x80).count();
    let body = &packet[2 + digits..];
    body[2..].split_at(usize::from(u16::from_be_bytes([body[0], body[1]])))
}

/// Writes each packet when it is due, in whatever order they were given.
fn scheduled(to: &TcpStream) -> mpsc::Sender<(Instant, Vec<u8>)> {
    let (sender, receiver) = mpsc::channel();
    let mut to = to.try_clone().expect("a handle");
    let _ = to.set_nodelay(true);
    thread::spawn(move || {
        let mut waiting: Vec<(Instant, Vec<u8>)> = Vec::new();
        loop {
            let next = waiting.first().map(|(due, _)| *due);
            let pause = next.map_or(Duration::MAX, |due| due - Instant::now());
            match receiver.recv_timeout(pause) {
                Ok(packet) => waiting.push(packet),
                Err(mpsc::RecvTimeoutError::Timeout)
                    if to.write_all(&waiting.remove(0).1).is_ok() => {}
                Err(_) => return,
            }
            waiting.sort_by_key(|(due, _)| *due);
        }
    });
    sender
}

/// One direction: the packets that `passes` lets through.
fn carry_packets(
    from: &TcpStream,
    to: &TcpStream,
    mut passes: impl FnMut(&[u8]) -> bool + Send + 'static,
) {
    let (mut from, mut to) = (
        from.try_clone().expect("a handle"),
        to.try_clone().expect("a handle"),
    );
    let _ = to.set_nodelay(true);
    thread::spawn(move || {
        while let Ok(packet) = read_packet(&mut from) {
            if passes(&packet) && to.write_all(&packet).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// One direction, closed in both at the head of a packet of more than `limit` bytes.
fn carry_up_to(from: &TcpStream, to: &TcpStream, limit: usize, hang_ups: Arc<AtomicUsize>) {
    let (mut from, mut to) = (
        from.try_clone().expect("a handle"),
        to.try_clone().expect("a handle"),
    );
    let _ = to.set_nodelay(true);
    thread::spawn(move || {
        while let Ok((mut packet, length)) = read_head(&mut from) {
            let head = packet.len();
            if head + length > limit {
                hang_ups.fetch_add(1, Ordering::SeqCst);
                break;
            }
            packet.resize(head + length, 0);
            if from.read_exact(&mut packet[head..]).is_err() || to.write_all(&packet).is_err() {
                break;
            }
        }
        let _ = from.shutdown(Shutdown::Both);
        let _ = to.shutdown(Shutdown::Both);
    });
}

fn carry(from: &TcpStream, to: &TcpStream, delay: Duration) {
    carry_after(from, to, move || delay);
}

/// One direction: a thread that reads, and one that writes when the time has come.
fn carry_after(from: &TcpStream, to: &TcpStream, delay: impl Fn() -> Duration + Send + 'static) {
    let (mut from, mut to) = (
        from.try_clone().expect("a handle"),
        to.try_clone().expect("a handle"),
    );
    let _ = to.set_nodelay(true);
    let (sender, receiver) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(read @ 1..) = from.read(&mut buffer) {
            let due = Instant::now() + delay();
            if sender.send((due, buffer[..read].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in receiver {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
