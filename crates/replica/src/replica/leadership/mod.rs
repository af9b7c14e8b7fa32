//! Leadership: the order of candidates, transfers, stopping in good order, and time limits on slow links.

pub(super) mod advantage;
pub(super) mod availability;
mod clear_change;
mod failover_lease;
pub(super) mod hand_over;
mod leaving;
pub(super) mod pace;
mod rank;
pub(super) mod transfer;
