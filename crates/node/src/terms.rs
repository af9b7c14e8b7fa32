//! Names settings as the user knows them.
//!
//! Messages are written with the flags of `mqraft`. A library shows its own options in their place. This changes only
//! what people read.

use std::sync::OnceLock;

/// The interface through which this process uses the library.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    /// The program `mqraft`.
    CommandLine,
    /// This crate, which is the default.
    Rust,
    /// The npm package.
    JavaScript,
    /// The Python package.
    Python,
}

/// Global, because an error has no other context when it is displayed.
static LANGUAGE: OnceLock<Language> = OnceLock::new();

macro_rules! derive_options {
    ($($group:ident { $(
        $(#[doc = $help:literal])* $field:ident: $type:ty { $($spec:tt)* } $(option $option:ident $(=> $apply:expr)?)?;
    )* })*) => {
        /// Each flag, with underscores, and its option.
        const OPTIONS: &[(&str, &str)] = &[$($($((stringify!($field), stringify!($option)),)?)*)* ("requests", "requests")];
    };
}
crate::settings_table!(derive_options);

/// Returns the message with the names of settings that this process's user knows.
pub fn in_own_terms(message: &str) -> String {
    LANGUAGE.get().unwrap_or(&Language::Rust).translate(message)
}

impl Language {
    /// Sets the language of this process. Only the first call counts.
    pub fn select(self) {
        LANGUAGE.get_or_init(|| self);
    }

    fn translate(self, message: &str) -> String {
        let (keygen, try_lead) = match self {
            Language::CommandLine => return message.to_owned(),
            Language::Rust => ("`generate_cluster_key()`", "`try_lead`"),
            Language::JavaScript => ("generateKey()", "`tryLead`"),
            Language::Python => ("generate_key()", "`try_lead`"),
        };
        let message = message
            .replace("`mqraft keygen`", keygen)
            .replace("another --id", "another name")
            .replace("`try_lead`", try_lead);
        // A command of `mqraft` keeps its flags, and a quoted value stays as it was given.
        let (mut in_command, mut in_quotes) = (false, false);
        let words = message.split(' ').map(|word| {
            let word_in_command = in_command;
            in_command = word.trim_start_matches(['(', '`']) == "mqraft"
                || in_command && !word.contains('`');
            let option = self.option(word).filter(|_| !word_in_command && !in_quotes);
            in_quotes ^= word.matches('"').count() % 2 == 1;
            option.unwrap_or_else(|| word.to_owned())
        });
        words
            .collect::<Vec<_>>()
            .join(" ")
            .replace("`tiebreaker` broker", "the broker as `tiebreaker`")
    }

    /// Translates a word that is a flag, with any punctuation around it.
    fn option(self, word: &str) -> Option<String> {
        let flag = word.trim_matches(['(', ')', ',', '.', ':', ';']);
        let field = flag.strip_prefix("--")?.replace('-', "_");
        let (_, option) = OPTIONS.iter().find(|(known, _)| *known == field)?;
        let name = match (self, *option) {
            (Language::Rust, "cluster_key_file") => "keys".to_owned(),
            (Language::JavaScript, _) => {
                let mut parts = option.split('_');
                let first = parts.next()?.to_owned();
                parts.fold(first, |name, part| {
                    name + &part[..1].to_uppercase() + &part[1..]
                })
            }
            _ => option.to_string(),
        };
        Some(word.replace(flag, &format!("`{name}`")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_become_options_except_in_commands_and_values() {
        let text = |option| {
            format!(
                r#"not "a --fence b": run `mqraft doctor --tiebreaker broker`, or set {option}."#
            )
        };
        for (language, option) in [
            (Language::CommandLine, "--cluster-key-file"),
            (Language::Rust, "`keys`"),
            (Language::JavaScript, "`clusterKeyFile`"),
            (Language::Python, "`cluster_key_file`"),
        ] {
            assert_eq!(
                language.translate(&text("--cluster-key-file")),
                text(option)
            );
        }
    }
}
