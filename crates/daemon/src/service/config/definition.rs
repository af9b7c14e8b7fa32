//! From a section `[service.NAME]` to the arguments of its `mqraft run`.
//!
//! `args/keys.rs` lists the keys, and the parser of that command checks their values.

use std::collections::BTreeMap;
use std::error::Error;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::builder::ValueParser;
use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction, Args, Command};
use raft_over_mqtt::__private::Queue;
use service::Reservation;
use tracing::subscriber::{NoSubscriber, with_default};

use super::launcher;
use super::report::Remark;
use crate::exit::plain_words;
use crate::service::args::RunArgs;
use crate::service::args::keys::{self, COMMAND, Effect, KEYS, Key};
use crate::settings::{Entry, Layer, NodeFlags, Section, Written, nearest};

/// The program has the time limit of this check in its environment.
const NOTIFY_CHECK: &str = "--check=notify";

/// A service that `mqraft run` would take.
#[derive(Clone, Debug, PartialEq)]
pub struct Definition {
    pub(super) name: String,
    /// The words after `mqraft run --name NAME`.
    pub(super) arguments: Vec<OsString>,
    /// How long its program and its demotion may take to end.
    pub(super) stopping_time: Duration,
    pub(super) has_own_login: bool,
    /// The service needs more rights than the node has, and root's launcher starts it.
    pub(super) is_delegated: bool,
    pub(super) env_file: Option<PathBuf>,
    /// The time of that file's last change, if this process can see it.
    env_changed_at: Option<SystemTime>,
    /// Its `user`, as it is written.
    pub(super) user: Option<String>,
    /// Whether the service is a systemd unit or a container.
    pub(super) is_outside: bool,
    pub(super) allows_unsafe_root: bool,
    /// Its addresses, unit, container and directory.
    pub(super) resources: Vec<String>,
    /// Why the service is only listed: its section has a mistake, or another has one of its resources.
    pub(super) barred: Option<String>,
}

impl Definition {
    /// Checks a section of the file in `dir`, for a node with these settings.
    pub fn of(section: &Section, dir: &Path, node: &Layer) -> Result<Definition, SectionError> {
        let name = &section.name;
        let at = |line, why| in_section(section, line, why);
        check_name(name).map_err(|why| at(section.line, why))?;
        if let Some(why) = &section.unreadable {
            return Err(at(section.line, why.clone()));
        }
        let run = RunArgs::parser();
        let (mut arguments, mut command) = (Vec::new(), Vec::new());
        let has = |key| !section.texts(key).is_empty();
        // With a working directory of its own, the program is relative to that.
        let of_program = if has("user") || has("directory") {
            Path::new("")
        } else {
            dir
        };
        for entry in &section.entries {
            let wrong = |why| at(entry.line, why);
            if has_nul(&entry.value) {
                return Err(wrong(format!("`{}` has a NUL: remove it", entry.key)));
            }
            match entry.key.as_str() {
                COMMAND => command = words(&entry.value, of_program).map_err(wrong)?,
                _ => arguments.extend(flags(&run, entry, dir).map_err(wrong)?),
            }
        }
        let sync_dir = section.texts("sync-dir").first();
        if let Some(relative) =
            sync_dir.filter(|it| has("directory") && Path::new(it).is_relative())
        {
            arguments.push(format!("--relative-sync-dir={relative}").into());
        }
        if !command.is_empty() {
            arguments.push("--".into());
            arguments.extend(command);
        }
        let parsed =
            RunArgs::parse(&arguments).map_err(|error| at(section.line, of_section(&error)))?;
        let is_delegated = parsed.exceeds_own_rights() && launcher::serves(node);
        let (user, allows_unsafe_root) = (
            parsed.account.user.clone(),
            parsed.account.allow_unsafe_root,
        );
        let env_file = parsed.account.env_file.clone();
        let changed_at = |file: &PathBuf| file.metadata().and_then(|it| it.modified()).ok();
        // Warnings are left to the child, which has the right working directory and names its service.
        let demands = with_default(NoSubscriber::new(), || parsed.demands(node));
        let (stopping_time, resources) =
            demands.map_err(|failure| at(section.line, failure.message))?;
        Ok(Definition {
            name: name.clone(),
            arguments,
            has_own_login: keys::has_own_login(section),
            is_delegated,
            env_changed_at: env_file.as_ref().and_then(changed_at),
            env_file,
            user,
            is_outside: has("unit") || has("container"),
            allows_unsafe_root,
            stopping_time,
            resources,
            barred: None,
        })
    }

