//! The text files beside this one: one for each group of commands, with an entry for each command.
//!
//! ```text
//! # lease: Summary for `mqraft --help`        a subcommand has none: `# lease grant`
//! $ mqraft lease grant 30s                    examples, up to the first empty line
//!
//! Details for the end of `--help`.
//!
//! A paragraph that refers to the man page, which leaves it out.
//!
//! [man]
//!
//! Further details, for the man page only.
//! ```

/// The heading and the file of each group, in the order of `mqraft --help`.
pub(super) const GROUPS: [(&str, &str); 7] = [
    ("Services", include_str!("services.txt")),
    ("Setting up", include_str!("setup.txt")),
    ("Cluster", include_str!("cluster.txt")),
    ("Backup and recovery", include_str!("recovery.txt")),
    ("Keys", include_str!("keys.txt")),
    ("Coordination", include_str!("coordination.txt")),
    ("Tools", include_str!("tools.txt")),
];

/// Starts the optional part of an entry that only the man page shows.
const MAN_ONLY: &str = "\n\n[man]\n\n";

/// The help of one command, beyond the doc comments of its arguments.
pub(super) struct Entry {
    /// The words after `mqraft`, as in `lease grant`.
    pub(super) path: &'static str,
    pub(super) summary: &'static str,
    examples: &'static str,
    details: &'static str,
}

impl Entry {
    pub(super) fn all() -> impl Iterator<Item = Entry> {
        GROUPS.iter().flat_map(|(_, file)| Entry::all_in(file))
    }

    pub(super) fn all_in(file: &'static str) -> impl Iterator<Item = Entry> {
        file.trim_start_matches("# ").split("\n# ").map(|text| {
            let (title, body) = text.split_once('\n').unwrap_or((text, ""));
            let (path, summary) = title.split_once(": ").unwrap_or((title, ""));
            let (examples, details) = body.split_once("\n\n").unwrap_or((body, ""));
            Entry {
                path,
                summary,
                examples,
                details,
            }
        })
    }

    /// The examples, indented and without their prompts.
    pub(super) fn examples(&self) -> String {
        let lines = self.examples.lines();
        let lines = lines.map(|line| format!("  {}", line.trim_start_matches("$ ")));
        lines.collect::<Vec<_>>().join("\n")
    }

    /// The details for `--help`.
    pub(super) fn details(&self) -> String {
        unwrap_lines(self.details.split(MAN_ONLY).next().unwrap_or_default())
    }

    /// The details for the man page, where its own part replaces the paragraph that refers to it.
    pub(super) fn details_for_man(&self) -> String {
        let Some((help, rest)) = self.details.split_once(MAN_ONLY) else {
            return self.details();
        };
        let (shared, _reference) = help.rsplit_once("\n\n").unwrap_or_default();
        unwrap_lines(&format!("{shared}\n\n{rest}"))
    }
}

/// Puts each paragraph or item on one line, so that it can be wrapped for the terminal.
fn unwrap_lines(text: &str) -> String {
    let unwrapped = |paragraph: &str| match paragraph.starts_with(' ') {
        true => paragraph.to_owned(),
        false => {
            let items = paragraph.split("\n- ").map(|item| item.replace('\n', " "));
            items.collect::<Vec<_>>().join("\n- ")
        }
    };
    let paragraphs = text.trim_end().split("\n\n").map(unwrapped);
    paragraphs.collect::<Vec<_>>().join("\n\n")
}
