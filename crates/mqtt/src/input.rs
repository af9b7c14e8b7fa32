//! What people save and type, read as they mean it: the one place where input is decoded.
//!
//! Editors, shells and Windows mark and pad text in their own ways, which the formats themselves do not
//! know. Here that is taken away; what the text says is left to its format.
//!
//! | what | read by | taken away |
//! |---|---|---|
//! | a text file, a request | [`read_text`], [`text`] | a byte-order mark, UTF-16 |
//! | PEM | [`read_pem`] | that, and what hides a section: indentation, quotes, a lost line end |
//! | a password | [`read_password`] | that, and the line end after it |
//! | a value, a list | [`value`], [`words`], [`urls`] | spaces and quotes around it |
//!
//! No error repeats what was read: it may be a secret. Nor does one repeat a secret that was given in place of its path.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

pub use crate::redact::{holds_key, redact};

/// The longest file that is read as text, in bytes: many times the largest bundle of authorities, and
/// a bound for a path that leads to a device.
pub const MAX_FILE: u64 = 16 << 20;

/// What some editors write at the start of a file.
const MARK: char = '\u{feff}';

/// Names and extensions of files that hold a password or a token.
const SECRET_FILES: [&str; 6] = ["password", "passwd", "pw", "token", "key", "txt"];

/// Why a file cannot be read as text.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InputError {
    /// The file cannot be read.
    #[error("cannot read {}: {}", path.display(), why_unreadable(source))]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The contents of a key or certificate were given instead of a path.
    #[error(
        "the content of a file was given in place of its path: save it in a file, and name that"
    )]
    Content,
    /// A password or token file does not exist. Its path is withheld, because the secret itself may
    /// have been given by mistake.
    #[error(
        "there is no such file in the working directory; check the path (it is not shown, since it may be the secret itself, which belongs in the file)"
    )]
    NoSecretFile,
    /// The file is implausibly large.
    #[error("cannot read {}: it is longer than {} MiB; check the path", path.display(), MAX_FILE >> 20)]
    TooLarge {
        /// The file.
        path: PathBuf,
    },
    /// The file is in DER format, but PEM is required.
    #[error(
        "{} is not PEM but binary; for a certificate in DER: openssl x509 -inform der -in OLD -out NEW, \
         for a .p12 or .pfx file: openssl pkcs12 -in OLD -nodes -out NEW",
        path.display()
    )]
    Der {
        /// The file.
        path: PathBuf,
    },
    /// The file is not text.
    #[error("{}: {source}", path.display())]
    NotText {
        /// The file.
        path: PathBuf,
        /// The decoding error.
        source: TextError,
    },
}

/// Why bytes are no text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TextError {
    /// An older code page, most often.
    #[error("line {line} is not UTF-8 text; save it as UTF-8")]
    Encoding {
        /// Counted from 1.
        line: usize,
    },
    /// It says that it is UTF-16, and is not.
    #[error("it is damaged UTF-16 text; save it as UTF-8")]
    Utf16,
    /// An encoding that nothing else reads either.
    #[error("it is UTF-32 text; save it as UTF-8")]
    Utf32,
    /// The input contains a zero byte: it is binary, or UTF-16 without a byte-order mark.
    #[error("it is binary and not text; check that it is the right one, and save it as UTF-8")]
    Binary,
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark, as Windows saves it. The mark is removed.
///
/// # Errors
/// Fails for any other encoding. None is guessed, because a wrong guess would change a password.
pub fn text(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let mut text: Cow<'_, str> = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(TextError::Utf32),
        [0xff, 0xfe, ..] => String::from_utf16le(bytes)
            .or(Err(TextError::Utf16))?
            .into(),
        [0xfe, 0xff, ..] => String::from_utf16be(bytes)
            .or(Err(TextError::Utf16))?
            .into(),
        _ => str::from_utf8(bytes).map(Cow::from).map_err(|error| {
            let before = &bytes[..error.valid_up_to()];
            let line = 1 + before.iter().filter(|byte| **byte == b'\n').count();
            TextError::Encoding { line }
        })?,
    };
    if text.contains('\0') {
        return Err(TextError::Binary);
    }
    if text.starts_with(MARK) {
        text = text.trim_start_matches(MARK).to_owned().into();
    }
    Ok(text)
}