    /// Stands for a section with this mistake, so that the status lists it as unfit. `None` if the name is the mistake.
    pub(super) fn of_mistake(section: &Section, why: &str) -> Option<Definition> {
        check_name(&section.name).ok()?;
        let uncompared = keys::compared().map(|key| format!("--may-differ={key}"));
        let words = uncompared.chain(["--".into(), "true".into()]);
        Some(Definition {
            name: section.name.clone(),
            arguments: words.map(OsString::from).collect(),
            stopping_time: Duration::ZERO,
            has_own_login: false,
            is_delegated: false,
            env_file: None,
            env_changed_at: None,
            user: None,
            is_outside: false,
            allows_unsafe_root: false,
            resources: Vec::new(),
            barred: Some(why.to_owned()),
        })
    }

    /// Whether the `mqraft run` of this definition can take the `new` one while its program runs.
    pub(super) fn takes_live(&self, new: &Definition) -> bool {
        let live = [Effect::Placement, Effect::Checks, Effect::NotifyLimit];
        (&self.barred, self.is_delegated, self.env_changed_at)
            == (&new.barred, new.is_delegated, new.env_changed_at)
            && self.without(&live) == new.without(&live)
    }

    /// Whether the two run the same, as far as this process can see.
    pub(super) fn runs_the_same(&self, other: &Definition) -> bool {
        let of_place = [Effect::Placement];
        self.env_changed_at == other.env_changed_at
            && self.without(&of_place) == other.without(&of_place)
    }

    /// The arguments without the keys that have these effects, but with all that the limit of `notify` follows from.
    fn without(&self, effects: &[Effect]) -> Vec<&OsString> {
        let command = self.arguments.iter().position(|word| word == "--");
        let (flags, command) = self
            .arguments
            .split_at(command.unwrap_or(self.arguments.len()));
        let notifies = flags.iter().any(|flag| flag == NOTIFY_CHECK);
        let stays = |flag: &&OsString| {
            let text = flag.to_string_lossy();
            let key = text
                .trim_start_matches('-')
                .split('=')
                .next()
                .unwrap_or_default();
            let effect = Key::find(key).map_or(Effect::Restart, |key| key.effect);
            let sets_limit = text == NOTIFY_CHECK || effect == Effect::NotifyLimit;
            !effects.contains(&effect) || notifies && sets_limit
        };
        flags.iter().filter(stays).chain(command).collect()
    }
}

fn check_name(name: &str) -> Result<(), String> {
    Queue::check_name(name)?;
    match name.contains(char::is_control) {
        true => Err("the name has a control character: remove it".to_owned()),
        false => Ok(()),
    }
}

/// Refuses an `env-file` in the `sync-dir` of any section: a variable such as `LD_PRELOAD` is as good as a command.
pub(super) fn check_env_file(
    section: &Section,
    all: &[Section],
    dir: &Path,
) -> Result<(), SectionError> {
    let real = |path: &String| {
        let path = dir.join(path);
        path.canonicalize().unwrap_or(path)
    };
    let Some(file) = section.texts("env-file").first().map(real) else {
        return Ok(());
    };
    let holds_file = |other: &&Section| {
        let synced = other.texts("sync-dir").first().map(real);
        synced.is_some_and(|synced| file.starts_with(synced))
    };
    let Some(other) = all.iter().find(holds_file) else {
        return Ok(());
    };
    let why = format!(
        "`env-file` lies in `sync-dir` of service {:?}, so the cluster could decide what runs here: keep it elsewhere",
        other.name
    );
    Err(at_its_key(section, Remark::about("env-file", why)))
}

/// The entry that a remark is about: that of its key, or else that of the program.
pub(super) fn entry_of<'a>(section: &'a Section, remark: &Remark) -> Option<&'a Entry> {
    let mut keys = remark
        .key
        .as_deref()
        .into_iter()
        .chain([COMMAND, "unit", "container"]);
    keys.find_map(|key| section.entries.iter().find(|entry| entry.key == key))
}

pub(super) fn at_its_key(section: &Section, remark: Remark) -> SectionError {
    let line = entry_of(section, &remark).map_or(section.line, |entry| entry.line);
    in_section(section, line, remark.text)
}

