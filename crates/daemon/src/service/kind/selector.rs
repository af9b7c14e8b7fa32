//! Which containers a command line of `docker`, `podman` or Compose stands for.
//!
//! An engine does not record who has started a container, and a failover starts many services at the same moment. So
//! the time of its start does not tell whose a container is, but the command does. A container that a command merely
//! mentions, as `docker exec db` and `--link db` do, is not selected.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use host::escape::for_shell;
use serde::{Deserialize, Serialize};

/// The files that Compose looks for.
const COMPOSE_FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];

/// Options of an engine, before its verb or after `run`, that take no value.
const RUN_SWITCHES: &str = "-d -i -t -P -q -D --debug --detach --interactive --tty --rm --rmi --init --privileged \
    --read-only --publish-all --no-healthcheck --oom-kill-disable --sig-proxy --quiet --replace --no-hosts --env-host \
    --disable-content-trust --use-api-socket";

/// Options that take a value: of Compose before its verb, and after any verb but an engine's `run`.
const COMPOSE_OPTIONS: &str = "-f --file -p --project-name --project-directory --env-file --profile --ansi --progress \
    --parallel --log-level -H --host -c --context";
const VERB_OPTIONS: &str = "-t --time --timeout -s --signal --scale --pull --rmi --exit-code-from --wait-timeout --no-attach";