/// A file's text.
///
/// # Errors
/// [`InputError`] names the file, what is wrong with it and what to do.
pub fn read_text(path: &Path) -> Result<String, InputError> {
    let bytes = read(path)?;
    let text = text(&bytes).map_err(|source| InputError::NotText {
        path: path.to_owned(),
        source,
    })?;
    Ok(text.into_owned())
}

/// The text of a file that holds a password or a token.
///
/// # Errors
/// As [`read_text`], but a missing file is named only if its name is evidently a path.
pub fn read_secret(path: &Path) -> Result<String, InputError> {
    let last_word = path.extension().or(path.file_name()).unwrap_or_default();
    let is_usual = SECRET_FILES.iter().any(|usual| last_word == *usual);
    let is_path = || is_usual || path.is_absolute() || path.parent().is_some_and(Path::is_dir);
    read_text(path).map_err(|error| match error {
        InputError::Unreadable { .. } if path.symlink_metadata().is_err() && !is_path() => {
            InputError::NoSecretFile
        }
        error => error,
    })
}

/// Whether this is no path, but PEM itself.
pub fn is_pem(path: &Path) -> bool {
    path.to_string_lossy().contains("-----BEGIN ")
}

/// A path as messages show it: PEM that stands in its place is not repeated.
pub(crate) fn shown(path: &Path) -> PathBuf {
    match is_pem(path) {
        true => "the given PEM text".into(),
        false => redact(&path.to_string_lossy()).into_owned().into(),
    }
}

/// A file's PEM sections, each line as the format wants it. In place of the path the PEM text itself may be given.
///
/// # Errors
/// When the file cannot be read, or is binary. Whether it holds sections is not looked at here.
pub fn read_pem(path: &Path) -> Result<String, InputError> {
    if is_pem(path) {
        return Ok(pem(path.as_os_str().as_encoded_bytes()));
    }
    match &read(path)?[..] {
        // A sequence with a long length, as every certificate is.
        [0x30, 0x80..=0xff, ..] => Err(InputError::Der {
            path: path.to_owned(),
        }),
        bytes => Ok(pem(bytes)),
    }
}

/// A file's password. It is taken as it stands, with spaces and quotes: they may belong to it. Only the
/// line end after it does not, which editors and `echo` add.
///
/// # Errors
/// [`InputError`] names the file, what is wrong with it and what to do.
pub fn read_password(path: &Path) -> Result<String, InputError> {
    let text = read_secret(path)?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// A file's bytes.
///
/// # Errors
/// Fails if the file is unreadable, or longer than [`MAX_FILE`].
pub fn read(path: &Path) -> Result<Vec<u8>, InputError> {
    let unreadable = |source| InputError::Unreadable {
        path: path.to_owned(),
        source,
    };
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(|error| match is_key(&path.to_string_lossy()) {
        true => InputError::Content,
        false => unreadable(error),
    })?;
    let mut file = file.take(MAX_FILE + 1);
    file.read_to_end(&mut bytes).map_err(unreadable)?;
    match bytes.len() as u64 > MAX_FILE {
        true => Err(InputError::TooLarge {
            path: path.to_owned(),
        }),
        false => Ok(bytes),
    }
}

/// Also the digits of a cluster key alone.
fn is_key(path: &str) -> bool {
    holds_key(path) || path.len() == 64 && path.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Why a file cannot be read, and what to do about it.
pub fn why_unreadable(error: &io::Error) -> Cow<'static, str> {
    Cow::Borrowed(match error.kind() {
        io::ErrorKind::NotFound => "there is no such file; check the path",
        io::ErrorKind::IsADirectory => "it is a directory; check the path and name a file in it",
        io::ErrorKind::PermissionDenied => {
            "permission denied; make the file readable for the user that runs this program"
        }
        _ => return Cow::Owned(error.to_string()),
    })
}

/// The text of a PEM file, each line as the format wants it. PEM is ASCII; whatever else stands around the
/// sections is a comment in any encoding.
pub fn pem(bytes: &[u8]) -> String {
    let text = text(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes));
    // From a JSON file or a variable: line ends spelled out. No section holds a backslash.
    let text = text.replace("\\r", "").replace("\\n", "\n");
    // Two files put together, the first without a line end.
    let text = text.replace("----------BEGIN ", "-----\n-----BEGIN ");
    let foreign = |c: char| !(c.is_ascii_alphanumeric() || matches!(c, '+' | '/' | '=' | '-'));
    let mut tidy = String::with_capacity(text.len());
    for line in text.split(['\r', '\n']) {
        tidy.push_str(line.trim_matches(foreign));
        tidy.push('\n');
    }
    tidy
}