/// Bars each service that names a resource of another. A resource stays with the service that has it among `running`,
/// and otherwise goes to the first that names it.
pub(super) fn bar_rivals(wanted: &mut [Definition], running: &[Definition]) {
    let mut owners = BTreeMap::new();
    for old in running.iter().filter(|old| old.barred.is_none()) {
        let named = wanted
            .iter()
            .filter(|new| new.name == old.name)
            .flat_map(|new| &new.resources);
        let kept = named.filter(|resource| old.resources.contains(resource));
        owners.extend(kept.map(|resource| (resource.clone(), old.name.clone())));
    }
    for service in wanted.iter_mut().filter(|it| it.barred.is_none()) {
        service.barred = service.resources.iter().find_map(|resource| {
            let owner = owners
                .get(resource)
                .filter(|owner| **owner != service.name)?;
            Some(Reservation::why_waiting(resource, owner))
        });
        if service.barred.is_none() {
            owners.extend(
                service
                    .resources
                    .iter()
                    .map(|resource| (resource.clone(), service.name.clone())),
            );
        }
    }
}

/// A mistake in a section.
#[derive(Debug, PartialEq)]
pub struct SectionError {
    line: usize,
    service: String,
    cause: String,
}

impl SectionError {
    /// The message for a section that is not in a file yet.
    pub fn without_line(&self) -> String {
        format!("[service.{}]: {}", self.service.escape_debug(), self.cause)
    }
}

impl std::fmt::Display for SectionError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "line {}: {}", self.line, self.without_line())
    }
}

fn in_section(section: &Section, line: usize, cause: String) -> SectionError {
    SectionError {
        line,
        service: section.name.clone(),
        cause,
    }
}

fn has_nul(value: &Written) -> bool {
    match value {
        Written::Text(text) => text.contains('\0'),
        Written::List(texts) => texts.iter().any(|text| text.contains('\0')),
        Written::Switch(_) | Written::Number(_) | Written::Other => false,
    }
}

/// The program and its arguments.
fn words(value: &Written, dir: &Path) -> Result<Vec<OsString>, String> {
    match value {
        Written::Text(line) if !line.trim().is_empty() => {
            Ok(["sh", "-c", line].map(OsString::from).into())
        }
        Written::List(words) if !words.is_empty() => {
            let program = match words[0].contains('/') {
                true => dir.join(&words[0]).into(),
                false => OsString::from(&words[0]),
            };
            let arguments = words[1..].iter().map(OsString::from);
            Ok([program].into_iter().chain(arguments).collect())
        }
        _ => Err(
            "`command`: write a shell line in quotes, or a list as in [\"/usr/bin/collector\", \"--fast\"]"
                .to_owned(),
        ),
    }
}

/// The flags of a node.
fn of_node() -> Vec<String> {
    let node = NodeFlags::augment_args(Command::new("node"));
    let names = node.get_arguments().filter_map(Arg::get_long);
    names.map(str::to_owned).collect()
}

/// The flag of `run` that stands for a key.
fn flag_of<'a>(run: &'a Command, key: &Key) -> Option<&'a Arg> {
    run.get_arguments()
        .find(|it| it.get_long() == Some(key.name))
}

/// The flags that stand for the keys of a section, apart from `command`.
pub fn key_flags() -> Vec<Arg> {
    let run = RunArgs::parser();
    let flags = KEYS.iter().filter_map(|key| flag_of(&run, key));
    flags.cloned().collect()
}

/// Whether the value of a key is `true` or `false`.
pub fn is_switch(key: &str) -> bool {
    let run = RunArgs::parser();
    let flag = Key::find(key).and_then(|key| flag_of(&run, key));
    flag.is_some_and(|flag| !flag.get_action().takes_values())
}

/// Whether the value of a flag is a path.
pub fn is_path(flag: &Arg) -> bool {
    flag.get_value_parser().type_id() == ValueParser::path_buf().type_id()
}

