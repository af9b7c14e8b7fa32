//! The files that a command needs, read from its words.
//!
//! Of a shell line only the beginning is read: `cd` and `set`, and then one pipeline. Whatever follows may use files
//! that the line itself makes or mounts. So may a word with a variable, and a command with an alternative.

use std::path::{Path, PathBuf};

use host::process::program::{locate, may, must_exist};
use rustix::fs::Access;

/// The words that a shell does not look for as files.
pub(super) const OF_SHELL: &str = ". : alias bg break case cd command continue declare echo eval exit export false fg for function \
    getopts hash if jobs kill let local printf pwd read readonly return set shift source test time times trap true type \
    ulimit umask unalias unset until wait while";

/// The programs whose first argument is a script, without their version.
pub(super) const INTERPRETERS: [&str; 8] = [
    "sh", "bash", "dash", "python", "perl", "ruby", "php", "node",
];

/// The extensions of configuration files.
pub(super) const CONFIGURATIONS: [&str; 6] = [".conf", ".cfg", ".ini", ".toml", ".yaml", ".yml"];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// A path, or a name to look for in `PATH`.
    Program(PathBuf),
    Script(PathBuf),
    /// The file after `-c` or `--config`.
    Configuration(PathBuf),
    Directory(PathBuf),
}

impl Need {
    pub(super) fn of_command(words: &[String]) -> Vec<Need> {
        of_words(words, Path::new(""))
    }

    pub(super) fn of_line(line: &str) -> Vec<Need> {
        let (mut needs, mut dir) = (Vec::new(), PathBuf::new());
        let lists = line
            .split([';', '\n'])
            .filter(|list| !list.trim().is_empty());
        for pipeline in lists
            .take_while(|list| !list.contains("||"))
            .flat_map(|list| list.split("&&"))
        {
            match &literal_words(pipeline)[..] {
                [set, ..] if set == "set" => {}
                [cd, to] if cd == "cd" => {
                    dir.push(to);
                    needs.push(Need::Directory(dir.clone()));
                }
                _ => {
                    needs.extend(of_pipeline(pipeline, &dir));
                    break;
                }
            }
        }
        needs
    }

    /// Whether it is a name to look for in `PATH`.
    pub(super) fn is_in_path(&self) -> bool {
        matches!(self, Need::Program(name) if name.components().count() == 1)
    }

    /// `None` for a program that is not found in `PATH`.
    pub(super) fn path(&self) -> Option<PathBuf> {
        match self {
            Need::Program(name) if self.is_in_path() => locate(name.as_os_str()),
            Need::Program(path)
            | Need::Script(path)
            | Need::Configuration(path)
            | Need::Directory(path) => Some(path.clone()),
        }
    }

    pub(super) fn fault(&self) -> Option<String> {
        let (path, usable) = match self {
            Need::Program(name) => match must_exist(&[name.into()]) {
                Err(failure) => return Some(failure.to_string()),
                Ok(()) => (self.path()?, Ok(())),
            },
            Need::Script(path) | Need::Configuration(path) => {
                (path.clone(), may(path, Access::READ_OK))
            }
            Need::Directory(path) => (path.clone(), may(path, Access::EXEC_OK)),
        };
        let why = match usable.and_then(|()| path.metadata()) {
            Err(error) => error.to_string(),
            // A power cut leaves such files.
            Ok(file)
                if file.is_file() && file.len() == 0 && !matches!(self, Need::Configuration(_)) =>
            {
                "the file is empty".to_owned()
            }
            Ok(_) => return None,
        };
        Some(format!("{}: {why}", path.display()))
    }
}

fn of_pipeline(pipeline: &str, dir: &Path) -> Vec<Need> {
    let mut needs = Vec::new();
    for command in pipeline.split('|') {
        let words = literal_words(command);
        if words
            .first()
            .is_none_or(|word| OF_SHELL.split(' ').any(|own| own == word))
            || command.contains("()")
        {
            break;
        }
        needs.extend(of_words(&words, dir));
        // The next bar may be quoted, or be part of something else.
        if shlex::split(command).is_none() || command.contains(['(', '`', '{', '#']) {
            break;
        }
    }
    needs
}

