//! Settings from the command line.

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};

use super::layer::Layer;
use super::spec::group::{BROKER, CLUSTER, HTTP, IDENTITY, LOG, NODE};

/// The flags of these groups of settings.
#[derive(Clone, Default)]
pub struct Flags<const GROUPS: u8>(Box<Layer>);

/// Flags for the broker and its login.
pub type BrokerArgs = Flags<BROKER>;
/// Flags of every command that connects to a cluster.
pub type ConnectionArgs = Flags<{ BROKER | CLUSTER }>;
/// Flags of `mqraft init`.
pub type InitFlags = Flags<{ BROKER | CLUSTER | IDENTITY }>;
/// Flags of `mqraft ui`.
#[cfg(feature = "http")]
pub type UiFlags = Flags<{ BROKER | CLUSTER | HTTP }>;
/// Flags of a node.
pub type NodeFlags = Flags<{ BROKER | CLUSTER | IDENTITY | NODE | HTTP }>;
/// Flags of all commands.
pub type LogFlags = Flags<LOG>;

impl<const GROUPS: u8> Flags<GROUPS> {
    pub fn layer(self) -> Layer {
        *self.0
    }

    /// Whether a flag is set that only a node has. `--id` and `--failover` do not count: a client has them too.
    pub(crate) fn describes_node(&mut self) -> bool {
        let mut fields = self.0.fields();
        fields.any(|(setting, field)| {
            let is_shared = matches!(setting.name.as_str(), "id" | "failover");
            setting.group & (IDENTITY | NODE | HTTP) != 0 && !is_shared && field.is_set()
        })
    }
}

impl<const GROUPS: u8> Args for Flags<GROUPS> {
    fn augment_args(command: Command) -> Command {
        let mut layer = Layer::default();
        let own = layer
            .fields()
            .filter(|(setting, _)| setting.group & GROUPS != 0);
        command.args(own.map(|(setting, field)| {
            let spec = &setting.spec;
            let flag = Arg::new(setting.flag.as_str())
                .long(setting.flag.trim_start_matches('-'))
                .help(&setting.help)
                .aliases(spec.aliases)
                .conflicts_with_all(spec.conflicts);
            let flag = match spec.value {
                "" => flag,
                value => flag.value_name(value),
            };
            let flag = match setting.group {
                LOG => flag.global(true),
                BROKER | CLUSTER => flag.help_heading("Connection"),
                HTTP => flag.help_heading("HTTP"),
                _ => flag.help_heading("Node"),
            };
            field.flag(flag, setting)
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const GROUPS: u8> FromArgMatches for Flags<GROUPS> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Self::default();
        flags.update_from_arg_matches(matches).map(|()| flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for (setting, field) in self.0.fields() {
            if setting.group & GROUPS != 0 {
                field.read_flag(matches, setting);
            }
        }
        self.0.enable_requests_that_write();
        Ok(())
    }
}