/// The words that an entry is on a command line.
fn flags(run: &Command, entry: &Entry, dir: &Path) -> Result<Vec<OsString>, String> {
    let key = entry.key.as_str();
    let Some(flag) = Key::find(key).and_then(|key| flag_of(run, key)) else {
        return Err(unknown(key));
    };
    let takes_value = flag.get_action().takes_values();
    let needs_value = takes_value && flag.get_num_args().is_none_or(|n| n.min_values() > 0);
    let is_repeatable = matches!(flag.get_action(), ArgAction::Append);
    let with = |value: &String| {
        let mut word = OsString::from(format!("--{key}="));
        match is_path(flag) {
            true => word.push(dir.join(value)),
            false => word.push(value),
        }
        word
    };
    let words = match &entry.value {
        Written::Switch(true) if !needs_value => vec![format!("--{key}").into()],
        Written::Switch(false) if !needs_value => Vec::new(),
        Written::Text(text) if !takes_value && text == "true" => vec![format!("--{key}").into()],
        Written::Text(text) if !takes_value && text == "false" => Vec::new(),
        _ if !takes_value => return Err(format!("`{key}`: write true or false")),
        Written::Text(value) | Written::Number(value) => vec![with(value)],
        Written::List(values) if is_repeatable => values.iter().map(with).collect(),
        _ if is_repeatable => return Err(format!("`{key}`: write a text or a list of texts")),
        _ => return Err(format!("`{key}`: write one text in quotes, or a number")),
    };
    // Alone, so that a wrong value is known by its line. What else is missing shows with the whole section.
    let error = run.clone().try_get_matches_from(&words).err();
    match error.as_ref().and_then(of_value) {
        Some(why) => Err(format!("`{key}`: {why}")),
        None => Ok(words),
    }
}

fn unknown(key: &str) -> String {
    let known = || KEYS.iter().map(|key| key.name);
    let remedy = match nearest(key, known()) {
        _ if key == "name" => "the name of a service stands in its header".to_owned(),
        _ if of_node().iter().any(|name| name == key) => {
            "it is a setting of the node: move it above the first table".to_owned()
        }
        Some(meant) => format!("write `{meant}`"),
        None => format!("the keys are {}", known().collect::<Vec<_>>().join(", ")),
    };
    format!("unknown field `{}`: {remedy}", key.escape_debug())
}

/// What is wrong with a value; `None` for other errors.
fn of_value(error: &clap::Error) -> Option<String> {
    match (error.kind(), error.get(ContextKind::ValidValue)) {
        (ErrorKind::ValueValidation, _) => Some(plain_words(&error.source()?.to_string())),
        (ErrorKind::InvalidValue, Some(valid)) if !valid.to_string().is_empty() => {
            Some(format!("write one of {valid}"))
        }
        (ErrorKind::InvalidValue, _) => Some("it must not be empty".to_owned()),
        _ => None,
    }
}

