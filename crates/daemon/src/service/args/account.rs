//! The keys of a section for its program's user, directory and variables. `crate::service::account` does the work.
//!
//! These keys are no flags for people, who have `runuser`, `cd` and `env` for that.

use std::path::PathBuf;

use clap::Args;

/// A unit or a container has its own.
const OUTSIDE: [&str; 2] = ["unit", "container"];

#[derive(Args, Clone)]
pub(crate) struct AccountArgs {
    /// The user of the program, its hooks and its checks, with all of that user's groups.
    #[arg(long, hide = true, value_name = "NAME", conflicts_with_all = OUTSIDE, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) user: Option<String>,
    /// The working directory [default: the home of --user, or else the directory of the configuration]
    #[arg(long, hide = true, value_name = "DIR", conflicts_with_all = OUTSIDE)]
    pub(crate) directory: Option<PathBuf>,
    /// A variable of the program, its hooks and its checks; may be repeated.
    #[arg(long, hide = true, value_name = "NAME=VALUE", conflicts_with_all = OUTSIDE, value_parser = variable)]
    pub(crate) env: Vec<(String, String)>,
    /// A file with a line NAME=VALUE for each variable; --env overrides it.
    #[arg(long, hide = true, value_name = "FILE", conflicts_with_all = OUTSIDE)]
    pub(crate) env_file: Option<PathBuf>,
    /// Lets root run files that another user, or a holder of the cluster key, can change.
    #[arg(long, hide = true)]
    pub(crate) allow_unsafe_root: bool,
    /// The configuration file with the section.
    #[arg(long, hide = true, requires = "child_of")]
    pub(crate) section_in: Option<PathBuf>,
    /// `sync-dir` as it was written, if that may have been meant relative to the working directory.
    #[arg(long, hide = true)]
    pub(crate) relative_sync_dir: Option<PathBuf>,
    /// Root makes the missing `sync-dir` for the user, before a start.
    #[arg(long, hide = true, requires = "entered")]
    pub(crate) makes_sync_dir: bool,
    /// The user is neither root nor the node's.
    #[arg(long, hide = true, requires = "entered")]
    pub(crate) other_user: bool,
    /// The user of the node for which root has started this process.
    #[arg(long, hide = true, requires = "child_of")]
    pub(crate) node_user: Option<u32>,
    /// This process has become the user. The value is its default directory.
    #[arg(long, hide = true, requires = "child_of")]
    pub(crate) entered: Option<PathBuf>,
}

impl AccountArgs {
    /// Whether the section has any of the keys.
    pub(crate) fn is_set(&self) -> bool {
        self.reaches_out() || !self.env.is_empty()
    }

    /// Whether the section names a user or a place that the node's sandbox may keep from the program.
    pub(crate) fn reaches_out(&self) -> bool {
        self.user.is_some() || self.directory.is_some() || self.env_file.is_some()
    }
}

/// An error never has the value, which may be a secret.
pub fn variable(text: &str) -> Result<(String, String), String> {
    let is_name = |name: &str| {
        !name.starts_with(|c: char| c.is_ascii_digit())
            && !name.is_empty()
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    let pair = text
        .split_once('=')
        .filter(|(name, value)| is_name(name) && !value.contains('\0'));
    let (name, value) = pair.ok_or("write NAME=VALUE, with letters, digits and _ in the name")?;
    match name.trim_start_matches('_').starts_with("MQRAFT_")
        || host::SYSTEMD_VARIABLES.contains(&name)
    {
        true => Err(format!("mqraft sets or reads {name} itself: remove it")),
        false => Ok((name.to_owned(), value.to_owned())),
    }
}
