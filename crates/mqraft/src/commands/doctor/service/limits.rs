//! The published limits of MQTT services, each number with the page on which it was read.
//!
//! `None` is a limit of which no page was found. Pages change: the date of reading is [`READ`].

use crate::commands::doctor::verdict::Source;

/// When the pages were read.
pub(super) const READ: &str = "December 2026";

/// A number, and where it stands.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit {
    pub(super) value: u64,
    pub(super) source: &'static Source,
}

/// How a service treats retained messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retained {
    /// As MQTT says.
    Kept,
    /// Kept, and given only to subscriptions without wildcards.
    WithoutWildcards,
}

/// The price of messages, on a service that charges for each.
#[derive(Clone, Copy, Debug)]
pub(super) struct Price {
    /// Dollars for a million messages, each way counted.
    pub(super) dollars_per_million: f64,
    pub(super) source: &'static Source,
    /// The page that defines a billed message.
    pub(super) metering: &'static Source,
}

/// A service's limits for one client, unless they say otherwise.
#[derive(Debug)]
pub(super) struct Service {
    pub(super) name: &'static str,
    /// The largest payload, in bytes.
    pub(super) payload: Option<Limit>,
    /// The largest retained payload, in bytes.
    pub(super) retained_payload: Option<Limit>,
    pub(super) topic_bytes: Option<Limit>,
    pub(super) topic_levels: Option<Limit>,
    /// Topic filters in one SUBSCRIBE packet.
    pub(super) filters_at_once: Option<Limit>,
    /// Subscriptions of one connection.
    pub(super) subscriptions: Option<Limit>,
    pub(super) client_id_bytes: Option<Limit>,
    /// The shortest keep alive, in seconds; a shorter one counts as this.
    pub(super) shortest_keep_alive: Option<Limit>,
    /// Publishes a second that a client may send.
    pub(super) sent_per_second: Option<Limit>,
    /// Publishes a second that a client is sent.
    pub(super) received_per_second: Option<Limit>,
    pub(super) retained: Option<(Retained, &'static Source)>,
    /// The page that says that wills are published.
    pub(super) wills: Option<&'static Source>,
    /// The page that says that only TLS is accepted.
    pub(super) tls_only: Option<&'static Source>,
    pub(super) price: Option<Price>,
    /// Further facts and required settings.
    pub(super) notes: &'static [(&'static str, &'static Source)],
}

/// A service of which nothing was found.
const UNKNOWN: Service = Service {
    name: "",
    payload: None,
    retained_payload: None,
    topic_bytes: None,
    topic_levels: None,
    filters_at_once: None,
    subscriptions: None,
    client_id_bytes: None,
    shortest_keep_alive: None,
    sent_per_second: None,
    received_per_second: None,
    retained: None,
    wills: None,
    tls_only: None,
    price: None,
    notes: &[],
};

const fn limit(value: u64, source: &'static Source) -> Option<Limit> {
    Some(Limit { value, source })
}

static AWS_SDK: Source = Source {
    title: "AWS IoT Device SDK for JavaScript v2, ClientExtendedValidationAndFlowControl",
    url: "https://aws.github.io/aws-iot-device-sdk-js-v2/node/enums/mqtt5.ClientExtendedValidationAndFlowControl.html",
};

static AWS_MQTT: Source = Source {
    title: "AWS IoT Core Developer Guide, MQTT",
    url: "https://docs.aws.amazon.com/iot/latest/developerguide/mqtt.html",
};

static AWS_RAINMAKER: Source = Source {
    title: "ESP RainMaker Neo, Limits (AWS limits)",
    url: "https://docs.espressif.com/projects/esp-rainmaker-neo/en/latest/specs/limits.html",
};

static AWS_KEEP_ALIVE: Source = Source {
    title: "Adafruit CircuitPython AWS IoT, adafruit_aws_iot.py",
    url: "https://github.com/adafruit/Adafruit_CircuitPython_AWS_IOT",
};

static AWS_METERING: Source = Source {
    title: "AWS IoT Core additional metering details",
    url: "https://aws.amazon.com/iot-core/pricing/additional-details/",
};

static AWS_PRICE: Source = Source {
    title: "AWS IoT Core pricing (Europe, Ireland), as transcribed in api-evangelist/amazon-iot-core",
    url: "https://raw.githubusercontent.com/api-evangelist/amazon-iot-core/refs/heads/main/plans/amazon-iot-core-plans-pricing.yml",
};

pub(super) static AWS_IOT: Service = Service {
    name: "AWS IoT Core",
    payload: limit(128 << 10, &AWS_RAINMAKER),
    topic_bytes: limit(256, &AWS_SDK),
    topic_levels: limit(8, &AWS_SDK),
    filters_at_once: limit(8, &AWS_SDK),
    subscriptions: limit(50, &AWS_RAINMAKER),
    client_id_bytes: limit(128, &AWS_SDK),
    shortest_keep_alive: limit(30, &AWS_KEEP_ALIVE),
    sent_per_second: limit(100, &AWS_SDK),
    received_per_second: limit(100, &AWS_SDK),
    retained: Some((Retained::WithoutWildcards, &AWS_MQTT)),
    wills: Some(&AWS_MQTT),
    tls_only: Some(&AWS_MQTT),
    price: Some(Price {
        dollars_per_million: 1.0,
        source: &AWS_PRICE,
        metering: &AWS_METERING,
    }),
    notes: &[(
        "the node's policy must allow iot:Connect with the attribute LastWill, for one client id with --client-id ID --one-session, else for all that begin with the node's name",
        &AWS_MQTT,
    )],
    ..UNKNOWN
};

static AZURE_LIMITS: Source = Source {
    title: "Azure subscription and service limits, MQTT limits in the Event Grid namespace",
    url: "https://learn.microsoft.com/azure/azure-resource-manager/management/azure-subscription-service-limits",
};

static AZURE_MQTT: Source = Source {
    title: "MQTT features supported by Azure Event Grid's MQTT broker feature",
    url: "https://learn.microsoft.com/azure/event-grid/mqtt-support",
};

static AZURE_RETAIN: Source = Source {
    title: "MQTT Retain support in Azure Event Grid",
    url: "https://learn.microsoft.com/azure/event-grid/mqtt-retain",
};

static AZURE_WILLS: Source = Source {
    title: "Azure Architecture Center, Automotive messaging, data, and analytics (command and control dataflow)",
    url: "https://github.com/MicrosoftDocs/architecture-center/blob/main/docs/industries/automotive/automotive-messaging-data-analytics-content.md",
};

pub(super) static AZURE_EVENT_GRID: Service = Service {
    name: "Azure Event Grid",
    payload: limit(1 << 20, &AZURE_LIMITS),
    retained_payload: limit(64 << 10, &AZURE_RETAIN),
    topic_bytes: limit(256, &AZURE_LIMITS),
    topic_levels: limit(15, &AZURE_LIMITS),
    filters_at_once: limit(10, &AZURE_LIMITS),
    subscriptions: limit(50, &AZURE_LIMITS),
    sent_per_second: limit(1_000, &AZURE_LIMITS),
    received_per_second: limit(100, &AZURE_LIMITS),
    retained: Some((Retained::Kept, &AZURE_RETAIN)),
    wills: Some(&AZURE_WILLS),
    tls_only: Some(&AZURE_MQTT),
    notes: &[(
        "a client has one session unless the namespace allows more: --client-id ID --one-session",
        &AZURE_MQTT,
    )],
    ..UNKNOWN
};

static EMQX_QUOTAS: Source = Source {
    title: "EMQX Platform, Quotas and Limits",
    url: "https://github.com/emqx/cloud-docs/blob/master/en_US/create/restriction.md",
};

static EMQX_LEVELS: Source = Source {
    title: "EMQX Platform, Quotas and Limits (Japanese edition, which also has topic levels)",
    url: "https://docs.emqx.com/ja/cloud/latest/create/restriction.html",
};

static EMQX_PROTOCOLS: Source = Source {
    title: "EMQX Cloud, Development Related Questions",
    url: "https://docs.emqx.com/en/cloud/latest/faq/normal_b.md",
};

pub(super) static EMQX_SERVERLESS: Service = Service {
    name: "EMQX Serverless",
    payload: limit(1 << 20, &EMQX_QUOTAS),
    retained_payload: limit(1 << 20, &EMQX_QUOTAS),
    topic_levels: limit(10, &EMQX_LEVELS),
    subscriptions: limit(10, &EMQX_QUOTAS),
    client_id_bytes: limit(1024, &EMQX_QUOTAS),
    sent_per_second: limit(10, &EMQX_QUOTAS),
    received_per_second: limit(1_000, &EMQX_QUOTAS),
    retained: Some((Retained::Kept, &EMQX_QUOTAS)),
    tls_only: Some(&EMQX_PROTOCOLS),
    ..UNKNOWN
};

pub(super) static EMQX_DEDICATED: Service = Service {
    name: "EMQX Dedicated",
    payload: limit(1 << 20, &EMQX_QUOTAS),
    retained_payload: limit(1 << 20, &EMQX_QUOTAS),
    client_id_bytes: limit(1024, &EMQX_QUOTAS),
    retained: Some((Retained::Kept, &EMQX_QUOTAS)),
    tls_only: Some(&EMQX_PROTOCOLS),
    ..UNKNOWN
};

static HIVEMQ_FAQ: Source = Source {
    title: "HiveMQ community, Frequently Asked Questions - HiveMQ Cloud",
    url: "https://community.hivemq.com/t/frequently-asked-questions-hivemq-cloud/514",
};

static HIVEMQ_END: Source = Source {
    title: "EMQX blog, HiveMQ Cloud Serverless is shutting down (after HiveMQ's end-of-life page)",
    url: "https://github.com/emqx/blog/blob/main/en/202610/hivemq-cloud-serverless-is-shutting-down.md",
};

/// The service says that it is fully compliant with MQTT, and publishes few numbers.
pub(super) static HIVEMQ_CLOUD: Service = Service {
    name: "HiveMQ Cloud",
    retained: Some((Retained::Kept, &HIVEMQ_FAQ)),
    wills: Some(&HIVEMQ_FAQ),
    notes: &[(
        "Serverless clusters end on 31 December 2026: choose another plan",
        &HIVEMQ_END,
    )],
    ..UNKNOWN
};
