//! Questions to the person at the terminal.

use std::io::{self, IsTerminal};

use daemon::exit::{Exit, Failure};

/// Asks on stderr, and returns the answer without the spaces around it.
pub(super) fn ask(question: &str) -> Result<String, Failure> {
    eprint!("{question}: ");
    let mut answer = String::new();
    let read = io::stdin().read_line(&mut answer);
    match read.map_err(|error| Failure::usage(format!("no answer: {error}")))? {
        // Ctrl-D must not pass for Enter, which agrees.
        0 => Err(Failure::usage("no answer: the input has ended")),
        _ => Ok(answer.trim().to_owned()),
    }
}

/// Asks until the answer is yes or no. Enter means yes.
pub(super) fn confirm(question: &str) -> Result<bool, Failure> {
    loop {
        match ask(&format!("{question} [Y/n]"))?.to_lowercase().as_str() {
            "" | "y" | "yes" => return Ok(true),
            "n" | "no" => return Ok(false),
            _ => {}
        }
    }
}

/// Fails unless the person types `yes`.
pub(super) fn require_yes(question: &str) -> Result<(), Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(
            "nothing was changed: there is no terminal to ask at. Confirm with --yes",
        ));
    }
    match ask(&format!("{question} Type yes"))?.eq_ignore_ascii_case("yes") {
        true => Ok(()),
        false => Err(Failure::new(Exit::Negative, "nothing was changed")),
    }
}