pub(super) type Variables = BTreeMap<String, String>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Selector {
    pub(super) engine: String,
    pub(super) target: Target,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Target {
    /// By name or id.
    Named(String),
    /// `run` without a name. `options` are its variables and mounts.
    Unnamed {
        image: String,
        command: Vec<String>,
        options: Vec<String>,
    },
    /// A project of Compose. `name` is `None` if it has variables, and no `services` means all.
    Project {
        name: Option<String>,
        dir: PathBuf,
        file: PathBuf,
        services: Vec<String>,
    },
}

/// A container as its engine describes it.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Inspected {
    pub(super) id: String,
    name: String,
    config: Config,
    host_config: serde_json::Value,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Config {
    image: String,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    labels: Option<Variables>,
}

impl Inspected {
    pub(super) fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    /// The policy by which the engine starts the container by itself, if it has one.
    pub(super) fn restart_policy(&self) -> Option<&str> {
        let policy = self.host_config["RestartPolicy"]["Name"].as_str();
        policy.filter(|policy| !matches!(*policy, "" | "no" | "never"))
    }

    fn compose_label(&self, key: &str) -> Option<&str> {
        let labels = self.config.labels.as_ref()?;
        labels
            .get(&format!("com.docker.compose.{key}"))
            .map(String::as_str)
    }

    fn has_option(&self, option: &String) -> bool {
        let mut mounts = self.host_config["Binds"].as_array().into_iter().flatten();
        self.config.env.iter().flatten().any(|it| it == option) || mounts.any(|it| it == option)
    }
}

impl Target {
    pub(super) fn has_name(&self) -> bool {
        !matches!(self, Target::Unnamed { .. })
    }

    pub(super) fn matches(&self, container: &Inspected) -> bool {
        let label = |key| container.compose_label(key);
        match self {
            Target::Named(name) => {
                container.name() == name || name.len() >= 12 && container.id.starts_with(name)
            }
            Target::Unnamed {
                image,
                command,
                options,
            } => {
                // Engines make up names such as `eager_turing`.
                container.name().matches('_').count() == 1
                    && label("project").is_none()
                    && container.config.image == *image
                    && (command.is_empty() || container.config.cmd.as_ref() == Some(command))
                    && options.iter().all(|option| container.has_option(option))
            }
            Target::Project {
                name,
                dir,
                file,
                services,
            } => {
                let first_file =
                    label("project.config_files").and_then(|files| files.split(',').next());
                let is_same_file = |other: &str| {
                    Path::new(other).file_name() == file.file_name()
                        || is_usual(other.as_ref()) && is_usual(file)
                };
                name.as_deref()
                    .is_none_or(|name| label("project") == Some(name))
                    && label("project.working_dir")
                        .map_or(name.is_some(), |other| resolved(other.as_ref()) == *dir)
                    && first_file.is_none_or(is_same_file)
                    && (services.is_empty()
                        || services.iter().any(|it| label("service") == Some(it)))
            }
        }
    }
}

/// The containers that a process starts or stops, with these arguments in this directory.
pub(super) fn of_command(words: &[&str], dir: &Path, variables: &Variables) -> Vec<Selector> {
    let [program, rest @ ..] = words else {
        return Vec::new();
    };
    let program = base_name(program);
    let (engine, targets) = match program {
        "docker" | "podman" => (program, of_engine(rest, dir, variables)),
        "docker-compose" | "podman-compose" => {
            // Docker passes its own arguments on to the plugin.
            let rest = rest.trim_prefix(&["compose"]);
            (
                program.trim_end_matches("-compose"),
                Vec::from_iter(of_compose(rest, dir, variables)),
            )
        }
        "conmon" => {
            let id = rest
                .windows(2)
                .filter(|pair| pair[0] == "-c" && !rest.contains(&"-e"));
            (
                "podman",
                id.map(|pair| Target::Named(pair[1].to_owned())).collect(),
            )
        }
        _ if program.starts_with("python") => {
            return of_command(split_options(rest, |_| false).1, dir, variables);
        }
        _ => return Vec::new(),
    };
    let host = variables.get("DOCKER_HOST");
    if host.is_some_and(|host| !host.is_empty() && !host.starts_with("unix:")) {
        return Vec::new();
    }
    let selector = |target| Selector {
        engine: engine.to_owned(),
        target,
    };
    targets.into_iter().map(selector).collect()
}

/// As [`of_command`], for a line of a unit file. systemd shows that without its quotes, and it may be a shell's.
pub(super) fn of_line(line: &str, dir: &Path, variables: &Variables) -> Vec<Selector> {
    let expand = |line: String, (name, value): (&String, &String)| {
        line.replace(&format!("${{{name}}}"), value)
            .replace(&format!("${name} "), &format!("{value} "))
    };
    let line = variables.iter().fold(format!("{line} "), expand);
    let (mut dir, mut selectors) = (dir.to_owned(), Vec::new());
    for command in line.split([';', '&', '|']) {
        let words = command
            .split_whitespace()
            .map(|word| word.trim_matches(['"', '\'']));
        let words = words.skip_while(|word| {
            word.starts_with('-') || ["sh", "bash", "env", "exec"].contains(&base_name(word))
        });
        match &words
            .take_while(|word| !word.contains('>'))
            .collect::<Vec<_>>()[..]
        {
            ["cd", other] => dir.push(other),
            words => selectors.extend(of_command(words, &dir, variables)),
        }
    }
    selectors
}

/// If these words have Docker's daemon start a container for the service `name`: the remedy, and the lines to use.
pub(crate) fn instead_of_docker(words: &[String], name: &str) -> Option<(&'static str, String)> {
    let words = Vec::from_iter(words.iter().map(String::as_str));
    let (program, rest) = words.split_first()?;
    let (_, verb) = split_options(rest, |name| !is_listed(RUN_SWITCHES, name));
    let as_container = |first: String, container: &str| {
        let (name, container) = (for_shell(name), for_shell(container));
        let lines = format!("{first}mqraft service add {name} --container {container}");
        Some((
            "create the container once, and name it in `container`",
            lines,
        ))
    };
    match (base_name(program), verb.trim_prefix(&["container"]), rest) {
        ("docker", ["run", rest @ ..], _) => {
            let (options, image) = split_options(rest, |name| !is_listed(RUN_SWITCHES, name));
            let own_name = options.values("--name").next();
            let mut create = vec!["docker", "create"];
            create.extend(
                own_name
                    .is_none()
                    .then_some(["--name", name])
                    .into_iter()
                    .flatten(),
            );
            create.extend(without_run_options(&rest[..rest.len() - image.len()]));
            let create = Vec::from_iter(create.iter().chain(image).map(|word| for_shell(word)));
            as_container(create.join(" ") + "\n", own_name.unwrap_or(name))
        }
        ("docker", ["start" | "restart", rest @ ..], _) => {
            as_container(String::new(), operands(rest).first()?)
        }
        ("docker", ["compose", rest @ ..], _) | ("docker-compose", _, rest) => {
            let verb = split_options(rest, |name| is_listed(COMPOSE_OPTIONS, name))
                .1
                .first()?;
            let line = format!("mqraft service add {0} --unit {0}", for_shell(name));
            is_listed("up start restart run", verb).then_some((
                "run Compose from a systemd unit, and name that in `unit`",
                line,
            ))
        }
        _ => None,
    }
}

/// The options of `docker run` without those that `docker create` lacks, or that go against mqraft.
fn without_run_options<'a>(options: &[&'a str]) -> Vec<&'a str> {
    let mut kept = Vec::new();
    let mut options = options.iter().copied();
    while let Some(option) = options.next() {
        match option.split('=').next().unwrap_or_default() {
            "--restart" if option == "--restart" => drop(options.next()),
            "--rm" | "-d" | "--detach" | "--sig-proxy" | "--restart" => {}
            "-dit" | "-itd" | "-dt" | "-td" => kept.push("-it"),
            _ => kept.push(option),
        }
    }
    kept
}

/// Reads assignments such as `NAME=value`.
pub(super) fn parse_variables<'a>(lines: impl Iterator<Item = &'a str>) -> Variables {
    let plain = |text: &str| text.trim().trim_matches(['"', '\'']).to_owned();
    let pairs = lines.filter_map(|line| line.split_once('='));
    pairs
        .map(|(name, value)| (plain(name), plain(value)))
        .collect()
}