/// A value as it was meant: without spaces around it, and without a pair of quotes, which
/// `docker --env-file` keeps.
///
/// ```
/// assert_eq!(mqtt::input::value(" \"gw-1\" "), "gw-1");
/// ```
pub fn value(text: &str) -> &str {
    let blank = |c: char| c.is_whitespace() || matches!(c, MARK | '\u{200b}');
    let text = text.trim_matches(blank);
    let quotes = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];
    let inner = quotes.iter().find_map(|(open, close)| {
        let inner = text.strip_prefix(*open)?.strip_suffix(*close)?;
        // In a list each value may have its own.
        (!inner.contains([*open, *close])).then_some(inner)
    });
    inner.map_or(text, |inner| inner.trim_matches(blank))
}

/// A list of values that may hold spaces: they are parted by commas.
pub fn list(text: &str) -> Vec<String> {
    let values = value(text).split(',').map(value);
    let values = values.filter(|value| !value.is_empty());
    values.map(str::to_owned).collect()
}

/// A list of names, which hold none of these: they are parted by commas, semicolons or spaces.
///
/// ```
/// assert_eq!(mqtt::input::words("gw-1, gw-2 gw-3;"), ["gw-1", "gw-2", "gw-3"]);
/// ```
pub fn words(text: &str) -> Vec<String> {
    let words = value(text).split(|c: char| matches!(c, ',' | ';') || c.is_whitespace());
    let words = words.map(value).filter(|word| !word.is_empty());
    words.map(str::to_owned).collect()
}

