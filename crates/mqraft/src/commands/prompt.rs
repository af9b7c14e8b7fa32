//! Finds the search path, the directory and the user that a command needs from the shell in which it was typed.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{env, iter};

/// The search path of a systemd unit.
const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Files that tools such as `npm start` look for in the working directory.
const PROJECT_FILES: [&str; 5] = [
    "package.json",
    "pyproject.toml",
    "requirements.txt",
    "Cargo.toml",
    ".env",
];

/// How much of a script is searched for the programs that it calls.
const SCRIPT_BYTES: u64 = 16 << 10;

/// The shell's search path, in which a virtual environment or nvm puts its own directory first.
pub(super) struct SearchPath(Vec<PathBuf>);

impl SearchPath {
    pub(super) fn of_shell() -> SearchPath {
        let path = path_before_sudo()
            .or_else(|| env::var_os("PATH"))
            .unwrap_or_default();
        SearchPath(
            env::split_paths(&path)
                .filter(|dir| dir.is_absolute())
                .collect(),
        )
    }

    /// The directory in which the shell finds a program, unless systemd searches that too.
    fn own_directory(&self, name: &str) -> Option<&PathBuf> {
        let has_it = |dir: &&PathBuf| {
            dir.join(name)
                .metadata()
                .is_ok_and(|it| it.is_file() && it.mode() & 0o111 != 0)
        };
        let found = self.0.iter().find(has_it).filter(|_| !name.contains('/'));
        found.filter(|dir| !env::split_paths(SYSTEM_PATH).any(|usual| usual == **dir))
    }

    /// Gives the program its full path if only the shell would find it. Returns the `PATH` that the command needs, if
    /// it or its script names such a program.
    pub(super) fn carry_over(&self, command: &mut [String]) -> Option<String> {
        let line = command.join(" ");
        let program = command.first_mut()?;
        if let Some(dir) = self.own_directory(program) {
            *program = dir.join(&program).display().to_string();
        }
        let texts: Vec<String> = command
            .iter()
            .filter_map(|word| script(Path::new(word)))
            .chain([line])
            .collect();
        let used: Vec<&PathBuf> = texts
            .iter()
            .flat_map(|text| words(text))
            .filter_map(|word| self.own_directory(word))
            .collect();
        let dirs = self
            .0
            .iter()
            .filter(|dir| used.contains(dir))
            .map(|dir| dir.display().to_string());
        (!used.is_empty()).then(|| {
            dirs.chain(iter::once(SYSTEM_PATH.to_owned()))
                .collect::<Vec<_>>()
                .join(":")
        })
    }
}

/// sudo replaces the search path, but its own process still has the caller's.
fn path_before_sudo() -> Option<OsString> {
    let parent = PathBuf::from(format!("/proc/{}", std::os::unix::process::parent_id()));
    fs::read(parent.join("comm"))
        .ok()
        .filter(|name| name == b"sudo\n")?;
    let variables = fs::read(parent.join("environ")).ok()?;
    String::from_utf8_lossy(&variables)
        .split('\0')
        .find_map(|it| Some(it.strip_prefix("PATH=")?.into()))
}

/// The text of a shell script, or the `#!` line of another script.
fn script(path: &Path) -> Option<String> {
    let mut start = Vec::new();
    path.is_file()
        .then(|| File::open(path))?
        .ok()?
        .take(SCRIPT_BYTES)
        .read_to_end(&mut start)
        .ok()?;
    let text = String::from_utf8_lossy(&start);
    let first = text
        .lines()
        .next()
        .filter(|line| line.starts_with("#!"))
        .unwrap_or_default();
    let is_shell = path.extension().is_some_and(|it| it == "sh")
        || words(first).any(|word| word.ends_with("sh"));
    Some(if is_shell { &text } else { first }.to_owned())
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| letter.is_whitespace() || "\"'`;&|()<>=:".contains(letter))
        .filter(|it| !it.is_empty())
}

/// Whether a command names a file or a module in `dir`, or is a tool that is run in a project there.
pub(super) fn needs_directory(command: &[String], dir: &Path) -> bool {
    let Some((program, arguments)) = command.split_first() else {
        return false;
    };
    let is_here = |word: &str| {
        let module = word.replace('.', "/");
        let names = [
            word.to_owned(),
            format!("{module}.py"),
            format!("{module}.class"),
            format!("{word}.js"),
        ];
        names.iter().any(|name| {
            !name.is_empty() && Path::new(name).is_relative() && dir.join(name).exists()
        })
    };
    let is_for_here = match program.contains('/') {
        true => is_here(program),
        false => PROJECT_FILES.iter().any(|file| dir.join(file).is_file()),
    };
    is_for_here
        || arguments
            .iter()
            .any(|argument| is_here(argument) || words(argument).any(is_here))
}

/// The person whose command this is: the first owner of these paths other than root, or else the caller of sudo.
pub(super) fn user<'a>(paths: impl Iterator<Item = &'a str>) -> Option<String> {
    #[cfg(target_os = "linux")]
    if let Some(uid) = paths
        .filter_map(|path| Some(fs::symlink_metadata(path).ok()?.uid()))
        .find(|uid| *uid != 0)
    {
        return Some(host::process::user::User::find(&uid.to_string()).ok()?.name);
    }
    env::var("SUDO_USER").ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interpreter_of_the_shell_is_carried_over_wherever_it_is_named() {
        let dir = testkit::temp_dir();
        let bin = dir.path().display();
        std::os::unix::fs::symlink("/bin/sh", dir.path().join("python3")).unwrap();
        fs::write(dir.path().join("app"), "#!/usr/bin/env python3\n").unwrap();
        let search = SearchPath(vec![dir.path().into(), "/bin".into()]);
        for (line, program, has_path) in [
            ("python3 app.py", format!("{bin}/python3"), true),
            ("sh -c 'date;python3 app.py'", "sh".to_owned(), true),
            (&format!("{bin}/app"), format!("{bin}/app"), true),
            ("sleep 9", "sleep".to_owned(), false),
        ] {
            let mut command = shlex::split(line).unwrap();
            let path = search.carry_over(&mut command);
            assert_eq!(
                (&command[0], path),
                (&program, has_path.then(|| format!("{bin}:{SYSTEM_PATH}")))
            );
        }
    }

    #[test]
    fn a_module_or_a_project_keeps_the_directory() {
        let dir = testkit::temp_dir();
        let needs = |line| needs_directory(&shlex::split(line).unwrap(), dir.path());
        fs::write(dir.path().join("main.py"), "").unwrap();
        assert!(
            needs("python3 -m main")
                && needs("uvicorn main:app")
                && needs("node .")
                && !needs("npm start")
        );
        fs::write(dir.path().join("package.json"), "").unwrap();
        assert!(needs("npm start") && !needs("/usr/bin/meter --log=/tmp"));
    }
}
