//! Outages in which all sessions end.

use super::*;

pub(super) const TTL: Duration = Duration::from_secs(3);

impl Plant {
    pub(super) fn return_from_outage(&mut self, name: &'static str, mut placement: Placement) {
        placement.was_out_of_reach(TTL, self.now);
        self.begin_session(name, placement);
        self.settle();
    }
}

#[test]
fn the_service_goes_on_where_it_ran_whoever_is_back_first() {
    for priority in [DEFAULT_PRIORITY, DEFAULT_PRIORITY + 1] {
        let mut plant = Plant::of(&["a"]);
        plant.boot("b", |it| it.priority = priority);
        let (a, b) = (plant.end_session("a"), plant.end_session("b"));
        plant.return_from_outage("b", b);
        plant.run(SECOND);
        let awaited = plant.machines["b"].placement.awaited();
        assert_eq!(awaited, Some(Awaited::FormerHolder));
        plant.return_from_outage("a", a);
        assert_eq!(plant.starts, "aa");
    }
}

#[test]
fn a_holder_that_stays_away_is_replaced_and_has_no_precedence_later() {
    let mut plant = Plant::of(&["a", "b", "c"]);
    let (a, b) = (plant.end_session("a"), plant.end_session("b"));
    plant.end_session("c");
    plant.return_from_outage("b", b);
    plant.run(TTL / 2);
    assert_eq!(plant.starts, "ab");
    plant.boot("c", |_| {});
    plant.return_from_outage("a", a);
    plant.run(TTL);
    plant.power_off("b");
    assert_eq!(plant.starts, "abc");
}
