//! The ways in which a test can make the embedded broker behave like another one.

/// Behaviour in which real brokers differ. The default has none of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerQuirks {
    /// A client gets a copy of a message for each of its filters that matches, as on Mosquitto 2.1.
    pub copies_for_each_filter: bool,
    /// After a restart, unacknowledged messages come again without the DUP flag, as with Mosquitto's SQLite plugin.
    pub forgets_dup_flags: bool,
    /// After a restart, the packet ids of a session without messages begin at 1, as with the same plugin.
    pub restarts_packet_ids: bool,
    /// The largest payload, which the broker does not announce. It refuses a larger one, or with MQTT 3.1.1 hangs up.
    pub size_limit: Option<usize>,
    /// How many messages with QoS 1 wait for a client, beyond those that were sent. Further ones are dropped. Clients of
    /// MQTT 3.1.1 get 20 at a time. An unconfigured Mosquitto has a limit of 1,000.
    pub queue_limit: Option<usize>,
    /// A message gets its packet id only when it is sent, as on EMQX. So one that is dropped leaves no gap.
    pub numbers_on_sending: bool,
    /// The broker says that it retains no messages, and hangs up at one.
    pub retains_nothing: bool,
    /// `$SYS/broker/version` says that this is Mosquitto. Otherwise `$SYS` is hidden, as behind most access lists.
    pub shows_version: bool,
}
