//! The operator's orders as JSON requests: their fields and rights.

use replica::Queue;
use serde::Deserialize;
use service::{Order, SERVICES};

use super::access::WriteAccess;
use super::answer::ApiError;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ServicesForm {
    pub(super) name: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ServiceForm {
    name: String,
}

impl ServiceForm {
    /// The service's name, for a read.
    pub(super) fn name(self) -> Result<String, ApiError> {
        Queue::check_name(&self.name).map_err(ApiError::refused)?;
        Ok(self.name)
    }

    /// The service's name, if orders for it are allowed.
    pub(super) fn allowed(self, access: &WriteAccess) -> Result<String, ApiError> {
        let name = self.name()?;
        access.check_right(&format!("{SERVICES}{name}/"))?;
        Ok(name)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MoveForm {
    name: String,
    to: Option<String>,
    #[serde(default)]
    clear: bool,
}

impl MoveForm {
    pub(super) fn order(self, access: &WriteAccess) -> Result<Order, ApiError> {
        let service = ServiceForm { name: self.name }.allowed(access)?;
        match (self.clear, self.to) {
            (false, to) => Ok(Order::Move { service, to }),
            (true, None) => Ok(Order::ClearMove(service)),
            (true, Some(_)) => Err(ApiError::bad("a move has \"to\" or \"clear\", not both")),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MachineForm {
    machine: String,
}

impl MachineForm {
    /// The machine's name, if orders for all services are allowed.
    pub(super) fn allowed(self, access: &WriteAccess) -> Result<String, ApiError> {
        access.check_right(SERVICES)?;
        Ok(self.machine)
    }
}
