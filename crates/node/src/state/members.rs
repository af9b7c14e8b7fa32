//! Members, settings and the lead of a cluster: what a node and a client ask of its leader alike.

use replica::{Change, Done, Members, Operation, Transfer};

use crate::error::{Error, Result};
use crate::state::kv::Kv;

impl Kv {
    /// The members of the cluster and what it has settled, linearizably.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if no leader answered in time.
    pub async fn members(&self) -> Result<Members> {
        match self.request(Operation::Members).await? {
            Done::Members(members) => Ok(members),
            _ => Err(Error::Unexpected),
        }
    }

    pub(crate) async fn change(&self, change: Change) -> Result<Members> {
        match self.request(Operation::Change(change)).await? {
            Done::Members(members) => Ok(members),
            _ => Err(Error::Unexpected),
        }
    }

    /// `from`: the leader that is to let go, where no successor is named. A copy of the question then
    /// moves the lead no further.
    pub(crate) async fn transfer(&self, to: Option<&str>, from: Option<String>) -> Result<String> {
        let to = to.map(str::to_owned);
        let transfer = Operation::Transfer(Transfer { to, from });
        match self.request(transfer).await? {
            Done::Transferred(leader) => Ok(leader),
            _ => Err(Error::Unexpected),
        }
    }
}
