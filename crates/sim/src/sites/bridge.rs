//! The bridge between the brokers of all sites.
//!
//! It passes every publish on, in order, and none back. What is published while it is down is lost, except what
//! the brokers retain: they exchange that whenever it connects, so an old status may replace a newer one.

use replica::Publish;

use super::SiteEvent;
use crate::event::{MS, Micros, SECOND};
use crate::world::World;

#[derive(Default)]
pub(crate) struct Bridge {
    is_up: bool,
    down_until: Micros,
    /// It does not connect, even after all faults have healed.
    pub(super) stays_down: bool,
    /// When the last of what is under way arrives.
    latest: Micros,
}

impl Bridge {
    /// Returns whether it was up.
    pub(crate) fn cut_until(&mut self, until: Micros) -> bool {
        self.down_until = self.down_until.max(until);
        std::mem::take(&mut self.is_up)
    }
}

impl World {
    pub(super) fn connect_bridge(&mut self) {
        let again = self.now + self.rng.between(100 * MS, SECOND);
        self.expect(again, SiteEvent::BridgeConnects);
        let bridge = &mut self.sites.bridge;
        if bridge.is_up || bridge.stays_down || (self.now < bridge.down_until && !self.faults_end) {
            return;
        }
        bridge.is_up = true;
        self.trace
            .line(self.now, "world", || "the bridge is up".to_owned());
        for broker in 0..self.brokers.all.len() {
            for (topic, payload) in self.brokers.all[broker].retained.clone() {
                let retained = Publish::retained(topic, payload);
                self.send_over_bridge(broker, &retained);
            }
        }
    }

    pub(crate) fn send_over_bridge(&mut self, from: usize, publish: &Publish) {
        if !self.sites.bridge.is_up {
            return;
        }
        // No spike of delay: all sites would wait behind each.
        let at = self
            .sites
            .bridge
            .latest
            .max(self.now + self.weather.delay_max);
        self.sites.bridge.latest = at;
        for broker in (0..self.brokers.all.len()).filter(|to| *to != from) {
            let publish = publish.clone();
            self.expect(at, SiteEvent::Bridged { broker, publish });
        }
    }

    pub(super) fn take_bridged(&mut self, broker: usize, publish: &Publish) {
        if let Some(until) = self.answers_at(broker) {
            self.sites.bridge.cut_until(until);
        } else if self.sites.bridge.is_up {
            self.route_locally(broker, None, publish);
        }
    }
}
