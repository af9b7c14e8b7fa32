//! Taking a machine out of services for good.

use replica::{Action, KeyRange};
use service::{ServiceKey, StandbyState};

use crate::error::Result;
use crate::kv::Kv;

/// The result of [`Kv::leave_service`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Departure {
    /// The service no longer lists the machine.
    Forgotten,
    /// The service has no other machine, so it still lists this one. [`Kv::remove_service`] removes it.
    LastMachine,
    /// The service did not list the machine, or does not exist.
    NotListed,
}

/// # Services: removing a machine
impl Kv {
    /// Waits until a machine no longer offers a service, and then forgets it as [`Kv::forget_machine`] does.
    ///
    /// It waits for as long as the machine has a candidate, so use a timeout. This method is cancel safe.
    ///
    /// # Errors
    /// See [`Kv::propose`].
    #[doc(hidden)]
    pub async fn leave_service(&self, name: &str, machine: &str) -> Result<Departure> {
        let mut services = self.watch_services().await?;
        loop {
            let Some(status) = services.list().into_iter().find(|it| it.name == name) else {
                return Ok(Departure::NotListed);
            };
            let own = status.standbys.iter().find(|it| it.machine == machine);
            let is_holder = status.machine.as_deref() == Some(machine);
            match own.map(|it| it.state) {
                None if !is_holder => return Ok(Departure::NotListed),
                Some(StandbyState::Offline)
                    if status.machine.is_none() && status.standbys.len() == 1 =>
                {
                    return Ok(Departure::LastMachine);
                }
                Some(StandbyState::Offline) if !is_holder => break,
                _ => services.changed().await?,
            }
        }
        self.unlist(name, machine).await?;
        // Two machines that leave at the same time must not leave a service without any.
        let rest = self.service(name).await?;
        Ok(
            match rest.is_none_or(|it| it.machine.is_none() && it.standbys.is_empty()) {
                true => Departure::LastMachine,
                false => Departure::Forgotten,
            },
        )
    }

    /// Removes a machine from every service that has another machine, and ends its drain. Returns the names of those
    /// services.
    ///
    /// A candidate of the machine that is still online stays listed until it ends.
    ///
    /// # Errors
    /// See [`Kv::propose`].
    #[doc(hidden)]
    pub async fn retire_machine(&self, machine: &str) -> Result<Vec<String>> {
        let (services, mut left) = (self.watch_services().await?, Vec::new());
        for status in services.list() {
            let standbys = status.standbys.iter().map(|it| &it.machine);
            let (own, others): (Vec<_>, Vec<_>) = status
                .machine
                .iter()
                .chain(standbys)
                .partition(|it| *it == machine);
            if !own.is_empty() && !others.is_empty() {
                self.unlist(&status.name, machine).await?;
                left.push(status.name.clone());
            }
        }
        if services.drained().contains(machine) {
            self.act(
                [],
                [Action::Delete(KeyRange::Key(ServiceKey::drain(machine)))],
            )
            .await?;
        }
        Ok(left)
    }

    async fn unlist(&self, name: &str, machine: &str) -> Result<()> {
        let key = KeyRange::Key(ServiceKey::Machine(machine).of(name));
        self.act([], [Action::Delete(key)]).await.map(drop)
    }
}