/// What is wrong with the keys together.
fn of_section(error: &clap::Error) -> String {
    let named = |kind| {
        let flags = error.get(kind).map(ToString::to_string).unwrap_or_default();
        let keys = flags.split(", ").map(|flag| {
            let name = flag.strip_prefix("--").unwrap_or(COMMAND);
            format!("`{}`", name.split([' ', '[', '=']).next().unwrap_or(name))
        });
        keys.collect::<Vec<_>>().join(" and ")
    };
    match error.kind() {
        ErrorKind::MissingRequiredArgument => {
            format!("missing field {}", named(ContextKind::InvalidArg))
        }
        ErrorKind::ArgumentConflict => format!(
            "{} cannot be combined with {}: remove one",
            named(ContextKind::InvalidArg),
            named(ContextKind::PriorArg)
        ),
        kind => kind.to_string(),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    fn read(keys: &str) -> Result<Vec<OsString>, String> {
        let layer = Layer::from_toml(&format!("id = 'gw-1'\n[service.door]\n{keys}"))?;
        let dir = Path::new("/etc/mqraft");
        let definition = Definition::of(&layer.services[0], dir, &layer);
        Ok(definition.map_err(|it| it.to_string())?.arguments)
    }

    #[test]
    fn keys_become_flags_and_the_command_comes_last() {
        assert_eq!(
            read("command = ['bin/door', '--port', 80]\non-demote = '--x y'\ncert = 'door.pem'")
                .unwrap(),
            [
                "--cert=/etc/mqraft/door.pem",
                "--on-demote=--x y",
                "--",
                "/etc/mqraft/bin/door",
                "--port",
                "80"
            ]
        );
        let checks =
            read("unit = 'door'\ncheck = ['true', 'tcp://door:80']\npriority = 7").unwrap();
        assert_eq!(
            checks,
            [
                "--check=true",
                "--check=tcp://door:80",
                "--priority=7",
                "--unit=door"
            ]
        );
        let line = read("command = 'door | tee log'").unwrap();
        assert_eq!(line, ["--", "sh", "-c", "door | tee log"]);
    }

    #[test]
    fn a_mistake_is_named_with_its_line_and_its_remedy() {
        for (keys, line, words) in [
            ("command = 'x'\ngrase = '1s'", 4, "write `grace`"),
            ("on_demote = 'x'", 3, "write `on-demote`"),
            ("comand = 'x'", 3, "write `command`"),
            ("once = true", 3, "the keys are "),
            ("metric = 1", 3, "move it above the first table"),
            ("command = 'x'\ngrace = 5", 4, "`grace`: 5 has no unit"),
            ("grace = ['1s']", 3, "`grace`: write one text"),
            ("grace = true", 3, "`grace`: write one text"),
            ("on-outage = 'go'", 3, "write one of stop, keep"),
            ("unit = 'a'\ncommand = 'x'", 2, "cannot be combined with"),
            ("unit = 'a'\nuser = 'pi'", 2, "cannot be combined with"),
            (
                "env = { MQRAFT_ID = 'a' }",
                3,
                "mqraft sets or reads MQRAFT_ID",
            ),
            ("env = ['A']", 3, "write NAME=VALUE"),
            ("node-user = 0", 3, "unknown field"),
            (
                "command = 'x'\nsync-dir = 'd'\nenv-file = 'd/e'",
                2,
                "lies in `sync-dir`",
            ),
            (
                "command = 'x'\nsync-dir = 'd'\ndirectory = 'd/e'",
                2,
                "lies below `sync-dir`",
            ),
            ("command = []", 3, "`command`: write a shell line"),
            ("command = \"a\\u0000\"", 3, "has a NUL"),
            ("grace = '1s'", 2, "missing field `command`"),
            ("command = 'x'\ngrace = '5s'\nttl = '1s'", 2, "too short"),
        ] {
            let why = read(keys).unwrap_err();
            let place = format!("line {line}: [service.door]: ");
            assert!(why.starts_with(&place) && why.contains(words), "{why}");
        }
    }

    #[test]
    fn variables_may_not_come_from_the_directory_of_another_service() {
        let check = |file: &str| {
            let text = format!("[service.a]\nsync-dir = 'd'\n[service.b]\nenv-file = '{file}'");
            let all = Layer::from_toml(&text).unwrap().services;
            check_env_file(&all[1], &all, Path::new("/no/such"))
        };
        let why = check("d/b.env").unwrap_err();
        assert!(
            why.to_string()
                .starts_with("line 4: [service.b]: `env-file`"),
            "{why}"
        );
        assert_eq!(check("d.env"), Ok(()));
    }

    #[test]
    fn only_the_place_and_the_checks_change_while_the_program_runs() {
        let define = |keys: &str| {
            let layer = Layer::from_toml(&format!("[service.door]\n{keys}")).unwrap();
            Definition::of(&layer.services[0], Path::new("/"), &layer).unwrap()
        };
        let (plain, notifies) = ("command = ['x']", "command = ['x']\ncheck = 'notify'");
        for (old, new, is_live) in [
            (
                plain,
                "command = ['x']\npriority = 1\nfailback = '1s'\nrequires = 'true'",
                true,
            ),
            (plain, "command = ['x', '--priority=1']", false),
            (plain, "command = ['x']\ngrace = '1s'", false),
            (plain, notifies, false),
            (
                notifies,
                "command = ['x']\ncheck = ['notify', 'true']",
                true,
            ),
            (
                notifies,
                "command = ['x']\ncheck = 'notify'\ncheck-interval = '1s'",
                false,
            ),
        ] {
            assert_eq!(define(old).takes_live(&define(new)), is_live, "{new}");
        }
    }

    #[test]
    fn a_service_needs_a_name_and_may_have_that_of_a_setting() {
        for text in ["[service]\ncommand = 'x'", "\nservice = 'x'"] {
            let why = Layer::from_toml(text).unwrap_err();
            assert!(why.starts_with("line 2: a service needs a name"), "{why}");
        }
        let why = Layer::from_toml("[services.door]").unwrap_err();
        assert!(why.contains("write `service`"), "{why}");
        let layer = Layer::from_toml("[service.broker]\ncommand = 'x'").unwrap();
        assert_eq!(layer.services[0].name, "broker");
    }
}
