//! The file with the cluster's key, and how one key follows on another without an outage.
//!
//! ```text
//! key-1 ──add──► key-1, key-2 next ──promote──► key-2, key-1 previous ──finish──► key-2
//! seals: 1       1                              2                                 2
//! opens: 1       1, 2                           2, 1                              2
//! ```
//!
//! A process seals with the first key and accepts both. Each step has to be everywhere before the
//! next is taken: every node must accept a key before any node seals with it.

use std::path::Path;

use mqtt::input;
use replica::{ClusterKey, KeyRing};

use crate::error::{Error, KeyFileError, Result};

/// The contents of a cluster key file, as `mqraft keygen` writes it.
///
/// The file holds one key, or two during a rotation. To rotate the key without downtime, call
/// [`add_next`](Self::add_next), [`promote`](Self::promote) and [`finish`](Self::finish). Deploy the result of each
/// step to all nodes and clients before you take the next.
#[derive(Clone, Debug)]
pub struct KeyFile {
    /// Lines that begin with `#`. They are kept when a step writes the file anew.
    comments: Vec<String>,
    seals: ClusterKey,
    other: Option<(ClusterKey, Part)>,
}

/// The role of a file's second key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Next,
    Previous,
}

impl KeyFile {
    /// Reads a key file. Byte order marks and Windows line endings are accepted.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is invalid.
    pub fn read(path: &Path) -> Result<KeyFile> {
        KeyFile::parse(&input::read_text(path)?).map_err(|source| Error::KeyFile {
            path: path.to_owned(),
            source,
        })
    }

    /// Parses the text of a key file. Empty lines and surrounding quotes are ignored.
    ///
    /// # Errors
    /// Fails if the text is not a valid key file.
    pub fn parse(text: &str) -> std::result::Result<KeyFile, KeyFileError> {
        let lines = input::value(text).split(['\r', '\n']).map(input::value);
        let (comments, lines): (Vec<&str>, Vec<&str>) = lines
            .filter(|line| !line.is_empty())
            .partition(|line| line.starts_with('#'));
        let mut lines = lines.into_iter();
        let seals = ClusterKey::parse(lines.next().unwrap_or_default())?;
        let other = lines.next().map(|line| {
            let (key, part) = line
                .split_once(char::is_whitespace)
                .ok_or(KeyFileError::Part)?;
            let part = match part.trim() {
                "next" => Part::Next,
                "previous" => Part::Previous,
                _ => return Err(KeyFileError::Part),
            };
            Ok((ClusterKey::parse(key)?, part))
        });
        match lines.next() {
            Some(_) => Err(KeyFileError::TooMany),
            None => Ok(KeyFile {
                comments: comments.into_iter().map(str::to_owned).collect(),
                seals,
                other: other.transpose()?,
            }),
        }
    }

    /// Returns the text to write to the file.
    pub fn to_text(&self) -> String {
        let other = self.other.as_ref().map(|(key, part)| {
            let part = match part {
                Part::Next => "next",
                Part::Previous => "previous",
            };
            format!("{} {part}\n", key.to_text())
        });
        let comments: String = self
            .comments
            .iter()
            .map(|line| format!("{line}\n"))
            .collect();
        let other = other.unwrap_or_default();
        format!("{comments}{}\n{other}", self.seals.to_text())
    }

    /// Returns the keys in the form that [`NodeBuilder::keys`](crate::NodeBuilder::keys) takes.
    pub fn ring(&self) -> KeyRing {
        let ring = KeyRing::of(self.seals.clone());
        match &self.other {
            Some((other, _)) => ring.also(other.clone()),
            None => ring,
        }
    }

    /// The first step of a rotation: accepts messages that are encrypted with `key`.
    ///
    /// # Errors
    /// Fails if a rotation is already in progress, or if both keys have the same id.
    pub fn add_next(self, key: ClusterKey) -> std::result::Result<KeyFile, KeyFileError> {
        if self.other.is_some() {
            return Err(KeyFileError::UnderWay);
        }
        if key.id() == self.seals.id() {
            return Err(KeyFileError::SameId);
        }
        Ok(KeyFile {
            other: Some((key, Part::Next)),
            ..self
        })
    }

    /// The second step of a rotation: encrypts with the new key, and still accepts the old one.
    ///
    /// # Errors
    /// Fails if there is no next key.
    pub fn promote(self) -> std::result::Result<KeyFile, KeyFileError> {
        match self.other {
            Some((next, Part::Next)) => Ok(KeyFile {
                seals: next,
                other: Some((self.seals, Part::Previous)),
                ..self
            }),
            _ => Err(KeyFileError::NoNext),
        }
    }

