//! Checks of the Last Will.

use std::time::Duration;

use bytes::Bytes;
use mqtt::{DisconnectReason, Qos, Will};
use tokio::time::Instant;

use super::{Examination, Finding, News, Step, TestMessages, TestSession};

/// How long a will may take after its client's end.
const WILL_PATIENCE: Duration = Duration::from_secs(3);

/// Mosquitto looks at the keep alive of its clients about every six seconds, FlashMQ at that of a new one after
/// half a minute.
const KEEP_ALIVE_SLACK: Duration = Duration::from_secs(30);

impl Examination {
    /// Will and retain as a node uses them, on its own status; that of a running node is left alone.
    pub(super) async fn check_wills(&mut self, main: &mut TestSession) -> Step<()> {
        if self.status_is_in_use() {
            // The node has left such a will, and another on its status might come to be published.
            self.retained_by_another();
            return self.will(main, quiet_will).await;
        }
        self.step_aside(main).await;
        if let Some(reason) = self.refuses_will().await? {
            self.found(Finding::WillRefused(reason));
        }
        self.resume(main).await?;
        if !self.status_works {
            return self.will(main, quiet_will).await;
        }
        self.will(main, TestMessages::will).await?;
        self.retain(main).await
    }

    /// Why the broker does not let a session in that would leave a node's will, if it does not. It is
    /// ended as it should be, so that the will is not heard.
    async fn refuses_will(&mut self) -> Step<Option<DisconnectReason>> {
        let (client_id, session) = self.messages.session();
        let will = self.messages.will(session);
        // It is published if we are interrupted meanwhile.
        let dirty = std::mem::replace(&mut self.dirty, true);
        let opened = self.open_with(client_id, Some(will), &[]).await?;
        let refused = match opened {
            Ok(test) => {
                test.close().await;
                None
            }
            Err(reason) => Some(reason),
        };
        self.dirty = dirty;
        Ok(refused)
    }

    async fn will(
        &mut self,
        main: &mut TestSession,
        will: fn(&mut TestMessages, u64) -> Will,
    ) -> Step<()> {
        let (client_id, session) = self.messages.session();
        let will = will(&mut self.messages, session);
        let (topic, payload) = (will.topic.clone(), will.payload.clone());
        let retain = will.retain;
        self.dirty |= retain;
        self.step_aside(main).await;
        // It subscribes, since a client that ends right after CONNACK is counted by RabbitMQ for good, which
        // locks out a user with `max-connections`.
        let [_, own, ..] = self.messages.plan.subscriptions();
        let opened = self.open_with(client_id, Some(will), &[own]).await?;
        // If it is not let in with this will, it was not with a node's, and that has been said.
        let Ok(dying) = opened else {
            return self.resume(main).await;
        };
        let since = Instant::now();
        drop(dying);
        let until = (since + WILL_PATIENCE).min(self.deadline);
        let heard = match self.one_session {
            false => self.comes(main, &topic, &payload, until).await?,
            // The main session had to end for this one: the will is looked for where it is retained.
            true => retain && self.is_retained(&topic, &payload, until).await?,
        };
        self.resume(main).await?;
        if heard || !self.one_session || retain {
            self.found(Finding::Will(heard.then(|| since.elapsed())));
        }
        Ok(())
    }

    /// Whether this message comes before then.
    pub(super) async fn comes(
        &mut self,
        test: &mut TestSession,
        topic: &str,
        payload: &Bytes,
        until: Instant,
    ) -> Step<bool> {
        loop {
            match test.hear(until).await {
                News::Message(message) => {
                    if message.topic == topic && message.payload == *payload {
                        return Ok(true);
                    }
                }
                News::Refused { .. } => {}
                News::Ended(reason) => return Err(super::End::Ended(reason)),
                News::Silence => return Ok(false),
            }
        }
    }

    /// How late the will of a client comes that keeps its connection open and says nothing more: it
    /// runs in a thread that stops driving it, as a process does that is stopped.
    pub(super) async fn silent_will(&mut self, test: &mut TestSession) -> Step<()> {
        if self.one_session {
            // The session that listens for the will would end the silent one.
            return Ok(());
        }
        let keep_alive = self.options.keep_alive;
        let (client_id, session) = self.messages.session();
        let will = quiet_will(&mut self.messages, session);
        let (topic, payload) = (will.topic.clone(), will.payload.clone());
        let options = self.options.clone();
        let (connected, silent) = tokio::sync::oneshot::channel();
        let (release, released) = std::sync::mpsc::channel::<()>();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            let Ok(runtime) = runtime else {
                return;
            };
            let test = runtime.block_on(TestSession::open(options, client_id, Some(will), &[]));
            let up = matches!(test, Ok(Ok(_)));
            let _ = connected.send(up.then(Instant::now));
            // Until the sender is dropped nothing runs here, and the socket stays open.
            let _ = released.recv();
        });
        let Ok(Some(since)) = silent.await else {
            return Ok(());
        };
        let longest = keep_alive.mul_f64(1.5) + KEEP_ALIVE_SLACK;
        let until = (since + longest).min(self.deadline);
        let heard = self.comes(test, &topic, &payload, until).await;
        let after = since.elapsed();
        drop(release);
        let _ = thread.join();
        if heard? {
            self.found(Finding::SilentWill {
                keep_alive,
                after: Some(after),
            });
        } else if until < since + longest {
            self.found(Finding::NoTime("the will of a silent client"));
        } else {
            self.found(Finding::SilentWill {
                keep_alive,
                after: None,
            });
        }
        Ok(())
    }
}

/// A will that no node acts on, on a topic that only this node hears, and that is not retained.
fn quiet_will(messages: &mut TestMessages, _: u64) -> Will {
    Will {
        topic: messages.own_topic(),
        payload: messages.quiet(0),
        qos: Qos::AtMostOnce,
        retain: false,
    }
}