/// The first words of a command, as far as the shell takes them literally.
fn literal_words(command: &str) -> Vec<String> {
    let is_literal = |word: &String| {
        word.chars()
            .all(|letter| letter.is_alphanumeric() || "/._-+=:, ".contains(letter))
    };
    shlex::Shlex::new(command).take_while(is_literal).collect()
}

fn of_words(words: &[String], dir: &Path) -> Vec<Need> {
    let [program, arguments @ ..] = words else {
        return Vec::new();
    };
    if program.starts_with('-')
        || program.starts_with("PATH=")
        || OF_SHELL.split(' ').any(|own| own == program)
    {
        return Vec::new();
    }
    if ["exec", "env"].contains(&program.as_str()) || program.contains('=') {
        return of_words(arguments, dir);
    }
    let name = program.rsplit('/').next().unwrap_or_default();
    let name = without_version(name);
    let script = match arguments {
        [flag, script, ..] if [("java", "-jar"), ("python", "-u")].contains(&(name, flag)) => {
            Some(script)
        }
        // Node.js adds a missing extension.
        [script, ..] if name == "node" => script.ends_with("js").then_some(script),
        [script, ..] if INTERPRETERS.contains(&name) => Some(script),
        _ => None,
    };
    let script = script.filter(|script| !script.starts_with(['-', '+']));
    let program = match program.contains('/') {
        true => dir.join(program),
        false => program.into(),
    };
    [Need::Program(program)]
        .into_iter()
        .chain(script.map(|script| Need::Script(dir.join(script))))
        .chain(configuration(arguments))
        .collect()
}

pub(super) fn without_version(program: &str) -> &str {
    program.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '.')
}

/// Only an absolute path counts, since a program may look for another anywhere. The file of a program that runs
/// another, as `docker run` and `ssh` do, may be elsewhere, so only options and paths may come before.
fn configuration(arguments: &[String]) -> Option<Need> {
    let mut words = arguments
        .iter()
        .flat_map(|word| word.splitn(2, '='))
        .take_while(|word| word.starts_with(['-', '/']));
    words.find(|word| ["-c", "--config"].contains(word))?;
    let is_file =
        |path: &&str| !path.contains(' ') && CONFIGURATIONS.iter().any(|end| path.ends_with(end));
    Some(Need::Configuration(words.next().filter(is_file)?.into()))
}

#[test]
fn a_line_needs_the_files_of_its_first_pipeline() {
    for (line, files) in [
        ("exec /opt/app --fast", "/opt/app"),
        (
            "set -e; cd /opt && A=1 python3 -u 'my app.py'",
            "/opt,python3,/opt/my app.py",
        ),
        ("sh reader | grep -E 'a|b' | publish", "sh,reader,grep"),
        ("mount /data && /data/app", "mount"),
        ("cd $HOME && ./app", ""),
        ("./app-$MQRAFT_NODE", ""),
        ("./new || ./old", ""),
        ("case x in a|b) ./app;; esac", ""),
        ("work () { ./app; }; work", ""),
        ("PATH=/opt app", ""),
        (": ; /mnt/app", ""),
        ("node server", "node"),
        ("nginx -c /etc/a.conf -g 'daemon off;'", "nginx,/etc/a.conf"),
        ("docker run app --config=/a.yml", "docker"),
        ("python3 -m http.server", "python3"),
    ] {
        let shown =
            |(Need::Program(path)
             | Need::Script(path)
             | Need::Configuration(path)
             | Need::Directory(path)): Need| { path.display().to_string() };
        let needs: Vec<String> = Need::of_line(line).into_iter().map(shown).collect();
        assert_eq!(needs.join(","), files, "{line}");
    }
}
