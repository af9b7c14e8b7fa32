//! The entities of each service in Home Assistant. They read the cluster's topic `health`, so they need no further
//! right on the broker, and expire with the cluster's own entities.

use std::collections::BTreeSet;

use replica::{hex, sha256};
use serde_json::{Map, Value, json};
use status::ServiceStatus;

/// The start of the key of each such entity among the device's components.
const PREFIX: &str = "service-";

/// Each entity of a service: the end of its key, and its platform.
const KINDS: [(&str, &str); 3] = [
    ("machine", "sensor"),
    ("state", "sensor"),
    ("problem", "binary_sensor"),
];

/// A text in the letters that Home Assistant allows in an id, which are also safe in a template. A hash tells apart the
/// texts that differ only in other letters.
pub(super) fn id_of(text: &str) -> String {
    let allowed = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let near: String = text
        .chars()
        .map(|c| if allowed(c) { c } else { '-' })
        .collect();
    format!("{near}-{}", &hex(&sha256(text.as_bytes()))[..8])
}

/// The field `services` of the topic `health`.
pub(super) fn health(services: &[ServiceStatus]) -> Value {
    let entry = |service: &ServiceStatus| {
        let fields = json!({
            "name": service.name,
            "state": service.state,
            "machine": service.machine,
            "problem": !service.is_ok(),
        });
        (id_of(&service.name), fields)
    };
    Value::Object(services.iter().map(entry).collect())
}

/// The entities of a service by their keys. `entity` makes one from its key, platform, name and template.
pub(super) fn components(
    name: &str,
    entity: impl Fn(&str, &str, &str, &str) -> Value,
) -> Map<String, Value> {
    let id = id_of(name);
    // Home Assistant shows the payload `None` as unknown.
    let field = |field| {
        format!("value_json.get('services', {{}}).get('{id}', {{}}).get('{field}', 'None')")
    };
    let component = |(kind, platform)| {
        let (key, value) = (format!("{PREFIX}{id}-{kind}"), field(kind));
        let (template, detail, look) = match kind {
            "machine" => (format!("{value} or 'nowhere'"), "icon", "mdi:server"),
            "state" => (value, "icon", "mdi:heart-pulse"),
            _ => (
                format!("{{true: 'ON', false: 'OFF'}}.get({value}, 'None')"),
                "device_class",
                "problem",
            ),
        };
        let mut component = entity(
            &key,
            platform,
            &format!("{name} {kind}"),
            &format!("{{{{ {template} }}}}"),
        );
        component[detail] = look.into();
        (key, component)
    };
    KINDS.into_iter().map(component).collect()
}

/// The components that remove the entities of the service with this id: Home Assistant keeps one that is only left out.
pub(super) fn removals(id: &str) -> Map<String, Value> {
    let removal = |(kind, platform)| {
        (
            format!("{PREFIX}{id}-{kind}"),
            json!({ "platform": platform }),
        )
    };
    KINDS.into_iter().map(removal).collect()
}

/// The ids of the services that a device's announcement has entities for.
pub(super) fn announced_in(announcement: &[u8]) -> BTreeSet<String> {
    let device: Value = serde_json::from_slice(announcement).unwrap_or_default();
    let components = device["components"].as_object().into_iter().flatten();
    let present = components.filter(|(_, component)| component.get("unique_id").is_some());
    let ids = present.filter_map(|(key, _)| key.strip_prefix(PREFIX)?.strip_suffix("-state"));
    ids.map(str::to_owned).collect()
}
