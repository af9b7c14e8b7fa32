//! `mqraft run --examine`: all that a start would look at, as the service's user and without changing anything.
//!
//! `config check`, `config reload`, `service add` and `service set` all rest on it.

use std::path::Path;

use host::process::program::must_exist;
use host::process::surroundings::Surroundings;
use host::process::user::own_account;
use raft_over_mqtt::__private::input::redact;

use super::needs::Need;
use super::{Subject, all_shell_lines, hazards, sync_dir};
use crate::exit::Failure;
use crate::service::args::RunArgs;
use crate::service::args::resources::resolved;
use crate::service::check::without_arguments;
use crate::service::config::{Remark, Report};
use crate::service::resolver::Resolver;
use crate::service::settings::{Settings, USUAL_DRIFT_PPM};
use crate::service::{kind, secrets};
use crate::settings::{Connection, Layer};

pub(crate) async fn examine(args: RunArgs, layer: &Layer) -> Report {
    let mut report = Report::default();
    report.lack = fill(&mut report, args, layer).await.err();
    report
}

async fn fill(report: &mut Report, args: RunArgs, layer: &Layer) -> Result<(), Remark> {
    if args.account.is_pending() {
        return Err(args
            .account
            .prepare(args.kind.is_outside())?
            .enter(&args)
            .into());
    }
    let resolver = Resolver::new(&args)?;
    resolver.refresh().await?;
    report.warnings = resolver.warnings();
    report
        .warnings
        .extend(secrets::warning(&args).map(|text| Remark::about("user", text)));
    let mut settings = args.clone().settings(layer)?;
    settings.resolver = Some(resolver.clone());
    report.hazards = hazards::find(&settings, &kind::lines_of_root(&settings.kind).await);
    Connection::resolve(layer)?;
    if let Some(files) = settings.resources.sync_settings()
        && let Some(why) = sync_dir::fault(&files, args.account.makes_sync_dir)
    {
        return Err(Failure::of_key("sync-dir", why).into());
    }
    settings
        .resources
        .find_interfaces()
        .map_err(|it| Remark::about("address", it.message))?;
    kind::find(&settings.kind).await?;
    let subject = Subject::with_lines(&settings, all_shell_lines(&settings));
    // The files of such a directory come with the service.
    if !resolver.is_in_sync_dir {
        must_exist(&settings.command).map_err(Failure::from)?;
        if let Some(lack) = subject.certain_lack().or_else(|| subject.likely_lack()) {
            return Err(lack);
        }
    }
    // The start of a unit may provide what it lacks.
    report
        .warnings
        .extend(kind::obstacle(&settings).await.map(Remark::of_program));
    report.warnings.extend(
        kind::other_starters(&settings.kind)
            .await
            .into_iter()
            .map(Remark::of_program),
    );
    report.values = values(&settings, &subject, &resolver)?;
    Ok(())
}

/// Arguments and the values of variables are left out, since any of them may be a secret.
fn values(
    settings: &Settings,
    subject: &Subject,
    resolver: &Resolver,
) -> Result<Vec<(String, String)>, Failure> {
    let shown = |path: &Path| resolved(path).display().to_string();
    let surroundings = Surroundings::current().clone();
    let mut values = vec![("user", own_account())];
    values.extend(
        surroundings
            .directory
            .iter()
            .map(|dir| ("directory", shown(dir))),
    );
    for (_, need) in subject.needs.iter().filter(|(key, _)| *key == "command") {
        let what = match need {
            Need::Program(_) => "program",
            Need::Script(_) => "script",
            Need::Configuration(_) => "configuration",
            Need::Directory(_) => continue,
        };
        // The interpreter of a virtual environment is a link, and goes by its own place.
        let with_own_name = |path: &Path| Some(resolved(path.parent()?).join(path.file_name()?));
        let path = need
            .path()
            .and_then(|path| with_own_name(&std::path::absolute(path).ok()?));
        values.extend(path.map(|path| (what, path.display().to_string())));
    }
    let is_read_only = rustix::fs::statvfs("/var")
        .is_ok_and(|it| it.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY));
    if is_read_only
        && resolver.account.node_user.is_none()
        && std::env::var_os("INVOCATION_ID").is_some()
    {
        values.push((
            "sandbox",
            "files are read-only, /tmp is private and /home is hidden, unless you set `user`"
                .to_owned(),
        ));
    }
    values.extend(settings.kind.unit.iter().map(|unit| ("unit", unit.clone())));
    values.extend(
        settings
            .kind
            .container
            .clone()
            .map(|name| ("container", name)),
    );
    values.extend(
        resolver
            .account
            .env_file
            .iter()
            .map(|file| ("env-file", shown(file))),
    );
    let names = resolver.variable_names();
    values.extend((!names.is_empty()).then(|| ("variables", names.join(" "))));
    let hooks = [
        ("on-promote", settings.kind.on_promote.clone()),
        (
            "on-demote",
            settings.on_demote.clone().filter(|it| !it.is_empty()),
        ),
        ("on-event", settings.on_event.clone().map(Into::into)),
    ];
    for (key, line) in hooks {
        values.extend(line.map(|line| {
            (
                key,
                format!("`{}`", without_arguments(&line.to_string_lossy())),
            )
        }));
    }
    values.extend(settings.checks.in_words());
    values.extend(
        settings
            .resources
            .addresses()
            .iter()
            .map(|it| ("address", it.to_string())),
    );
    values.extend(
        settings
            .resources
            .directory()
            .map(|dir| ("sync-dir", shown(&dir))),
    );
    values.extend(
        settings
            .candidacy
            .iter()
            .map(|it| ("priority", it.priority.to_string())),
    );
    let timing = settings.timing(USUAL_DRIFT_PPM)?;
    values.extend([
        ("grace", format!("{:?}", timing.grace)),
        ("ttl", format!("{:?}", timing.ttl)),
    ]);
    let owned = |(key, value): (&str, String)| (key.to_owned(), redact(&value).into_owned());
    Ok(values.into_iter().map(owned).collect())
}
