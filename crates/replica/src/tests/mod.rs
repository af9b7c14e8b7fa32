//! Tests of whole nodes on a simulated broker (`world.rs`).
//!
//! Besides ordinary scenarios, they cover the exact bytes of each format, a broker that forges,
//! replays and redirects messages, and members that send false information.

mod auto;
mod clients;
mod clones;
mod compaction;
pub(crate) mod context;
mod crowds;
mod delays;
mod direct;
mod electing;
mod export;
mod failover;
mod fingerprint;
mod fleet;
mod formation;
mod frames;
mod golden;
mod hint;
mod hostile;
mod hung_disk;
mod idle;
mod intact;
mod lease_ids;
mod lease_source;
mod leases;
mod leaving;
mod lies;
mod lone;
mod meeting;
mod metrics;
mod mishaps;
mod missing_writes;
mod named_work;
mod new_disks;
mod newcomers;
mod observers;
mod old_images;
mod packets;
mod pair;
mod plant;
mod power_down;
mod precedence;
mod presence;
mod random_meetings;
mod random_starts;
mod reads;
mod refounding;
mod replicas;
mod requests;
mod resuming;
mod retained;
mod retirement;
mod rollouts;
mod room;
mod rotation;
mod slow;
mod stalls;
mod standby;
mod steer;
mod stories;
mod suspend;
mod take_over;
mod tasks;
mod throttle;
mod tokens;
mod twin;
mod upgrades;
mod voters;
mod watches;
mod witness;
mod world;

/// The environment of a machine without a wall clock, whose broker keeps up.
pub(crate) fn idle_at(now: raft::Time) -> crate::Environment {
    crate::Environment {
        now,
        suspended: std::time::Duration::ZERO,
        wall_clock: None,
        backlog: crate::Backlog::default(),
    }
}
