//! Questions to the person at the terminal.

use std::io;

use daemon::exit::Failure;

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
