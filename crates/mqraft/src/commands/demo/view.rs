//! The demo's output: a line for each event, and on a terminal a table below them that is redrawn in place.

use std::time::{Duration, Instant};

use daemon::exit::Failure;
use serde_json::{Value, json};

use super::counter::{Count, Counter};
use crate::local::Node;
use crate::output::{self, Format, Lines};
use crate::screen::{Mode, Screen};

const HEAD: [&str; 9] = [
    "node",
    "pid",
    "role",
    "term",
    "metric",
    "commit",
    "applied",
    "is_leader",
    "service",
];

pub(crate) struct View {
    mode: Mode,
    lines: Lines,
    flags: String,
    started: Instant,
    /// Whether the demo has played its part, and waits for the user.
    has_invited: bool,
    screen: Screen,
}

impl View {
    pub(crate) fn new(format: Format, broker: &str, cluster: &str) -> View {
        let mut view = View {
            mode: Mode::of(format),
            lines: Lines::default(),
            flags: format!("--broker {broker} --cluster {cluster} --insecure"),
            started: Instant::now(),
            has_invited: false,
            screen: Screen::default(),
        };
        view.say(&format!("a broker at {broker}"));
        view
    }

    /// Whether all of it could be printed.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        self.lines.check()
    }

    /// Begins a part of the demo.
    pub(super) fn heading(&mut self, heading: &str) {
        self.print(&format!("\n{heading}"));
    }

    /// Tells an event.
    pub(crate) fn say(&mut self, event: &str) {
        self.tell(event, json!({ "event": event }));
    }

    pub(super) fn online(&mut self, nodes: &[String]) {
        let event = json!({ "event": "presence", "online": nodes });
        self.tell(&format!("online: {}", nodes.join(", ")), event);
    }

    /// Tells a count. After the invitation it tells only the first of each start, or the invitation would scroll away.
    pub(super) fn count(&mut self, node: &str, Count { found, value, .. }: Count) {
        let text = match found > 0 && value == found + 1 {
            true => format!("{node} finds {found} in its copy of the file, and counts {value}"),
            false if self.has_invited => return,
            false => format!("{node} counts {value}"),
        };
        self.tell(
            &text,
            json!({ "event": "count", "node": node, "count": value }),
        );
    }

    fn tell(&mut self, text: &str, mut event: Value) {
        let seconds = self.started.elapsed().as_secs_f64();
        event["seconds"] = seconds.into();
        match self.mode {
            Mode::Json => self.lines.line(&event.to_string()),
            Mode::Lines | Mode::Live => self.print(&format!("{seconds:7.3} s  {text}")),
        }
    }

    /// Prints text that stays.
    fn print(&mut self, text: &str) {
        if self.mode != Mode::Json {
            self.screen.erase();
            self.lines.line(text);
        }
    }

    /// The two times of a takeover.
    pub(crate) fn figures(&mut self, first_commit: Duration, exclusive_leader: Duration) {
        let ms = |duration: Duration| duration.as_secs_f64() * 1_000.0;
        let (first_commit, exclusive_leader) = (ms(first_commit), ms(exclusive_leader));
        if self.mode == Mode::Json {
            let seconds = self.started.elapsed().as_secs_f64();
            let figures = json!({
                "seconds": seconds,
                "event": "takeover",
                "first_commit_ms": first_commit,
                "exclusive_leader_ms": exclusive_leader,
            });
            return self.lines.line(&figures.to_string());
        }
        self.say(&format!(
            "first commit:     {first_commit:8.1} ms after the leader's death"
        ));
        self.say(&format!(
            "exclusive leader: {exclusive_leader:8.1} ms after the leader's death"
        ));
    }

    /// Tells what one can try now.
    pub(crate) fn invite(&mut self, nodes: &[Node]) {
        self.has_invited = true;
        let leader = nodes.iter().find(|node| node.leads()).and_then(Node::pid);
        let pid = leader.map_or("PID".to_owned(), |pid| pid.to_string());
        // After `cargo run`, the program is not in PATH.
        let program = std::env::args_os()
            .next()
            .unwrap_or_else(|| "mqraft".into());
        let (program, flags) = (program.display(), &self.flags);
        let lines = [
            "\nFrom another terminal:".to_owned(),
            format!("  kill -9 {pid}"),
            format!("  {program} put door open \\\n    {flags}"),
            format!("  {program} leader --watch \\\n    {flags}"),
            "Ctrl-C ends the demo.".to_owned(),
        ];
        self.print(&lines.join("\n"));
    }

    /// Shows the table once, where it is not shown all the time.
    pub(super) fn snapshot(&mut self, nodes: &[Node], counter: &Counter) {
        if self.mode == Mode::Lines {
            self.print(&format!("\n{}\n", table(nodes, counter)));
        }
    }

    /// Replaces the table on the terminal.
    pub(super) fn draw(&mut self, nodes: &[Node], counter: &Counter) {
        if self.mode == Mode::Live {
            self.screen.draw(format!("\n{}", table(nodes, counter)));
        }
    }
}

fn table(nodes: &[Node], counter: &Counter) -> String {
    let row = |(machine, node): (usize, &Node)| {
        let mut row = node.row();
        row.resize(HEAD.len() - 1, String::new());
        row.push(counter.state(machine));
        row
    };
    let head = HEAD.map(str::to_owned).to_vec();
    let rows = std::iter::once(head).chain(nodes.iter().enumerate().map(row));
    output::table(&rows.collect::<Vec<_>>())
}