fn of_engine(words: &[&str], dir: &Path, variables: &Variables) -> Vec<Target> {
    let (options, words) = split_options(words, |name| !is_listed(RUN_SWITCHES, name));
    match words.trim_prefix(&["container"]) {
        _ if options.is_remote() => Vec::new(),
        ["compose", rest @ ..] => Vec::from_iter(of_compose(rest, dir, variables)),
        ["run", rest @ ..] => Vec::from_iter(of_run(rest)),
        ["start" | "stop", rest @ ..] => operands(rest).into_iter().map(Target::Named).collect(),
        _ => Vec::new(),
    }
}

fn of_run(words: &[&str]) -> Option<Target> {
    let (options, words) = split_options(words, |name| !is_listed(RUN_SWITCHES, name));
    if let Some(name) = options.values("--name").next() {
        return Some(Target::Named(name.to_owned()));
    }
    let (image, command) = words.split_first()?;
    let variables = options.values("-e --env").filter(|it| it.contains('='));
    let mounts = options
        .values("-v --volume")
        .filter(|it| it.contains(':') && !it.starts_with('.'));
    Some(Target::Unnamed {
        image: (*image).to_owned(),
        command: command.iter().copied().map(str::to_owned).collect(),
        options: variables.chain(mounts).map(str::to_owned).collect(),
    })
}

/// Finds the project's file, directory and name by the rules of Compose.
fn of_compose(words: &[&str], cwd: &Path, variables: &Variables) -> Option<Target> {
    let (options, words) = split_options(words, |name| is_listed(COMPOSE_OPTIONS, name));
    let (verb, rest) = words.split_first()?;
    if !is_listed("up start run stop down", verb) || options.is_remote() {
        return None;
    }
    let path = |names| options.values(names).next().map(|path| cwd.join(path));
    let variable = |name: &str, dir: &Path| {
        variables.get(name).cloned().or_else(|| {
            let text = fs::read_to_string(path("--env-file").unwrap_or(dir.join(".env"))).ok()?;
            parse_variables(text.lines()).remove(name)
        })
    };
    let start = path("--project-directory").unwrap_or(cwd.to_owned());
    let mut usual = start
        .ancestors()
        .flat_map(|dir| COMPOSE_FILES.map(|name| dir.join(name)));
    let file = path("-f --file")
        .or_else(|| Some(cwd.join(variable("COMPOSE_FILE", &start)?.split(':').next()?)))
        .or_else(|| usual.find(|file| file.exists()))
        .unwrap_or(start.join(COMPOSE_FILES[0]));
    let dir = path("--project-directory").or(file.parent().map(Path::to_owned))?;
    let name = options
        .values("-p --project-name")
        .next()
        .map(str::to_owned)
        .or_else(|| variable("COMPOSE_PROJECT_NAME", &dir))
        .or_else(|| name_in_file(&file))
        .or_else(|| Some(dir.file_name()?.to_str()?.to_owned()));
    let is_dropped = |c: char| !c.is_ascii_alphanumeric() && !"-_".contains(c);
    Some(Target::Project {
        name: name
            .filter(|name| !name.contains('$'))
            .map(|name| name.to_lowercase().replace(is_dropped, "")),
        dir: resolved(&dir),
        file,
        services: operands(rest),
    })
}

fn name_in_file(file: &Path) -> Option<String> {
    let text = file.is_file().then(|| fs::read_to_string(file).ok())??;
    let name = text.lines().find_map(|line| line.strip_prefix("name:"))?;
    name.split_whitespace().next().map(str::to_owned)
}

/// Options with their values.
struct Options<'a>(Vec<(String, &'a str)>);

