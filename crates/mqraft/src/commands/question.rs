//! Questions to the person at the terminal.

use std::io;

use crate::exit::Failure;

/// Asks on stderr, and returns the answer without the spaces around it.
pub(super) fn ask(question: &str) -> Result<String, Failure> {
    eprint!("{question}: ");
    let mut answer = String::new();
    let read = io::stdin().read_line(&mut answer);
    read.map_err(|error| Failure::usage(format!("no answer: {error}")))?;
    Ok(answer.trim().to_owned())
}
