//! The rights on the broker that the sections `[service.NAME]` need beyond those of their node.

use daemon::exit::Failure;
use daemon::service::args::keys;
use daemon::settings::Section;
use doctor::{Access, Right, Rights};
use raft_over_mqtt::__private::TopicWatch;

/// The broker user of a section.
pub(super) enum User<'a> {
    Node,
    Named(&'a str),
    /// The common name of the section's certificate, which may be on another machine.
    OfCertificate,
}

pub(super) fn user(section: &Section) -> User<'_> {
    match (section.texts("username"), section.texts("cert")) {
        ([name, ..], _) => User::Named(name),
        ([], [_, ..]) => User::OfCertificate,
        ([], []) => User::Node,
    }
}

/// A client's rights if it has a session of its own, and the topics of its `mqtt:` checks.
pub(super) fn rights(section: &Section, cluster: &Rights) -> Result<Vec<Right>, Failure> {
    let mut rights = match keys::has_own_login(section) {
        true => cluster.client(),
        false => Vec::new(),
    };
    let checks = section
        .texts("check")
        .iter()
        .chain(section.texts("requires"));
    for filter in checks.filter_map(|check| check.trim().strip_prefix("mqtt:")) {
        if !TopicWatch::is_filter(filter) || filter.contains(char::is_control) {
            return Err(Failure::usage(format!(
                "[service.{}]: {filter:?} is no topic filter: write mqtt:TOPIC, as in mqtt:plant/+/state",
                section.name.escape_debug()
            )));
        }
        rights.push(Right {
            access: Access::Read,
            filter: filter.to_owned(),
        });
    }
    Ok(rights)
}