impl<'a> Options<'a> {
    fn values(&self, names: &'static str) -> impl Iterator<Item = &'a str> {
        self.0
            .iter()
            .filter(move |(name, _)| is_listed(names, name))
            .map(|(_, value)| *value)
    }

    fn is_remote(&self) -> bool {
        self.values("-H --host -c --context --url --connection")
            .any(|it| it != "default" && !it.starts_with("unix:"))
    }
}

/// The leading options, and the words after them.
fn split_options<'a>(
    mut words: &'a [&'a str],
    takes_value: impl Fn(&str) -> bool,
) -> (Options<'a>, &'a [&'a str]) {
    let mut options = Vec::new();
    while let [word, rest @ ..] = words
        && word.starts_with('-')
    {
        words = rest;
        let option = match (word.starts_with("--"), word.split_once('=')) {
            (true, Some((name, value))) => Some((name.to_owned(), Some(value))),
            (true, None) => takes_value(word).then(|| ((*word).to_owned(), None)),
            // Short options may share a word with each other and with a value, as in `-dp80:80`.
            (false, _) => word
                .char_indices()
                .skip(1)
                .take_while(|(_, c)| *c != '=')
                .find_map(|(at, c)| {
                    let (name, value) = (
                        format!("-{c}"),
                        word[at + c.len_utf8()..].trim_start_matches('='),
                    );
                    takes_value(&name).then_some((name, Some(value).filter(|it| !it.is_empty())))
                }),
        };
        if let Some((name, value)) = option {
            let value = value.or_else(|| words.split_off_first().copied());
            options.push((name, value.unwrap_or_default()));
        }
    }
    (Options(options), words)
}

/// The names after a verb, between which options may stand.
fn operands<'a>(mut words: &'a [&'a str]) -> Vec<String> {
    let mut names = Vec::new();
    while let [name, rest @ ..] = split_options(words, |name| is_listed(VERB_OPTIONS, name)).1 {
        names.push((*name).to_owned());
        words = rest;
    }
    names
}

fn is_listed(list: &str, word: &str) -> bool {
    list.split(' ').any(|other| other == word)
}

fn is_usual(file: &Path) -> bool {
    COMPOSE_FILES.iter().any(|name| file.ends_with(name))
}

fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn resolved(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_docker_client_is_answered_with_the_lines_to_use() {
        for (line, expected) in [
            (
                "/usr/bin/docker run --rm --restart always -v /srv:/srv app work --rm",
                Some(
                    "docker create --name door -v /srv:/srv app work --rm\nmqraft service add door --container door",
                ),
            ),
            (
                "docker container run -d --name=db app",
                Some("docker create --name=db app\nmqraft service add door --container db"),
            ),
            (
                "docker start -a db",
                Some("mqraft service add door --container db"),
            ),
            (
                "docker compose -f a.yml up",
                Some("mqraft service add door --unit door"),
            ),
            (
                "docker-compose up -d",
                Some("mqraft service add door --unit door"),
            ),
            ("docker compose logs -f", None),
            ("docker exec db true", None),
            ("podman run app", None),
        ] {
            let words = Vec::from_iter(line.split(' ').map(str::to_owned));
            let lines = instead_of_docker(&words, "door").map(|(_, lines)| lines);
            assert_eq!(lines.as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn a_command_selects_the_containers_that_it_starts_or_stops_and_no_others() {
        let plain = |name: &str, variable: &str| json!({"Name": name, "Config": {"Image": "app", "Cmd": ["--name", "db"], "Env": [variable]}});
        let composed = |project: &str, service: &str, file: &str| {
            json!({"Name": format!("/{project}-{service}"), "Config": {"Labels": {
                "com.docker.compose.project": project,
                "com.docker.compose.service": service,
                "com.docker.compose.project.working_dir": "/srv/Plant",
                "com.docker.compose.project.config_files": file,
            }}})
        };
        let all = json!([
            plain("/door", "LINE=1"),
            plain("/db", "LINE=1"),
            plain("/eager_turing", "LINE=1"),
            plain("/calm_bohr", "LINE=2"),
            composed("plant", "a", "docker-compose.yml"),
            composed("plant", "b", "/srv/Plant/compose.yaml,more.yml"),
            composed("plant", "c", "other.yml"),
            composed("trial", "a", "compose.yaml"),
        ]);
        let all: Vec<Inspected> = serde_json::from_value(all).unwrap();
        let variables = parse_variables(["WHO=door"].into_iter());
        for (line, expected) in [
            (
                "/usr/bin/docker run --rm --link db -dp80:80 --name door app",
                "door",
            ),
            ("podman container run -it --name=${WHO} app", "door"),
            ("docker run --rm -e LINE=1 app --name db", "eager_turing"),
            ("docker start -a $WHO", "door"),
            ("docker stop -t 3 door db", "door db"),
            ("docker exec db true", ""),
            ("docker -H ssh://other start db", ""),
            ("ssh other docker start db", ""),
            ("docker compose up -d", ""),
            (
                "/bin/sh -c cd Plant && docker compose up -d -t 5 >log 2>&1",
                "plant-a plant-b",
            ),
            (
                "python3 -s /bin/docker-compose -f Plant/other.yml down",
                "plant-c",
            ),
            (
                "docker compose --project-directory Plant up b -d",
                "plant-b",
            ),
            (
                "docker-compose -p trial --file=/srv/Plant/compose.yaml up",
                "trial-a",
            ),
            ("docker compose -f Plant/compose.yaml logs -f", ""),
        ] {
            let selectors = of_line(line, "/srv".as_ref(), &variables);
            let is_selected = |it: &&Inspected| selectors.iter().any(|one| one.target.matches(it));
            let names: Vec<_> = all
                .iter()
                .filter(is_selected)
                .map(Inspected::name)
                .collect();
            assert_eq!(names.join(" "), expected, "{line}");
        }
    }
}
