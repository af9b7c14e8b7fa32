//! Giving an operator's order, and waiting until the candidates have carried it out.

use std::time::Duration;

use service::{FollowUp, Order, OrderReport, Outcome};

use super::feed::Feed;
use crate::clock;
use crate::error::Result;
use crate::kv::Kv;

/// The pause before keys that could not be read are read again.
const RETRY: Duration = Duration::from_millis(500);

/// A pending order, from [`Kv::order`].
#[derive(Debug)]
pub struct GivenOrder {
    order: Order,
    following: Following,
}

/// The progress of an order.
#[derive(Debug)]
pub(super) struct Following {
    kv: Kv,
    /// The one service that the order concerns.
    service: Option<String>,
    follow_up: FollowUp,
    pub(super) reports: Vec<OrderReport>,
}

impl GivenOrder {
    /// Returns the order. For a move, it names the machine that was chosen.
    pub fn order(&self) -> &Order {
        &self.order
    }

    /// Returns the state of the affected services as [`settled`](Self::settled) last saw it.
    pub fn reports(&self) -> &[OrderReport] {
        &self.following.reports
    }

    /// Waits until the order has been carried out or has failed for each affected service.
    ///
    /// It waits through outages, so use a timeout. This method is cancel safe.
    ///
    /// # Errors
    /// Those errors of [`Kv::get`] that are not [transient](crate::Error::is_transient).
    pub async fn settled(&mut self) -> Result<()> {
        self.following.settled().await
    }
}

impl Following {
    pub(super) fn new(kv: &Kv, service: Option<&str>, follow_up: FollowUp) -> Following {
        Following {
            kv: kv.clone(),
            service: service.map(str::to_owned),
            follow_up,
            reports: Vec::new(),
        }
    }

    pub(super) async fn settled(&mut self) -> Result<()> {
        loop {
            match self.follow().await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) if error.is_transient() => tokio::time::sleep(RETRY).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads the keys, and follows them until they seem to have settled. Only a read proves that: a watch is silent in
    /// an outage.
    async fn follow(&mut self) -> Result<bool> {
        let mut feed = Feed::open(&self.kv, self.service.as_deref()).await?;
        if self.judge(&feed) {
            return Ok(true);
        }
        loop {
            tokio::select! {
                changed = feed.changed() => changed?,
                () = clock::wait_until(self.follow_up.deadline()) => {}
            }
            if self.judge(&feed) {
                return Ok(false);
            }
        }
    }

    /// Returns whether all services have settled.
    fn judge(&mut self, feed: &Feed) -> bool {
        self.reports = self.follow_up.step(&feed.keys, clock::now());
        self.reports
            .iter()
            .all(|report| report.outcome != Outcome::Pending)
    }
}

/// # Services: waiting for an order
impl Kv {
    /// Gives an order, and returns a handle to wait for its result.
    ///
    /// # Errors
    /// The same as the method for that order, such as [`Kv::move_service`].
    pub async fn order(&self, order: Order) -> Result<GivenOrder> {
        let before = Feed::open(self, None).await?.keys;
        let order = self.store_order(order).await?;
        let follow_up = FollowUp::new(order.clone(), before);
        let following = Following::new(self, service_of(&order), follow_up);
        Ok(GivenOrder { order, following })
    }

    /// Returns the order as it was stored: a move names its machine.
    #[doc(hidden)]
    pub async fn store_order(&self, mut order: Order) -> Result<Order> {
        match &mut order {
            Order::Move { service, to } => {
                *to = Some(self.move_service(service, to.as_deref()).await?)
            }
            Order::ClearMove(service) => self.clear_move(service).await?,
            Order::Stop(service) => self.stop_service(service).await?,
            Order::Start(service) => self.start_service(service).await?,
            Order::Remove(service) => self.remove_service(service).await?,
            Order::Drain(machine) => self.drain(machine).await?,
            Order::Undrain(machine) => self.undrain(machine).await?,
        }
        Ok(order)
    }
}

/// The one service that an order concerns.
fn service_of(order: &Order) -> Option<&str> {
    match order {
        Order::Move { service, .. }
        | Order::ClearMove(service)
        | Order::Stop(service)
        | Order::Start(service)
        | Order::Remove(service) => Some(service),
        Order::Drain(_) | Order::Undrain(_) => None,
    }
}
