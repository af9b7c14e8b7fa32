//! What an operator does with services: read, move, stop and start them, and drain machines.
//!
//! An order is a key that outlasts every restart. The candidates carry it out, so each call returns before the
//! service has moved: [`Kv::order`] can wait for that.

use std::collections::BTreeSet;

use replica::{Action, Condition, KeyRange, MAX_ACTIONS, Queue, RangeRequest, Target};
use service::files::{Behind, FileKeys};
use service::{ServiceKey, ServiceKeys, ServiceOrder, ServiceStatus, ServiceView, StandbyState};

use super::feed::Feed;
use super::replace_record;
use crate::error::{Error, Result};
use crate::kv::Kv;

/// A view of all services that stays up to date, from [`Kv::watch_services`].
#[derive(Debug)]
pub struct Services {
    feed: Feed,
}

impl Services {
    /// Returns the last known status of each service, sorted by name. It is not updated while the cluster has no
    /// leader.
    pub fn list(&self) -> Vec<ServiceStatus> {
        self.feed.keys.statuses()
    }

    /// Returns the names of the drained machines.
    pub fn drained(&self) -> BTreeSet<String> {
        self.feed.keys.drained()
    }

    /// Waits until a service may have changed. This method is cancel safe.
    ///
    /// # Errors
    /// As [`Kv::get`]. After a [transient](Error::is_transient) error it can be called again.
    pub async fn changed(&mut self) -> Result<()> {
        self.feed.changed().await
    }
}

/// # Services: listing and operating
///
/// The methods from here on operate [services](crate::service) and their machines, as `mqraft service` does.
impl Kv {
    /// Returns the status of all services, sorted by name.
    ///
    /// # Errors
    /// See [`Kv::get`].
    pub async fn services(&self) -> Result<Vec<ServiceStatus>> {
        self.read_services().await
    }

    /// Returns the status of one service, or `None` if it does not exist.
    ///
    /// # Errors
    /// [`Error::Refused`] for an invalid name, and the errors of [`Kv::get`].
    pub async fn service(&self, name: &str) -> Result<Option<ServiceStatus>> {
        let view = self.service_view(name).await?;
        Ok(view.exists().then(|| view.status(name)))
    }

    /// Reads all services, and watches them for changes.
    ///
    /// # Errors
    /// See [`Kv::get`].
    pub async fn watch_services(&self) -> Result<Services> {
        let feed = Feed::open(self, None).await?;
        Ok(Services { feed })
    }

    /// Moves a service to the machine `to`, or to the next standby, and returns that machine's name.
    ///
    /// The old holder stops before the new one starts. The service then prefers that machine whenever it is fit, until
    /// the next move or [`Kv::clear_move`].
    ///
    /// # Errors
    /// [`Error::Refused`] if the service is unknown, stopped or paused, if its files are not being copied, or if the
    /// machine cannot take it. Also the errors of [`Kv::propose`].
    #[doc(hidden)]
    pub async fn move_service(&self, name: &str, to: Option<&str>) -> Result<String> {
        let order = self.give_order(name, |order, status| {
            if order.stopped {
                return Err(format!("service {name:?} is stopped: start it first"));
            }
            if status.is_paused {
                return Err(format!("service {name:?} is paused: resume it first"));
            }
            if to != status.machine.as_deref() {
                must_be_copied(status)?;
            }
            order.target = Some(choose_target(status, to)?);
            Ok(())
        });
        order.await?.target.ok_or(Error::Unexpected)
    }

    /// Clears the last move of a service, so that priorities decide again where it runs.
    ///
    /// # Errors
    /// [`Error::Refused`] for an unknown service, and the errors of [`Kv::propose`].
    #[doc(hidden)]
    pub async fn clear_move(&self, name: &str) -> Result<()> {
        self.amend_order(name, |order| order.target = None).await
    }

    /// Stops a service on all machines, until [`Kv::start_service`].
    ///
    /// # Errors
    /// As [`Kv::clear_move`].
    #[doc(hidden)]
    pub async fn stop_service(&self, name: &str) -> Result<()> {
        self.amend_order(name, |order| order.stopped = true).await
    }

    /// Stops a service like [`Kv::stop_service`], and records a fault for an operator, such as a failed demotion.
    ///
    /// # Errors
    /// See [`Kv::clear_move`].
    #[doc(hidden)]
    pub async fn block_service(&self, name: &str, why: &str) -> Result<()> {
        let block = |order: &mut ServiceOrder| {
            (order.stopped, order.blocked) = (true, Some(why.to_owned()));
        };
        self.amend_order(name, block).await
    }

    /// Lets a stopped or blocked service run again, and clears the failure counts of all machines.
    ///
    /// # Errors
    /// See [`Kv::clear_move`].
    #[doc(hidden)]
    pub async fn start_service(&self, name: &str) -> Result<()> {
        let start = |order: &mut ServiceOrder| (order.stopped, order.blocked) = (false, None);
        // The fault of a directory that was replaced names a stop and a start as the way back to the copy.
        self.accept_copy_if(name, |order, behind| order.stopped && behind.is_replaced)
            .await?;
        self.amend_order(name, start).await
    }

