//! The last machine of a pair with `--take-over-after`, after all else has healed. It must work through a broker's
//! absence and its own restart, stop when its permit ends, and work again on an operator's order.

use super::programs::TTL;
use super::take_over::AFTER;
use crate::broker::Retained;
use crate::check::Checker;
use crate::event::{Micros, SECOND};
use crate::node::Death;
use crate::world::World;

impl World {
    pub(super) fn try_lone_machine(&mut self) {
        // Events of the last faults may still be due.
        self.run_until(self.now + 3 * AFTER);
        let host = self.rng.below(2) as usize;
        let broker = self.hosts[host].links[0].broker;
        self.declare_off(1 - host);
        self.run_until(self.now + 2 * TTL);
        self.await_program(host, 2 * AFTER, "after its peer has failed");

        let starts = self.program_start_count();
        self.kill_broker(broker, Retained::Lost, TTL + SECOND / 2);
        self.run_until(self.now + 2 * TTL);
        let is_unbroken = self.program_start_count() == starts && self.running_programs() == [host];
        assert!(
            is_unbroken,
            "{}: a lone machine stops while the broker restarts",
            Checker::Convergence
        );

        self.die(host, Death::Process);
        self.start(host);
        self.await_program(host, AFTER - SECOND, "after its node has restarted");

        let outage = 7 * AFTER;
        let back_at = self.now + outage;
        self.kill_broker(broker, Retained::Lost, outage);
        self.run_until(self.now + AFTER);
        let running = self.running_programs();
        assert!(
            running.is_empty(),
            "{}: a lone machine works beyond its permit",
            Checker::LockExclusion
        );
        self.order_take_over(host);
        self.await_program(host, 2 * AFTER, "after an operator's order");
        self.die(host, Death::Host);
        self.start(host);
        self.await_program(host, 2 * AFTER, "after a boot with that order");

        self.run_until(back_at);
        self.reunite_pair();
        self.happened("a lone machine works without a broker");
    }

    fn await_program(&mut self, host: usize, limit: Micros, when: &str) {
        let until = self.now + limit;
        while self.running_programs() != [host] {
            assert!(
                self.now < until,
                "{}: a lone machine does not work {when}",
                Checker::Convergence
            );
            self.run_until(self.now + SECOND);
        }
    }
}
