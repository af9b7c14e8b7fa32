//! All commands that a shell line may run, as far as its words show them.
//!
//! `needs.rs` must never name a file that is not needed. This file errs the other way, and also reads commands that
//! may not be reached.

use std::collections::BTreeMap;
use std::path::PathBuf;

use host::process::program::{interpreter_of, locate};

use super::needs::{CONFIGURATIONS, INTERPRETERS, OF_SHELL, without_version};

/// Words that stand before a command, and run it.
const PREFIXES: &str = "! { if then elif else while until do exec env command time nohup setsid nice ionice chrt \
    taskset stdbuf timeout flock sudo busybox";

const SHELLS: [&str; 3] = ["sh", "bash", "dash"];

/// Programs that run code from the working directory.
const RUN_DIRECTORY: [&str; 6] = ["npm", "npx", "yarn", "make", "uv", "poetry"];

/// The options of interpreters whose value is the next word, and whether that value names code.
const OPTIONS_WITH_VALUE: [(&str, &str, bool); 7] = [
    ("python", "-W -X --check-hash-based-pycs", false),
    ("node", "-r --require --import --loader --env-file", true),
    ("perl", "-I", true),
    ("ruby", "-I -r", true),
    ("php", "-d", false),
    ("java", "-cp -classpath --class-path -p --module-path", true),
    ("bash", "--rcfile --init-file", true),
];

/// One command, without the words before it.
#[derive(Debug)]
pub(super) struct Invocation {
    /// Relative to the service's working directory.
    dir: PathBuf,
    /// Never empty.
    pub(super) words: Vec<String>,
}

/// The state of a shell while its line is read.
#[derive(Default)]
struct Reader {
    dir: PathBuf,
    variables: BTreeMap<String, String>,
    found: Vec<Invocation>,
}

/// The commands that these words run: several if they are those of a shell.
pub(super) fn of_words(words: &[String], variables: BTreeMap<String, String>) -> Vec<Invocation> {
    let mut reader = Reader {
        variables,
        ..Reader::default()
    };
    reader.read_words(words);
    reader.found
}

impl Reader {
    fn read_line(&mut self, line: &str) {
        for command in split_commands(line) {
            let words = shlex::Shlex::new(command).map(|word| self.expand(word));
            self.read_words(&words.collect::<Vec<_>>());
        }
    }

    fn read_words(&mut self, mut words: &[String]) {
        while let [word, rest @ ..] = words {
            if let Some((name, value)) = word
                .split_once('=')
                .filter(|_| !word.starts_with(['-', '/']))
            {
                self.variables
                    .insert(name.to_owned(), self.expand(value.to_owned()));
            } else if base_name(word) == "flock" {
                let file = rest.iter().position(|it| it.contains(['/', '.']));
                words = &rest[file.map_or(0, |at| at + 1)..];
                continue;
            } else if !is_prefix(word) {
                break;
            }
            words = rest;
        }
        let is_line_flag =
            |word: &str| word.starts_with('-') && !word.starts_with("--") && word.contains('c');
        let shell_line = || {
            let shell = base_name(words.first()?);
            let Arguments {
                options, script, ..
            } = Arguments::of(shell, &words[1..]);
            script.filter(|_| SHELLS.contains(&shell) && options.into_iter().any(is_line_flag))
        };
        match words {
            [] => {}
            [cd, to, ..] if cd == "cd" => self.dir.push(to),
            _ if let Some(line) = shell_line() => self.read_line(line),
            _ => self.found.push(Invocation {
                dir: self.dir.clone(),
                words: words.to_vec(),
            }),
        }
    }

    /// Replaces a known variable at the beginning of a word.
    fn expand(&self, word: String) -> String {
        let (first, rest) = word.split_at(word.find('/').unwrap_or(word.len()));
        let name = first
            .strip_prefix('$')
            .map(|name| name.trim_matches(['{', '}']));
        match name.and_then(|name| self.variables.get(name)) {
            Some(value) => format!("{value}{rest}"),
            None => word,
        }
    }
}

/// Whether a word runs the words after it, or is an option or a number of such a word.
fn is_prefix(word: &str) -> bool {
    word.starts_with(|letter: char| letter == '-' || letter.is_ascii_digit()) && !word.contains('/')
        || word == "export"
        || PREFIXES.split(' ').any(|prefix| prefix == base_name(word))
}

/// Splits a line at the operators that are not quoted.
fn split_commands(line: &str) -> impl Iterator<Item = &str> {
    let (mut quote, mut is_escaped) = (None, false);
    line.split(move |letter| {
        match (std::mem::take(&mut is_escaped), quote, letter) {
            (true, ..) => {}
            (_, None | Some('"'), '\\') => is_escaped = true,
            (_, None, '\'' | '"') => quote = Some(letter),
            (_, None, _) => return ";&|\n()`".contains(letter),
            (_, Some(open), _) => quote = quote.filter(|_| letter != open),
        }
        false
    })
}

