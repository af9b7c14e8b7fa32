//! Commands on pages of the manual, and their expected output.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

/// The root of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// All Markdown files, without those of builds and hidden folders.
pub fn all() -> Vec<PathBuf> {
    pages(&root())
}

fn pages(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("a folder") {
        let path = entry.expect("an entry").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if path.is_dir() && !["target", "node_modules"].contains(&&*name) && !name.starts_with('.')
        {
            found.extend(pages(&path));
        } else if name.ends_with(".md") {
            found.push(path);
        }
    }
    found
}

/// The lines of a page outside its code blocks.
pub fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// The lines of each code block in this language, with continued lines joined.
pub fn code_lines(page: &str, language: &str) -> Vec<String> {
    let (page, fence) = (page.replace("\\\n", ""), format!("```{language}\n"));
    let blocks = page
        .split(&fence)
        .skip(1)
        .filter_map(|rest| rest.split("```").next());
    blocks
        .flat_map(str::lines)
        .map(|line| line.trim().to_owned())
        .collect()
}

/// The machine, which may be empty, and the command of a line with a prompt such as `$` or `gw-1#`.
pub fn prompted(line: &str) -> Option<(&str, &str)> {
    let (prompt, command) = line.split_once(' ')?;
    Some((prompt.strip_suffix(['$', '#'])?, command))
}

/// All lines of a page that a user types into a shell.
pub fn shell_lines(page: &str) -> Vec<String> {
    let console = code_lines(page, "console");
    let typed = console
        .iter()
        .filter_map(|line| Some(prompted(line)?.1.to_owned()));
    typed.chain(code_lines(page, "sh")).collect()
}

/// A `console` block of a page.
pub struct Block {
    /// The commands, without their prompts.
    pub commands: Vec<String>,
    /// The expected output.
    pub says: String,
}

/// The blocks all of whose commands begin with `tool`.
pub fn blocks(page: &str, tool: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    for text in page.split("```console\n").skip(1) {
        let text = text.split("```").next().unwrap_or_default();
        let text = text.replace("\\\n", " ");
        let commands = text.lines().filter_map(|line| line.strip_prefix("$ "));
        let commands: Vec<_> = commands.map(str::to_owned).collect();
        if commands.is_empty() || !commands.iter().all(|command| command.starts_with(tool)) {
            continue;
        }
        let says = text.lines().filter(|line| !line.starts_with("$ "));
        let says = says.map(|line| format!("{line}\n")).collect();
        blocks.push(Block { commands, says });
    }
    blocks
}

/// The lines of `text` without the values that differ from run to run: terms, revisions, times and random
/// ids. Lines of several retained topics come in any order.
pub fn comparable(text: &str, in_any_order: bool) -> Vec<String> {
    let line = |line: &str| {
        // Server-sent events.
        if line.starts_with("id: ") {
            return "id".to_owned();
        }
        let json = line.trim_prefix("data: ");
        match serde_json::from_str::<Value>(json) {
            Ok(mut json) => {
                generalise(&mut json);
                json.to_string()
            }
            Err(_) => line.to_owned(),
        }
    };
    let mut lines: Vec<_> = text.lines().map(line).collect();
    if in_any_order {
        lines.sort();
    }
    lines
}

fn generalise(json: &mut Value) {
    match json {
        Value::Array(values) => values.iter_mut().for_each(generalise),
        Value::Object(fields) => {
            for (name, value) in fields {
                let counts = [
                    "revision", "modified", "term", "since", "token", "from", "epoch", "count",
                ];
                let counts = counts.contains(&name.as_str()) && value.as_u64() > Some(0);
                let hex =
                    |text: &str| text.len() >= 16 && text.bytes().all(|c| c.is_ascii_hexdigit());
                let drawn = value.as_str().is_some_and(hex);
                match counts || drawn {
                    true => *value = Value::String(format!("some {name}")),
                    false => generalise(value),
                }
            }
        }
        _ => {}
    }
}