    /// Lets a service start from an outdated copy of its files, or from a machine's own files if there is no copy.
    ///
    /// The permission lasts until the service starts or the copy catches up. The newer files are set aside when their
    /// machine next gets the service. Returns `false` if the copy is already current.
    ///
    /// # Errors
    /// See [`Kv::clear_move`].
    pub async fn accept_copy(&self, name: &str) -> Result<bool> {
        self.accept_copy_if(name, |_, _| true).await
    }

    /// Removes a service that no machine offers any more, with its history and the copy of its files.
    ///
    /// # Errors
    /// [`Error::Refused`] if the service is unknown or still has a candidate, and the errors of [`Kv::propose`].
    #[doc(hidden)]
    pub async fn remove_service(&self, name: &str) -> Result<()> {
        let status = self.known_service(name).await?.status(name);
        let online = status
            .standbys
            .iter()
            .filter(|standby| standby.state != StandbyState::Offline);
        let mut online = status
            .machine
            .iter()
            .chain(online.map(|standby| &standby.machine));
        if let Some(machine) = online.next() {
            return Err(Error::Refused(format!(
                "machine {machine:?} still offers service {name:?}: end it there first, as with `mqraft service remove --here`"
            )));
        }
        self.remove_files(name).await?;
        let keys = [ServiceKey::prefix(name), service::history_of(name)].map(KeyRange::Prefix);
        self.act([], keys.map(Action::Delete)).await.map(drop)
    }

    /// Removes a machine that no longer offers a service, so that it is not reported as a missing standby.
    ///
    /// # Errors
    /// [`Error::Refused`] for an unknown service, and for a machine that is not listed as offline, and the errors of
    /// [`Kv::propose`].
    #[doc(hidden)]
    pub async fn forget_machine(&self, name: &str, machine: &str) -> Result<()> {
        let view = self.known_service(name).await?;
        if !view.offline().contains(&machine) {
            let offline = listed("offline are", view.offline());
            return Err(Error::Refused(format!(
                "service {name:?} has no offline machine {machine:?}: a machine must stop offering the service first{offline}"
            )));
        }
        if machines(&view.status(name)).count() == 1 {
            return Err(Error::Refused(format!(
                "{machine:?} is the only machine of service {name:?}: remove the service instead"
            )));
        }
        let key = KeyRange::Key(ServiceKey::Machine(machine).of(name));
        self.act([], [Action::Delete(key)]).await.map(drop)
    }

    /// Moves all services off a machine, and keeps them off until [`Kv::undrain`]. A service that has no other machine
    /// stops. One whose newest files are only on this machine stays until they are copied.
    ///
    /// # Errors
    /// [`Error::Refused`] for a machine that no service knows, and the errors of [`Kv::propose`].
    #[doc(hidden)]
    pub async fn drain(&self, machine: &str) -> Result<()> {
        let services = self.services().await?;
        let known: BTreeSet<&str> = services.iter().flat_map(machines).collect();
        if !known.contains(machine) {
            let known = listed("the machines are", known);
            return Err(Error::Refused(format!(
                "no service has a machine {machine:?}{known}"
            )));
        }
        let drain = Action::put(ServiceKey::drain(machine), "");
        self.act([], [drain]).await.map(drop)
    }

    /// Lets a drained machine take services again.
    ///
    /// # Errors
    /// [`Error::Refused`] for a machine that is neither drained nor known, and the errors of [`Kv::propose`].
    #[doc(hidden)]
    pub async fn undrain(&self, machine: &str) -> Result<()> {
        let services = self.watch_services().await?;
        let (drained, services) = (services.drained(), services.list());
        if !drained.contains(machine) && !services.iter().flat_map(machines).any(|it| it == machine)
        {
            let drained = listed("drained are", drained.iter().map(String::as_str));
            return Err(Error::Refused(format!(
                "no service has a machine {machine:?}{drained}"
            )));
        }
        let key = KeyRange::Key(ServiceKey::drain(machine));
        self.act([], [Action::Delete(key)]).await.map(drop)
    }

    async fn accept_copy_if(
        &self,
        name: &str,
        applies: impl Fn(&ServiceOrder, &Behind) -> bool,
    ) -> Result<bool> {
        loop {
            let view = self.service_view(name).await?;
            let (custody, revision) = view.custody();
            // A directory may also follow a plain election, which is not listed as a service.
            if custody.is_none() {
                self.known_service(name).await?;
            }
            let mut custody = custody.cloned().unwrap_or_default();
            match &mut custody.behind {
                Some(behind) if applies(view.order().0, behind) => behind.accepted = true,
                _ => return Ok(false),
            }
            if replace_record(self, ServiceKey::Custody.of(name), revision, &custody).await? {
                return Ok(true);
            }
        }
    }

