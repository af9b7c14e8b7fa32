//! The findings about a broker as the tiebreaker of a pair, in words.

use doctor::{AsTiebreaker, Disorder};

use super::verdict::{Verdict, said};

const OTHER_WAY: &str = "use a witness or --fence in place of --tiebreaker broker";

pub(super) fn verdict(finding: &AsTiebreaker) -> Verdict {
    let said = |finding: String| said("tiebreaker", finding);
    match finding {
        AsTiebreaker::Flags { topic, work: true } => {
            said(format!("each subscription gets the flag on {topic}"))
        }
        AsTiebreaker::Flags { topic, .. } => said(format!(
            "a subscription does not get the flag on {topic}: the pair would not fail over"
        ))
        .or("allow retained messages, and let each node write its own flag and read both (`mqraft doctor --print-acl mosquitto --tiebreaker broker`)"),
        AsTiebreaker::Clustered(what) => clustered(what),
        AsTiebreaker::OneProcess(what) => said(format!("{what} is one process")),
        AsTiebreaker::OneNodeRunning(what) => said(format!(
            "{what} has one running node, but does not list stopped nodes or bridges"
        ))
        .or(format!("if it belongs to a cluster or is bridged, {OTHER_WAY}")),
        AsTiebreaker::Bridged(count) => said(format!(
            "the broker has {count} bridge(s): a flag that comes back over one may let both nodes go on"
        ))
        .or("let no bridge bring in this cluster's topics, and connect both nodes to this broker itself"),
        AsTiebreaker::Local => said("the broker runs on this machine, and fails with it".to_owned())
            .or("if this is one of two machines and it dies, the other runs the services only after `mqraft take-over`"),
        AsTiebreaker::InOrder(rounds) => said(format!(
            "retained messages were stored and read in order, in {rounds} round(s)"
        )),
        AsTiebreaker::OutOfOrder(disorder) => said(format!(
            "the broker {}: as tiebreaker it may let both nodes go on",
            out_of_order(*disorder)
        ))
        .or(format!("change to a broker that keeps the order, such as Mosquitto, or {OTHER_WAY}")),
        AsTiebreaker::OrderUnknown => said(
            "the order of retained messages could not be tested: test messages on this node's own topic were not retained, or did not come back".to_owned(),
        )
        .or(format!("allow retained messages there and try again, or {OTHER_WAY}")),
        _ => said(
            "the broker does not say whether it is one process, and its bridges could not be looked for: this user gets nothing from $SYS".to_owned(),
        )
        .or(format!(
            "let it read $SYS/#, and try again (by default, EMQX allows that only from its own machine). If the broker is a cluster (HiveMQ, EMQX, VerneMQ, RabbitMQ and NATS can be), is bridged, or its name leads to several brokers, {OTHER_WAY}"
        )),
    }
}

fn out_of_order(disorder: Disorder) -> &'static str {
    match disorder {
        Disorder::Stored => "stores one client's retained messages out of order",
        Disorder::Answered => "answers one client's subscriptions out of order",
        _ => "delivers one client's messages out of order",
    }
}

pub(super) fn clustered(what: &str) -> Verdict {
    let finding = format!("{what} is a cluster: when it splits, both nodes of a pair may go on");
    said("tiebreaker", finding).or(OTHER_WAY)
}