    /// The last step of a rotation: removes the old key.
    ///
    /// # Errors
    /// Fails if there is no previous key.
    pub fn finish(self) -> std::result::Result<KeyFile, KeyFileError> {
        match self.other {
            Some((_, Part::Previous)) => Ok(KeyFile {
                other: None,
                ..self
            }),
            _ => Err(KeyFileError::NoPrevious),
        }
    }
}

#[cfg(test)]
mod tests {
    use replica::KeyError;

    use super::*;

    fn key(byte: u8) -> ClusterKey {
        ClusterKey::from_bytes([byte; 32])
    }

    fn file() -> KeyFile {
        KeyFile::parse(&key(1).to_text()).expect("a file with one key")
    }

    /// Each step gives a file that reads back as it is, and the ring that the step is for.
    #[test]
    fn three_steps_replace_a_key() {
        let steps = [
            (file(), vec![1]),
            (file().add_next(key(2)).expect("added"), vec![1, 2]),
        ];
        let promoted = steps[1].0.clone().promote().expect("promoted");
        let finished = promoted.clone().finish().expect("finished");
        let rest = [(promoted, vec![2, 1]), (finished, vec![2])];
        for (file, keys) in steps.into_iter().chain(rest) {
            let ids: Vec<u8> = keys.into_iter().map(|byte| key(byte).id()).collect();
            assert_eq!(file.ring().ids(), ids);
            let read = KeyFile::parse(&file.to_text()).expect("its own text");
            assert_eq!(read.to_text(), file.to_text());
            assert_eq!(read.ring().ids(), ids);
        }
    }

    /// Out of turn, a step would lock out the nodes that have not made the one before.
    #[test]
    fn a_step_out_of_turn_is_refused() {
        type Step = fn(KeyFile) -> std::result::Result<KeyFile, KeyFileError>;
        let add: Step = |file| file.add_next(key(3));
        let [promote, finish]: [Step; 2] = [KeyFile::promote, KeyFile::finish];
        let added = file().add_next(key(2)).expect("added");
        let promoted = added.clone().promote().expect("promoted");
        for (file, step, error) in [
            (file(), promote, KeyFileError::NoNext),
            (file(), finish, KeyFileError::NoPrevious),
            (added.clone(), add, KeyFileError::UnderWay),
            (added, finish, KeyFileError::NoPrevious),
            (promoted.clone(), add, KeyFileError::UnderWay),
            (promoted, promote, KeyFileError::NoNext),
        ] {
            assert_eq!(step(file).expect_err("out of turn"), error);
        }
        assert_eq!(
            file().add_next(key(1)).expect_err("the same"),
            KeyFileError::SameId
        );
    }

    #[test]
    fn a_text_that_is_no_key_file_is_named() {
        let (one, two) = (key(1).to_text(), key(2).to_text());
        for (text, error) in [
            (String::new(), KeyFileError::Key(KeyError::Prefix)),
            ("hunter2".to_owned(), KeyFileError::Key(KeyError::Prefix)),
            (format!("{one}\n{two}"), KeyFileError::Part),
            (format!("{one}\n{two} last"), KeyFileError::Part),
            (
                format!("{one}\nx next"),
                KeyFileError::Key(KeyError::Prefix),
            ),
            (
                format!("{one}\n{two} next\n{two} next"),
                KeyFileError::TooMany,
            ),
            (format!("{one} next"), KeyFileError::Key(KeyError::Digits)),
        ] {
            assert_eq!(
                KeyFile::parse(&text).expect_err("no key file"),
                error,
                "{text:?}"
            );
        }
        for text in [
            format!("\r\n {one}\r\n\n{two}  next\r\n"),
            format!("\"{one}\"\n'{two} next'"),
            format!("\"{one}\n{two} next\""),
            format!("\u{feff}{one}\n{two} next"),
            format!(
                "# plant-a\n{}\n# until May\n{two} next",
                one.to_uppercase().replace("MQRAFT-KEY", "mqraft-key")
            ),
        ] {
            let file = KeyFile::parse(&text).expect("a key file");
            assert_eq!(file.ring().ids(), [key(1).id(), key(2).id()], "{text:?}");
            let comments = text.matches('#').count();
            assert_eq!(
                file.promote()
                    .expect("promoted")
                    .to_text()
                    .matches('#')
                    .count(),
                comments
            );
        }
    }
}