fn base_name(word: &str) -> &str {
    word.rsplit('/').next().unwrap_or(word)
}

/// The arguments of an interpreter, up to its script.
#[derive(Default)]
struct Arguments<'a> {
    options: Vec<&'a str>,
    /// The values of options that name code.
    code: Vec<&'a str>,
    script: Option<&'a str>,
}

impl<'a> Arguments<'a> {
    fn of(interpreter: &str, words: &'a [String]) -> Arguments<'a> {
        let (mut found, mut words) = (Arguments::default(), words.iter().map(String::as_str));
        while let Some(word) = words.next() {
            if !word.starts_with(['-', '+']) {
                found.script = Some(word);
                break;
            }
            found.options.push(word);
            let is_listed = |(name, options, _): &&(&str, &str, bool)| {
                *name == interpreter && options.split(' ').any(|option| option == word)
            };
            // As in `bash -euo pipefail`.
            let names_setting = SHELLS.contains(&interpreter)
                && !word.starts_with("--")
                && word.ends_with(['o', 'O']);
            match OPTIONS_WITH_VALUE.iter().find(is_listed) {
                Some((.., true)) => found
                    .code
                    .extend(words.next().into_iter().flat_map(|it| it.split(':'))),
                Some(_) => drop(words.next()),
                None if names_setting => drop(words.next()),
                None => {}
            }
        }
        found
    }
}

impl Invocation {
    /// The files and directories whose contents decide what it does: its program, script and configuration.
    pub(super) fn code(&self) -> Vec<PathBuf> {
        let (program, arguments) = (&self.words[0], &self.words[1..]);
        let name = without_version(base_name(program));
        let file = match program.contains('/') {
            true => Some(self.dir.join(program)),
            false if OF_SHELL.split(' ').any(|own| own == program) => None,
            false => locate(program.as_ref()),
        };
        let interpreter = file.as_deref().and_then(interpreter_of);
        let Arguments {
            options,
            code,
            script,
        } = Arguments::of(name, arguments);
        let script = if RUN_DIRECTORY.contains(&name)
            || name == "python" && options.iter().any(|it| ["-m", "-c"].contains(it))
        {
            Some(".")
        } else if INTERPRETERS.contains(&name)
            || ["java", "source"].contains(&name)
            || program == "."
        {
            script
        } else {
            None
        };
        let words = Vec::from_iter(arguments.iter().flat_map(|word| word.splitn(2, '=')));
        let configurations = words.windows(2).filter(|pair| {
            ["-c", "--config"].contains(&pair[0])
                && CONFIGURATIONS.iter().any(|end| pair[1].ends_with(end))
        });
        let named = code
            .into_iter()
            .chain(script)
            .chain(configurations.map(|pair| pair[1]));
        let named = named.filter(|word| !word.contains('$'));
        let named = named.map(|word| self.dir.join(word));
        file.into_iter().chain(interpreter).chain(named).collect()
    }
}

#[test]
fn code_is_found_behind_operators_variables_and_wrappers() {
    for (line, files) in [
        (
            "true; cd /d && ./app 2>&1 | /bin/none",
            "/d/./app /bin/none",
        ),
        ("dir=/d\nexec nice -n 5 $dir/app --log /d/log", "/d/app"),
        ("if test -e /d/x; then . /d/env; fi", "/d/env"),
        ("flock -n /run/lock timeout 5s /d/app", "/d/app"),
        (
            "/x/bash -ec 'cd /d; /x/python3.11 -u -m app'",
            "/x/python3.11 /d/.",
        ),
        (
            "/x/python3 -W ignore -X utf8 /d/app.py /d/data",
            "/x/python3 /d/app.py",
        ),
        ("/x/bash -euo pipefail /d/run.sh", "/x/bash /d/run.sh"),
        ("/x/bash -o pipefail -c /d/app", "/d/app"),
        (
            "/x/node -r /d/hook.js /d/app.js",
            "/x/node /d/hook.js /d/app.js",
        ),
        ("/x/java -jar /d/app.jar", "/x/java /d/app.jar"),
        ("/x/app --config=app.yml", "/x/app app.yml"),
        ("echo 'a; /d/text' > /d/log", ""),
    ] {
        let words = ["sh", "-c", line].map(str::to_owned);
        let code = of_words(&words, BTreeMap::new())
            .into_iter()
            .flat_map(|it| it.code());
        let code = Vec::from_iter(code.map(|path| path.display().to_string()));
        assert_eq!(code.join(" "), files, "{line}");
    }
}