/// A list of addresses, parted by commas. One that stands in a password parts nothing: no scheme
/// follows it.
///
/// ```
/// let urls = mqtt::input::urls("mqtt://ann:a,b@one, mqtt://two");
/// assert_eq!(urls, ["mqtt://ann:a,b@one", "mqtt://two"]);
/// ```
pub fn urls(text: &str) -> Vec<String> {
    let mut urls: Vec<String> = Vec::new();
    for part in value(text).split(',') {
        match urls.last_mut() {
            Some(url) if !part.contains("://") => {
                url.push(',');
                url.push_str(part);
            }
            _ => urls.push(part.to_owned()),
        }
    }
    let urls = urls
        .iter()
        .map(|url| value(url.trim_end_matches([',', ' '])));
    let urls = urls.filter(|url| !url.is_empty());
    urls.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A text as it may be saved.
    fn saved(text: &str) -> [Vec<u8>; 5] {
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(bytes).collect()
        };
        let marked = format!("\u{feff}{text}");
        [
            text.into(),
            marked.clone().into(),
            format!("\u{feff}{marked}").into(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
        ]
    }

    #[test]
    fn a_text_is_the_same_however_it_was_saved() {
        for meant in ["cluster = 'Köln 🌍'\r\n", "{}", "[1]\n"] {
            for bytes in saved(meant) {
                assert_eq!(text(&bytes).as_deref(), Ok(meant), "{bytes:?}");
            }
        }
        assert_eq!(text(b"").as_deref(), Ok(""));
        assert_eq!(text(b"a").as_deref(), Ok("a"));
    }

    #[test]
    fn no_encoding_is_guessed() {
        let table: [(&[u8], TextError); 8] = [
            (b"a\0b\0", TextError::Binary),
            (b"a\nK\xf6ln", TextError::Encoding { line: 2 }),
            (b"\xff\xfea", TextError::Utf16),
            (b"\xff\xfe\x00\xd8", TextError::Utf16),
            (b"\xff\xfe\0\0a\0\0\0", TextError::Utf32),
            (b"\0\0\0\0", TextError::Binary),
            (b"text\0", TextError::Binary),
            (b"\x01\0\0\0", TextError::Binary),
        ];
        for (bytes, error) in table {
            assert_eq!(text(bytes), Err(error), "{bytes:?}");
        }
    }

    #[test]
    fn values_and_lists_are_read_as_they_are_meant() {
        for typed in [
            "gw-1",
            " gw-1\r\n",
            "\"gw-1\"",
            "' gw-1 '",
            "“gw-1”",
            "\u{feff}gw-1",
        ] {
            assert_eq!(value(typed), "gw-1", "{typed:?}");
        }
        // Half a pair is no pair.
        for typed in ["\"", "\"gw-1", "gw-1'", "'gw-1\""] {
            assert_eq!(value(typed), typed);
        }
        for typed in ["a,b", "a, b", " a ,b, ", "\"a,b\"", "\"a\", \"b\"", "a,,b"] {
            assert_eq!(list(typed), ["a", "b"], "{typed:?}");
            assert_eq!(words(typed), ["a", "b"], "{typed:?}");
        }
        assert_eq!(list("door one, door two"), ["door one", "door two"]);
        assert_eq!(words("a b\nc"), ["a", "b", "c"]);
        assert_eq!(list(" , "), [""; 0]);
        for typed in [
            "mqtt://a,mqtt://b",
            "\"mqtt://a\", mqtt://b, ",
            "mqtt://a ,,mqtt://b",
        ] {
            assert_eq!(urls(typed), ["mqtt://a", "mqtt://b"], "{typed:?}");
        }
        assert_eq!(urls(""), [""; 0]);
        assert_eq!(urls("broker:1883"), ["broker:1883"]);
    }

    #[test]
    fn every_section_of_a_pem_file_stands_on_lines_of_its_own() {
        let section =
            |body| format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----");
        let (one, two) = (section("AAAA"), section("BBBB"));
        let plain = format!("{one}\n{two}\n");
        let forms = [
            plain.clone(),
            plain.replace('\n', "\r\n"),
            plain.replace('\n', "\r"),
            plain.replace('\n', "\n    "),
            plain.replace('\n', "\\n"),
            format!("\"{}\"", plain.replace('\n', "\\n")),
            format!("{one}{two}"),
            format!("\u{feff}{one}\n\u{feff}{two}"),
        ];
        let lines = |text: &str| -> Vec<String> {
            let lines = text.lines().filter(|line| !line.is_empty());
            lines.map(str::to_owned).collect()
        };
        for form in forms {
            for bytes in saved(&form) {
                assert_eq!(lines(&pem(&bytes)), lines(&plain), "{form:?}");
            }
        }
        // A comment in an older code page does no harm.
        let commented = [b"# K\xf6ln\n", plain.as_bytes()].concat();
        assert_eq!(lines(&pem(&commented))[1..], lines(&plain));
    }

    #[test]
    fn garbage_never_panics() {
        let mut random = fastrand::Rng::with_seed(1);
        let pieces = [
            "\0",
            "\u{feff}",
            "a",
            "\"",
            "“",
            ",",
            " ",
            "://",
            "-----BEGIN ",
            "\\n",
            "\r\n",
        ];
        for _ in 0..20_000 {
            let count = random.usize(..12);
            let typed: String = (0..count)
                .map(|_| pieces[random.usize(..pieces.len())])
                .collect();
            let mut bytes = typed.clone().into_bytes();
            if random.bool() {
                bytes.extend((0..random.usize(..4)).map(|_| random.u8(..)));
                let by = random.usize(..=bytes.len());
                bytes.rotate_right(by);
            }
            if let Ok(text) = text(&bytes) {
                assert!(!text.starts_with(MARK) && !text.contains('\0'));
            }
            pem(&bytes);
            assert!(value(&typed).len() <= typed.len());
            for part in [list(&typed), words(&typed), urls(&typed)].concat() {
                assert!(!part.is_empty(), "{typed:?}");
            }
        }
    }

    #[test]
    fn a_file_that_cannot_be_read_is_named_with_what_to_do() {
        let dir = testkit::temp_dir();
        let latin = dir.path().join("latin");
        std::fs::write(&latin, b"secret K\xf6ln").unwrap();
        let table = [
            (dir.path().join("missing"), "missing: there is no such file"),
            (dir.path().to_owned(), "it is a directory"),
            (latin, "latin: line 1 is not UTF-8 text; save it as UTF-8"),
            ("/dev/zero".into(), "longer than 16 MiB"),
        ];
        for (path, why) in table {
            let message = read_text(&path).unwrap_err().to_string();
            assert!(
                message.contains(why) && !message.contains("secret"),
                "{message}"
            );
        }
    }
}
