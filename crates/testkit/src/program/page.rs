//! Commands on pages of the manual, and their expected output.

use serde_json::Value;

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
        let json = line.strip_prefix("data: ").unwrap_or(line);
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
