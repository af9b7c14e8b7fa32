//! One connection of a [`Messaging`](super::Messaging), and the task that routes its messages to subscriptions.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mqtt::ordered::{Call, CallError, Caller, Client};
use mqtt::rt;
use mqtt::{DisconnectReason, Event};
use tokio::sync::{mpsc, watch};

use super::message::{PROPERTIES_DROPPED, call_error};
use super::subscription::Route;
use super::{Endpoint, Message, filter};
use crate::boxed::boxed;
use crate::error::{Error, Result};
use crate::log::outage::Outage;
use crate::mutex::lock;
use crate::tenure::Tenure;

/// How long a connection that is closing waits for the broker to accept the next message.
const DRAIN_PATIENCE: Duration = Duration::from_secs(5);

/// What a connection does with its queued publishes when it closes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Closing {
    Drain,
    #[cfg(feature = "testing")]
    Discard,
}

/// The subscriptions, keyed by filter. No two of them overlap.
type Routes = Arc<Mutex<HashMap<String, Route>>>;

/// Dropping it disconnects.
pub(super) struct Connection {
    calls: mpsc::UnboundedSender<(Call, Caller)>,
    pub(super) routes: Routes,
    /// Changes each time that the broker refuses the login.
    refusals: watch::Receiver<Option<DisconnectReason>>,
    endpoint: Arc<Endpoint>,
}

impl Connection {
    pub(super) fn open(
        endpoint: Arc<Endpoint>,
        closing: watch::Receiver<Option<Closing>>,
    ) -> Arc<Connection> {
        let (calls, queued) = mpsc::unbounded_channel();
        let router = Router {
            routes: Routes::default(),
            refusals: watch::Sender::new(None),
            endpoint: Arc::clone(&endpoint),
            outage: Outage::default(),
        };
        let (routes, refusals) = (Arc::clone(&router.routes), router.refusals.subscribe());
        rt::spawn(boxed(router.run(queued, closing)));
        Arc::new(Connection {
            calls,
            routes,
            refusals,
            endpoint,
        })
    }

    pub(super) fn has_ended(&self) -> bool {
        self.calls.is_closed()
    }

    pub(super) fn overlaps(&self, filter: &str) -> bool {
        lock(&self.routes)
            .keys()
            .any(|other| filter::overlap(filter, other))
    }

    /// Queues a call at once. The future need not be awaited, except for a publish.
    pub(super) fn call(
        &self,
        call: Call,
        tenure: Option<Arc<Tenure>>,
    ) -> impl Future<Output = Result<()>> {
        let (topic, mut refusals) = (call.topic.clone(), self.refusals.clone());
        refusals.mark_unchanged();
        let (mut caller, done) = Caller::with_future();
        if let Some(tenure) = tenure {
            caller = caller.only_if(move || tenure.lasts());
        }
        // If the task has ended, the caller is dropped, which reports that.
        let _ = self.calls.send((call, caller));
        async move {
            let done = tokio::select! {
                done = done => done,
                Ok(()) = refusals.changed() => {
                    return Err(refusals.borrow().clone().map_or(Error::Closed, Error::Connect));
                }
            };
            if let Err(CallError::Closed) = done {
                // Report the cause if the task could not start.
                Box::pin(self.endpoint.options()).await?.check()?;
            }
            done.map_err(|error| call_error(error, &topic))
        }
    }
}

struct Router {
    routes: Routes,
    refusals: watch::Sender<Option<DisconnectReason>>,
    endpoint: Arc<Endpoint>,
    outage: Outage,
}

impl Router {
    async fn run(
        mut self,
        calls: mpsc::UnboundedReceiver<(Call, Caller)>,
        mut closing: watch::Receiver<Option<Closing>>,
    ) -> Result<()> {
        let options = self.endpoint.options().await?;
        let mut client = Client::start(options, self.endpoint.client_id()?, calls)?;
        loop {
            let event = tokio::select! {
                biased;
                Ok(_) = closing.wait_for(Option::is_some) => None,
                event = client.next() => event,
            };
            let Some(event) = event else { break };
            self.on_event(event);
        }
        if *closing.borrow() == Some(Closing::Drain) {
            client.drain(DRAIN_PATIENCE).await;
        }
        client.publisher().disconnect().await;
        Ok(())
    }

    fn on_event(&mut self, event: Event) {
        let warning = match event {
            Event::Message(message) => self.route(Message::new(message)),
            Event::Connected { .. } => return self.outage.end(),
            Event::PropertiesDropped => Some(PROPERTIES_DROPPED.to_owned()),
            Event::SubscribeRefused { filter, detail } => {
                Some(call_error(CallError::Refused(detail), &filter).to_string())
            }
            Event::Disconnected { reason, epoch, .. } => {
                if epoch.is_none() && reason.is_permanent() {
                    self.refusals.send_replace(Some(reason.clone()));
                }
                self.outage.tell(&format!(
                    "{reason}; until it is back, calls wait and subscriptions miss messages"
                ))
            }
            _ => None,
        };
        if let Some(warning) = warning {
            self.endpoint.log.warn(&format!("messaging: {warning}"));
        }
    }

    /// Returns a warning if one is due.
    fn route(&self, message: Message) -> Option<String> {
        let routes = lock(&self.routes);
        let by_wildcard = || {
            routes
                .iter()
                .find(|(it, _)| filter::matches(it, &message.topic))
        };
        let (filter, route) = routes.get_key_value(&message.topic).or_else(by_wildcard)?;
        let missed = route.push(message).err()?;
        missed.is_power_of_two().then(|| {
            format!("the subscription to {filter:?} is not read fast enough, and has dropped {missed} messages so far")
        })
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        // Ends the streams.
        lock(&self.routes).clear();
    }
}
