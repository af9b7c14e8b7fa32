//! What is wrong with a service that would start: see [`Hazard`].

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use host::process::surroundings::Surroundings;
use raft_over_mqtt::__private::input;
use rustix::process::geteuid;

use super::all_shell_lines;
use super::invocations::{self, Invocation};
use crate::service::args::resources::resolved;
use crate::service::config::{Hazard, HazardKind};
use crate::service::settings::Settings;
use crate::service::{kind, ownership};
use crate::settings::Layer;

/// The variables that tell a program where to load code from.
const CODE_PATHS: [&str; 8] = [
    "PATH",
    "LD_PRELOAD",
    "LD_LIBRARY_PATH",
    "BASH_ENV",
    "PYTHONPATH",
    "NODE_PATH",
    "PERL5LIB",
    "CLASSPATH",
];

/// All hazards, as the machine is now. `of_units` has the command lines that the service's units run as root.
pub(crate) fn find(settings: &Settings, of_units: &[String]) -> Vec<Hazard> {
    let found = [
        ambiguous_sync_dir(settings),
        nested_sync_dir(settings),
        docker_client(settings),
        unsafe_root(settings, of_units),
    ];
    found.into_iter().flatten().collect()
}

/// Why root must not start the program, if another user has become able to change it. A section that was unsafe when
/// its node started keeps running, so that an upgrade stops no service. May block.
pub(crate) fn newly_unsafe(settings: &Settings) -> Option<String> {
    let was_safe = &settings.resolver.as_ref()?.was_safe;
    let found = unsafe_root(settings, &[]);
    let was_safe = was_safe.fetch_or(found.is_none(), Ordering::Relaxed);
    found.filter(|_| was_safe).map(|hazard| hazard.why)
}

fn ambiguous_sync_dir(settings: &Settings) -> Option<Hazard> {
    let written = settings
        .resolver
        .as_ref()?
        .account
        .relative_sync_dir
        .as_ref()?;
    let copied = settings.resources.directory()?;
    let working = Surroundings::current().directory.clone()?;
    let why = format!(
        "`sync-dir` is relative to the configuration file, so {} is copied, and not {} in the program's directory: write the full path",
        copied.display(),
        working.join(written).display()
    );
    // As in `directory = "app"` with `sync-dir = "app/data"`.
    (!copied.starts_with(resolved(&working))).then_some(Hazard {
        kind: HazardKind::Misleading,
        key: Some("sync-dir".to_owned()),
        why,
        example: None,
    })
}

/// The outer service's move would roll the inner one's files back.
fn nested_sync_dir(settings: &Settings) -> Option<Hazard> {
    let (own, files) = (
        settings.resources.directory()?,
        settings.resources.sync_settings()?,
    );
    let is_copied = |dir: &Path| {
        dir.strip_prefix(&own).is_ok_and(|below| {
            dir != own && !below.ancestors().any(|it| files.leaves_out(it, true))
        })
    };
    let all = sync_dirs(
        settings,
        settings.resolver.as_ref()?.account.section_in.as_deref(),
    );
    let (other, _) = all
        .iter()
        .find(|(name, dir)| *name != settings.name && is_copied(dir))?;
    Some(Hazard {
        kind: HazardKind::Misleading,
        key: Some("sync-dir".to_owned()),
        why: format!(
            "`sync-dir` contains that of service {other:?}, whose files a move would replace: separate them, or name it in `sync-exclude`"
        ),
        example: None,
    })
}

/// A signal reaches only Docker's client. Podman's containers are processes of the service, and end with it.
fn docker_client(settings: &Settings) -> Option<Hazard> {
    let demotion = settings.on_demote.as_deref().unwrap_or_default();
    if demotion.to_string_lossy().contains("docker") {
        return None;
    }
    let instead = |it: &Invocation| kind::instead_of_docker(&it.words, &settings.name);
    let (remedy, example) = of_command(settings).iter().find_map(instead)?;
    Some(Hazard {
        kind: HazardKind::Misleading,
        why: format!(
            "`command` starts a Docker container, which outlives a stop of the service, and may run twice after a move: {remedy}"
        ),
        key: None,
        example: Some(example),
    })
}

