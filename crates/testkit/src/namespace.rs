//! Network namespaces: machines of their own, with a link to this one that can be cut.

use std::fs::File;
use std::path::Path;
use std::process::Command;

/// Holds a lock file for each number. Shared by all processes, like the names of namespaces and links.
const LOCKS: &str = "/run/mqraft-tests";

/// A network of its own with one link to ours, removed on drop.
pub struct Namespace {
    pub(crate) name: String,
    number: u8,
    /// Reserves `number`. The kernel releases the lock when the process ends, also by SIGKILL.
    _lock: File,
}

impl Namespace {
    /// Takes the first number that no running test has, and removes what a killed test left under it.
    ///
    /// # Errors
    ///
    /// With the reason, where namespaces cannot be made: they need Linux, iproute2 and root.
    pub fn create() -> Result<Namespace, String> {
        let created = reserve_number().and_then(|(number, lock)| {
            let namespace = Namespace {
                name: format!("mqrb-{number}"),
                number,
                _lock: lock,
            };
            namespace.set_up()?;
            Ok(namespace)
        });
        created.map_err(|why| format!("network namespaces need Linux, iproute2 and root: {why}"))
    }

    fn set_up(&self) -> Result<(), String> {
        self.remove();
        let (name, outside) = (&self.name, self.outside());
        let inside = format!("10.213.{}.2", self.number);
        [
            format!("netns add {name}"),
            format!("link add {name} type veth peer name broker netns {name}"),
            format!("address add {outside}/30 dev {name}"),
            format!("link set {name} up"),
            format!("-n {name} address add {inside}/30 dev broker"),
            format!("-n {name} link set broker up"),
            format!("-n {name} link set lo up"),
        ]
        .iter()
        .try_for_each(|words| ip(words))
    }

    /// Removes the link and the namespace, if they exist.
    fn remove(&self) {
        let _ = ip(&format!("link del {}", self.name));
        let _ = ip(&format!("netns del {}", self.name));
    }

    /// The address of our end of the link.
    pub fn outside(&self) -> String {
        format!("10.213.{}.1", self.number)
    }

    /// What a command has to begin with to run there.
    pub fn prefix(&self) -> [&str; 4] {
        ["ip", "netns", "exec", &self.name]
    }

    /// Nothing passes any more, and neither side is told.
    ///
    /// # Panics
    ///
    /// If the link cannot be cut.
    pub fn cut(&self) {
        ip(&format!("link set {} down", self.name)).expect("the cut");
    }

    /// Ends the cut.
    ///
    /// # Panics
    ///
    /// If that cannot be done.
    pub fn mend(&self) {
        ip(&format!("link set {} up", self.name)).expect("the end of the cut");
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        self.remove();
    }
}

fn reserve_number() -> Result<(u8, File), String> {
    let unusable = |error| format!("{LOCKS}: {error}");
    std::fs::create_dir_all(LOCKS).map_err(unusable)?;
    for number in 1..=u8::MAX {
        let lock = File::create(Path::new(LOCKS).join(number.to_string())).map_err(unusable)?;
        if lock.try_lock().is_ok() {
            return Ok((number, lock));
        }
    }
    Err("all 255 are in use".to_owned())
}

pub(crate) fn ip(words: &str) -> Result<(), String> {
    let done = Command::new("ip").args(words.split_whitespace()).output();
    let done = done.map_err(|error| format!("ip: {error}"))?;
    if done.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&done.stderr);
    Err(format!("ip {words}: {}", said.trim_end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leftovers_are_replaced_and_a_namespace_in_use_is_left_alone() {
        let first = match Namespace::create() {
            Ok(first) => first,
            Err(why) => return crate::skip(&why),
        };
        // To the next owner of the number, this is what a killed test leaves.
        first.cut();
        assert_eq!(first.set_up(), Ok(()));

        let second = Namespace::create().expect("a second namespace");
        assert_ne!(first.outside(), second.outside());
        drop(second);
        assert_eq!(ip(&format!("-n {} link show broker", first.name)), Ok(()));
    }
}
