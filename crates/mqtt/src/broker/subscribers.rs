//! Which clients hear of which topic.

use std::collections::{BTreeMap, HashMap};

use rumqttc_v5::mqttbytes::has_wildcards;

use super::packets::Wish;

/// Identifies one connection to the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ClientNumber(pub(super) u64);

type Wishes = HashMap<ClientNumber, Wish>;

/// Clients by what they have subscribed to. Many ask for the same filter, so that it is compared once.
#[derive(Default)]
pub(super) struct Subscribers {
    topics: HashMap<String, Wishes>,
    /// Filters with wildcards.
    filters: HashMap<String, Wishes>,
}

impl Subscribers {
    fn of(&mut self, filter: &str) -> &mut HashMap<String, Wishes> {
        match has_wildcards(filter) {
            true => &mut self.filters,
            false => &mut self.topics,
        }
    }

    /// Whether the client had not subscribed to that filter before.
    pub(super) fn add(&mut self, client: ClientNumber, filter: &str, wish: Wish) -> bool {
        let wishes = self.of(filter).entry(filter.to_owned()).or_default();
        wishes.insert(client, wish).is_none()
    }

    pub(super) fn remove(&mut self, client: ClientNumber, filter: &str) {
        let filters = self.of(filter);
        if let Some(wishes) = filters.get_mut(filter) {
            wishes.remove(&client);
            if wishes.is_empty() {
                filters.remove(filter);
            }
        }
    }

    /// Each client's subscriptions that match the topic. Their order is fixed, so that simulations repeat.
    pub(super) fn of_topic(
        &self,
        topic: &str,
        from: ClientNumber,
    ) -> BTreeMap<ClientNumber, Vec<Wish>> {
        let named = self.topics.get(topic).into_iter();
        let matching = self
            .filters
            .iter()
            .filter(|(filter, _)| crate::topic_matches(topic, filter));
        let mut matched: BTreeMap<ClientNumber, Vec<Wish>> = BTreeMap::new();
        for (client, wish) in named.chain(matching.map(|(_, wishes)| wishes)).flatten() {
            if !(wish.no_local && *client == from) {
                matched.entry(*client).or_default().push(*wish);
            }
        }
        for wishes in matched.values_mut() {
            wishes.sort_by_key(|it| (it.id, it.qos as u8, it.as_published));
        }
        matched
    }
}
