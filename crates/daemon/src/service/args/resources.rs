//! The flags for the address and the directory that follow a service.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use host::address::{self, Address};
use host::process::program::may;
use host::process::user::administers_network;
use raft_over_mqtt::service::{ExcludePattern, SyncSettings};
use rustix::fs::Access;

use crate::exit::Failure;
use crate::settings::{Layer, Span};

#[derive(Args, Clone, Default)]
#[command(next_help_heading = "Address and files")]
pub(crate) struct ResourceArgs {
    /// Floating IP address that moves with the service, such as 192.0.2.7/24 or 2001:db8::7/64@eth0. May be
    /// repeated. BITS is the prefix length, by default 32 or 128, and IFACE is the network interface. A service may
    /// consist of an address alone, without a program. Needs root, or CAP_NET_ADMIN and CAP_NET_RAW.
    #[arg(long, value_name = "IP[/BITS][@IFACE]")]
    pub(crate) address: Vec<Address>,
    /// Directory that moves with the service, up to 32 MiB: the next machine starts with its files.
    #[arg(long, value_name = "DIR")]
    sync_dir: Option<PathBuf>,
    /// Files in --sync-dir that are not copied, such as '*.log' or 'log/', written as in .gitignore. May be
    /// repeated. A pattern applies only if all machines have it.
    #[arg(long, value_name = "PATTERN", requires = "sync_dir")]
    sync_exclude: Vec<ExcludePattern>,
    /// How old the files of --sync-dir may be after a crash [default: 5s]
    #[arg(long, value_name = "TIME", requires = "sync_dir", value_parser = age)]
    sync_age: Option<Duration>,
    /// What to do while the copy of --sync-dir is missing or older than --sync-age [default: wait]
    #[arg(long, value_name = "WHAT", requires = "sync_dir")]
    sync_stale: Option<Stale>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Stale {
    /// The service stays with the machine that has the newest files, or waits for it.
    Wait,
    /// Any machine may start on the old copy, as suits a cache.
    Accept,
}

fn age(text: &str) -> Result<Duration, String> {
    let Span(age) = text.parse().map_err(|error| format!("{error}"))?;
    match (Duration::from_millis(500)..=Duration::from_hours(24)).contains(&age) {
        true => Ok(age),
        false => Err("write a time from 500ms to 1d".to_owned()),
    }
}

impl ResourceArgs {
    pub(crate) fn is_empty(&self) -> bool {
        self.address.is_empty() && !self.has_files()
    }

    pub(crate) fn has_files(&self) -> bool {
        self.sync_dir.is_some()
    }

    /// The directory that follows the service, without links.
    pub(crate) fn directory(&self) -> Option<PathBuf> {
        self.sync_dir.as_deref().map(resolved)
    }

    /// Whether a file is in the directory that follows the service.
    pub(crate) fn holds(&self, path: &Path) -> bool {
        self.directory()
            .is_some_and(|dir| resolved(path).starts_with(dir))
    }

    pub(crate) fn addresses(&self) -> &[Address] {
        &self.address
    }

    /// Whether this process lacks the right to add the addresses or to write the directory.
    pub(crate) fn exceeds_own_rights(&self) -> bool {
        let is_closed = |dir: PathBuf| {
            let existing = dir.ancestors().find(|it| it.exists());
            existing.is_none_or(|it| may(it, Access::WRITE_OK).is_err())
        };
        !self.address.is_empty() && !administers_network()
            || self.directory().is_some_and(is_closed)
    }

    /// Refuses flags that do not go with each other, or with the machine's settings.
    pub(crate) fn check(&self, layer: &Layer, keeps_running: bool) -> Result<(), Failure> {
        if keeps_running && !self.address.is_empty() {
            return Err(Failure::usage(
                "--address does not go with --on-outage keep, since two machines would have the address: leave one out",
            ));
        }
        for (at, address) in self.address.iter().enumerate() {
            if self.address[..at]
                .iter()
                .any(|earlier| earlier.ip == address.ip)
            {
                return Err(Failure::usage(format!(
                    "--address {} is given twice: remove one",
                    address.ip
                )));
            }
        }
        if layer.file.as_ref().is_some_and(|file| self.holds(file)) {
            return Err(Failure::usage(
                "--sync-dir holds the configuration, so the cluster could decide what runs here: give the service a directory of its own",
            ));
        }
        layer
            .data_dir
            .iter()
            .try_for_each(|data_dir| self.must_not_hold(data_dir))
    }

    /// A node's data directory has its identity and its votes, which no other machine may get.
    pub(crate) fn must_not_hold(&self, data_dir: &Path) -> Result<(), Failure> {
        match &self.sync_dir {
            Some(dir) if self.holds(data_dir) => Err(Failure::usage(format!(
                "--sync-dir {} holds the node's data directory {}: give the service a directory of its own",
                dir.display(),
                data_dir.display()
            ))),
            _ => Ok(()),
        }
    }

    /// Names the interface of each address. Fails with the remedy if it is missing, or the rights are.
    pub(crate) fn find_interfaces(&mut self) -> Result<(), Failure> {
        self.address = self
            .address
            .iter()
            .map(address::find)
            .collect::<Result<_, _>>()
            .map_err(Failure::usage)?;
        Ok(())
    }

    pub(crate) fn sync_settings(&self) -> Option<SyncSettings> {
        let mut settings = SyncSettings::new(self.sync_dir.as_ref()?);
        settings.exclude.clone_from(&self.sync_exclude);
        settings.age = self.sync_age.unwrap_or(settings.age);
        settings.accepts_stale = self.sync_stale == Some(Stale::Accept);
        Some(settings)
    }
}

/// A path without links, as far as it exists.
pub(crate) fn resolved(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let below = |part: &Path| {
        Some(
            part.canonicalize()
                .ok()?
                .join(path.strip_prefix(part).ok()?),
        )
    };
    let found = path.ancestors().find_map(below).unwrap_or(path.clone());
    found.components().collect()
}
