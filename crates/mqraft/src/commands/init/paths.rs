//! Paths and words in the messages of `mqraft init`.

use std::io;
use std::path::Path;

use daemon::exit::{Exit, Failure};
use daemon::settings::places::sudo_hint;
pub(crate) use host::escape::for_shell;

pub(crate) fn cannot(what: &str, path: &Path) -> impl Fn(io::Error) -> Failure {
    let message = format!("cannot {what} {}", path.display());
    move |error| {
        Failure::new(
            Exit::Disk,
            format!("{message}: {error}{}", sudo_hint(&error)),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_for_a_shell() {
        assert_eq!(
            for_shell("mqtt://broker.example:1883"),
            "mqtt://broker.example:1883"
        );
        assert_eq!(for_shell("it's $HOME"), r"'it'\''s $HOME'");
    }
}