fn unsafe_root(settings: &Settings, of_units: &[String]) -> Option<Hazard> {
    let account = &settings.resolver.as_ref()?.account;
    if !geteuid().is_root() || account.allow_unsafe_root {
        return None;
    }
    let synced = sync_dirs(settings, account.section_in.as_deref());
    let env_file = account.env_file.clone().map(|file| ("env-file", file));
    let mut files = code(settings, of_units).into_iter().chain(env_file);
    let of_file = files.find_map(|(key, file)| {
        let steps = ownership::steps(&file);
        let is_on_the_way = |dir: &Path| steps.iter().any(|step| step.path.starts_with(dir));
        let file = std::path::absolute(&file).unwrap_or(file);
        let file = file.display();
        if let Some((service, _)) = synced.iter().find(|(_, dir)| is_on_the_way(dir)) {
            let why = format!(
                "`{key}`: {file} lies in `sync-dir` of service {service:?}, where each holder of the cluster key can change it"
            );
            return Some(Hazard::unsafe_root(Some(key), &why, "keep it elsewhere, name another `user`", Some(service.clone())));
        }
        let why = format!("`{key}`: root uses {file}, but {}", ownership::first_open(&steps)?);
        Some(Hazard::unsafe_root(Some(key), &why, "let only root write there, name another `user`", None))
    });
    of_file.or_else(|| {
        // Root writes the cluster's files to wherever such a link leads.
        let steps = ownership::steps(&settings.resources.sync_settings()?.path);
        let open = ownership::first_open(ownership::up_to_last_link(&steps))?;
        let why = format!("`sync-dir`: root follows a link to it, but {open}");
        Some(Hazard::unsafe_root(
            Some("sync-dir"),
            &why,
            "write the path without the link",
            None,
        ))
    })
}

/// The files that the service's commands run or load, each with its key.
fn code(settings: &Settings, of_units: &[String]) -> Vec<(&'static str, PathBuf)> {
    let mut lines = all_shell_lines(settings);
    lines.extend(of_units.iter().map(|line| ("unit", OsStr::new(line))));
    let of_lines = lines
        .into_iter()
        .map(|(key, line)| (key, of_words(["sh".as_ref(), "-c".as_ref(), line])));
    let mut files = Vec::new();
    for (key, commands) in [("command", of_command(settings))]
        .into_iter()
        .chain(of_lines)
    {
        files.extend(
            commands
                .iter()
                .flat_map(Invocation::code)
                .map(|file| (key, file)),
        );
    }
    let surroundings = Surroundings::current().clone();
    for name in CODE_PATHS {
        let paths = surroundings.variables.get(name).into_iter().flatten();
        let paths = paths
            .flat_map(|paths| paths.split(':'))
            .filter(|it| it.contains('/'));
        files.extend(paths.map(|path| ("env", path.into())));
    }
    // On a standby, a working directory in `sync-dir` may not exist yet.
    let working = surroundings.directory.filter(|_| {
        settings
            .resolver
            .as_ref()
            .is_some_and(|it| it.account.directory.is_some())
    });
    let in_working = |(key, file)| {
        (
            key,
            working.clone().unwrap_or_default().join::<PathBuf>(file),
        )
    };
    files.into_iter().map(in_working).collect()
}

fn of_command(settings: &Settings) -> Vec<Invocation> {
    of_words(settings.command.iter().map(AsRef::as_ref))
}

fn of_words<'a>(words: impl IntoIterator<Item = &'a OsStr>) -> Vec<Invocation> {
    let words = words
        .into_iter()
        .map(|word| word.to_string_lossy().into_owned());
    let variables = Surroundings::current().variables.clone().into_iter();
    let variables = variables.filter_map(|(name, value)| Some((name, value?)));
    invocations::of_words(&Vec::from_iter(words), variables.collect())
}

/// The `sync-dir` of this service and of the others in its configuration file, each with its service.
fn sync_dirs(settings: &Settings, file: Option<&Path>) -> Vec<(String, PathBuf)> {
    let own = settings.resources.directory();
    let mut dirs = Vec::from_iter(own.map(|dir| (settings.name.clone(), dir)));
    // A pipe cannot be read twice.
    if let Some(file) = file.filter(|file| file.is_file())
        && let Ok(text) = input::read_text(file)
        // Parsing costs each service memory.
        && text.contains("sync-dir")
        && let Ok(layer) = Layer::from_toml(&text)
    {
        for section in &layer.services {
            let of_section = section.texts("sync-dir").iter();
            dirs.extend(of_section.map(|dir| {
                (
                    section.name.clone(),
                    resolved(&file.with_file_name("").join(dir)),
                )
            }));
        }
    }
    dirs
}