    /// Removes the head first, and chunks only while no machine has begun a new copy.
    async fn remove_files(&self, name: &str) -> Result<()> {
        let keys = FileKeys::of(name);
        let absent =
            [keys.barrier(), keys.head()].map(|key| Condition::equal(key, Target::Created(0)));
        let delete = |key| Action::Delete(KeyRange::Key(key));
        self.act(&absent[..1], [keys.head(), keys.previous()].map(delete))
            .await?;
        let chunks = self.all_pages(RangeRequest::keys(keys.chunks())).await?;
        for batch in chunks.pairs.chunks(MAX_ACTIONS) {
            let deletes: Vec<_> = batch.iter().map(|pair| delete(pair.key.clone())).collect();
            self.act(absent.clone(), deletes).await?;
        }
        Ok(())
    }

    /// Reads all records of a service.
    #[doc(hidden)]
    pub async fn service_view(&self, name: &str) -> Result<ServiceView> {
        Queue::check_name(name).map_err(Error::Refused)?;
        Ok(Feed::open(self, Some(name)).await?.keys.view(name))
    }

    pub(super) async fn known_service(&self, name: &str) -> Result<ServiceView> {
        Ok(self.known_keys(name).await?.view(name))
    }

    pub(super) async fn known_keys(&self, name: &str) -> Result<ServiceKeys> {
        Queue::check_name(name).map_err(Error::Refused)?;
        let keys = Feed::open(self, Some(name)).await?.keys;
        if keys.view(name).exists() {
            return Ok(keys);
        }
        let services = self.services().await?;
        let known = listed("the services are", services.iter().map(|it| &*it.name));
        Err(Error::Refused(format!(
            "there is no service {name:?}{known}"
        )))
    }

    pub(super) async fn amend_order(
        &self,
        name: &str,
        amend: impl Fn(&mut ServiceOrder),
    ) -> Result<()> {
        let order = self.give_order(name, |order, _| {
            amend(order);
            Ok(())
        });
        order.await.map(drop)
    }

    /// Changes the order, again if another operator has changed it meanwhile.
    async fn give_order(
        &self,
        name: &str,
        amend: impl Fn(&mut ServiceOrder, &ServiceStatus) -> std::result::Result<(), String>,
    ) -> Result<ServiceOrder> {
        loop {
            let view = self.known_service(name).await?;
            let (order, revision) = view.order();
            let mut order = order.clone();
            amend(&mut order, &view.status(name)).map_err(Error::Refused)?;
            let key = ServiceKey::Order.of(name);
            if replace_record(self, key, revision, &order).await? {
                return Ok(order);
            }
        }
    }
}

/// Refuses a move while the next machine would start on an old copy that no operator has accepted.
fn must_be_copied(status: &ServiceStatus) -> std::result::Result<(), String> {
    let (name, Some(why)) = (&status.name, &status.files_fault) else {
        return Ok(());
    };
    let remedy = match &status.files_behind {
        Some(behind) if behind.accepted => return Ok(()),
        Some(_) => "first accept the old copy with `mqraft service accept-copy`",
        None => "drain its machine",
    };
    Err(format!(
        "the files of service {name:?} are no longer copied: {why}. To move it all the same, {remedy}"
    ))
}

/// The machine for a move, or why there is none.
fn choose_target(status: &ServiceStatus, to: Option<&str>) -> std::result::Result<String, String> {
    let name = &status.name;
    let mut standbys = status.standbys.iter();
    let Some(to) = to else {
        let next =
            standbys.find(|it| it.can_take_over() && Some(&it.machine) != status.machine.as_ref());
        let none = || format!("service {name:?} has no standby that could take it");
        return next.map(|next| next.machine.clone()).ok_or_else(none);
    };
    match standbys.find(|standby| standby.machine == to) {
        _ if status.machine.as_deref() == Some(to) => Ok(to.to_owned()),
        Some(standby) if standby.can_take_over() => Ok(to.to_owned()),
        Some(standby) => {
            let why = standby.why.as_ref().map(|why| format!(" ({why})"));
            let (state, why) = (standby.state, why.unwrap_or_default());
            Err(format!(
                "machine {to:?} cannot take service {name:?}: it is {state}{why}"
            ))
        }
        None => {
            let known = listed("its machines are", machines(status));
            Err(format!("service {name:?} has no machine {to:?}{known}"))
        }
    }
}

fn machines(status: &ServiceStatus) -> impl Iterator<Item = &str> {
    let standbys = status.standbys.iter().map(|standby| &*standby.machine);
    status.machine.as_deref().into_iter().chain(standbys)
}

/// The end of a message that lists the names to choose from; nothing if there are none.
fn listed<'a>(lead_in: &str, names: impl IntoIterator<Item = &'a str>) -> String {
    let names: Vec<String> = names.into_iter().map(|name| format!("{name:?}")).collect();
    match names.is_empty() {
        true => String::new(),
        false => format!("; {lead_in} {}", names.join(", ")),
    }
}
