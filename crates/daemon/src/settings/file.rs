//! Settings from the configuration file, and the mistakes it may contain.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use raft_over_mqtt::__private::input::{self, InputError};
use raft_over_mqtt::config::{DEFAULT_CLUSTER, DEFAULT_PREFIX};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::layer::{DISCOVERY_PREFIX, Layer};
use super::places::sudo_hint;
use super::section::{self, SERVICE, line_at};
use super::spec::{InFile, SETTINGS};
use super::{spelling, unreadable};
use crate::exit::{Failure, plain_words};

/// A configuration file that has been read.
#[derive(Default)]
pub(super) struct File {
    pub(super) layer: Layer,
    path: PathBuf,
    /// Keys below `[tags]` that may be misplaced settings, and whether each is set above as well.
    doubtful_tags: Vec<(String, bool)>,
}

impl File {
    /// Reads a file. Paths in it are relative to the file.
    pub(super) fn read(path: &Path) -> Result<File, Failure> {
        let text = input::read_text(path).map_err(in_file("the configuration file"))?;
        let mut file = File::parse(&text)
            .map_err(|why| Failure::usage(format!("{}, {why}", path.display())))?;
        let dir = path.parent().unwrap_or(Path::new(""));
        for named in file.layer.fields().filter_map(|(_, field)| field.path()) {
            if !input::is_pem(named) {
                *named = dir.join(&named);
            }
        }
        file.layer.broker_from = Some(format!("{}, `broker`", path.display()));
        file.layer.file = Some(path.to_owned());
        file.path = path.to_owned();
        Ok(file)
    }

    /// Reads the first of the default files that exists. For a node it only mentions that file in messages.
    pub(super) fn read_default(paths: &[PathBuf], for_node: bool) -> Result<File, Failure> {
        let mut file = File::default();
        for path in paths {
            let shown = path.display();
            match std::fs::File::open(path) {
                Ok(_) if for_node => file.layer.no_broker = format!(", such as {shown}"),
                Ok(_) => {
                    file = File::read(path)?;
                    file.layer.no_broker = format!("; {shown} names no broker");
                    // `mqraft ui` cannot listen on the address of this machine's node.
                    (file.layer.http, file.layer.http_token_file) = (None, None);
                    (file.layer.http_read_token_file, file.layer.http_allow_frame) = (None, None);
                }
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Err(error) => {
                    let hint = sudo_hint(&error);
                    file.layer.no_broker =
                        format!("; {shown} may name a broker, but cannot be read: {error}{hint}");
                    continue;
                }
            }
            break;
        }
        Ok(file)
    }

    /// Logs settings that seem to have slipped below `[tags]`, unless flags or environment set them.
    pub(super) fn warn_of_doubtful_tags(&self, given: &Layer) {
        let own = &self.layer;
        for (key, is_set_above) in &self.doubtful_tags {
            let is_given = match key.as_str() {
                "cluster" => given.cluster.is_some(),
                "id" => given.id.is_some(),
                "prefix" => given.prefix.is_some(),
                "voters" => given.names_voters(),
                _ => false,
            };
            if is_given {
                continue;
            }
            // `mqraft init` writes the default out.
            let is_chosen = match key.as_str() {
                "cluster" => own.cluster() != DEFAULT_CLUSTER,
                "prefix" => own.prefix() != DEFAULT_PREFIX,
                "voters" => own.names_voters(),
                _ => *is_set_above,
            };
            let remedy = match is_set_above {
                true => format!(
                    "it is a tag there, and the `{key}` above the first table applies. Change that one"
                ),
                false => "move it above the first table".to_owned(),
            };
            let path = self.path.display();
            let message = format!(
                "{path}, `{key}` stands below [tags]: {remedy}, unless it is meant as a tag"
            );
            // Commands log errors only.
            match is_chosen {
                true => tracing::warn!("{message}"),
                false => tracing::error!("{message}"),
            }
        }
    }

    /// An error has the line's number but not its text, which may hold a secret.
    fn parse(text: &str) -> Result<File, String> {
        // The parser keeps CR inside multi-line strings, where it would break a shell script.
        let text = &super::editing::with_toml_line_ends(text).replace("\r\n", "\n");
        if DeTable::parse(text).is_ok() {
            return File::parse_whole(text);
        }
        let describe = |text: &str, error: &_| Mistake::of(error, 0).locate(text);
        let (rest, unreadable) = unreadable::set_aside(text, &keys(None), describe);
        let mut file = File::parse_whole(if unreadable.is_empty() { text } else { &rest })?;
        file.layer.services.extend(unreadable);
        file.layer.services.sort_by_key(|section| section.line);
        Ok(file)
    }

    fn parse_whole(text: &str) -> Result<File, String> {
        let with_line = |mistake: Mistake| {
            let (line, why) = mistake.locate(text);
            format!("line {line}: {why}")
        };
        let mut top = DeTable::parse(text).map_err(|error| with_line(Mistake::of(&error, 0)))?;
        let services = top.get_mut().remove(SERVICE);
        // Files of earlier releases may have this key, which no longer has a meaning.
        top.get_mut().remove("frame-version");
        let mut file = File {
            doubtful_tags: misplaced(top.get_ref())?,
            ..File::default()
        };
        file.layer
            .read_table(None, top.get_ref())
            .map_err(with_line)?;
        if let Some(services) = services {
            file.layer.services = section::read(text, &services)?;
        }
        Ok(file)
    }
}

/// A mistake in the file, and the byte where it begins.
struct Mistake {
    offset: usize,
    message: String,
}

impl Mistake {
    fn at<T>(place: &Spanned<T>, message: String) -> Mistake {
        let offset = place.span().start;
        Mistake { offset, message }
    }

    /// The line in `text`, and the message.
    fn locate(self, text: &str) -> (usize, String) {
        (line_at(text, self.offset), self.message)
    }

    /// An error of the parser; `offset` counts if the error has no place of its own.
    fn of(error: &toml::de::Error, offset: usize) -> Mistake {
        Mistake {
            offset: error.span().map_or(offset, |span| span.start),
            message: plain_words(error.message()),
        }
    }
}

impl Layer {
    /// Reads the text of a configuration file.
    pub fn from_toml(text: &str) -> Result<Layer, String> {
        File::parse(text).map(|file| file.layer)
    }

    /// Reads the keys of one table; `None` is the top level.
    fn read_table(&mut self, name: Option<&str>, table: &DeTable<'_>) -> Result<(), Mistake> {
        for (spanned, value) in table {
            let key: &str = spanned.get_ref();
            let found = self
                .fields()
                .find(|(setting, _)| setting.keys_in(name).contains(&key));
            match found {
                Some((setting, field)) if field.is_set() => {
                    return Err(Mistake::at(
                        spanned,
                        format!("duplicate field `{}`", setting.name),
                    ));
                }
                Some((setting, field)) => field
                    .read_file(value.clone().into(), setting)
                    .map_err(|error| Mistake::of(&error, value.span().start))?,
                None if keys(name).contains(&key) => self.read_section(key, value)?,
                None => return Err(Mistake::at(spanned, unknown(key, name))),
            }
        }
        Ok(())
    }

    /// Reads a table of settings, such as `[requests]`.
    fn read_section(&mut self, name: &str, value: &Spanned<DeValue<'_>>) -> Result<(), Mistake> {
        let Some(table) = value.get_ref().as_table() else {
            let first = keys(Some(name))[0];
            let message = format!("`{name}` is a table: write [{name}], and below it `{first}`");
            return Err(Mistake::at(value, message));
        };
        self.read_table(Some(name), table)?;
        if name == "homeassistant" {
            self.homeassistant_prefix
                .get_or_insert(DISCOVERY_PREFIX.to_owned());
        }
        self.fields()
            .try_for_each(|(setting, field)| match setting.spec.file {
                InFile::Required(table, key) if table == name && !field.is_set() => Err(
                    Mistake::at(value, format!("missing field `{key}` in [{name}]")),
                ),
                _ => Ok(()),
            })
    }
}

/// Describes the error of an input file, and the file's purpose.
pub(super) fn in_file(purpose: &str) -> impl Fn(InputError) -> Failure {
    move |error| {
        let hint = match &error {
            InputError::Unreadable { source, .. } if !sudo_hint(source).is_empty() => {
                ", or run the command with sudo"
            }
            _ => "",
        };
        Failure::usage(format!("{purpose}: {error}{hint}"))
    }
}

/// The valid keys of a table. Those of the top level (`None`) include the names of the tables.
fn keys(table: Option<&str>) -> Vec<&'static str> {
    let keys = SETTINGS.iter().flat_map(|setting| setting.keys_in(table));
    let tables = SETTINGS
        .iter()
        .filter_map(|setting| setting.table_and_key());
    let tables = tables.filter(|_| table.is_none()).map(|(name, _)| name);
    keys.chain(tables).collect()
}

/// The message for an unknown key, with a remedy.
fn unknown(key: &str, table: Option<&str>) -> String {
    let name = key.to_lowercase().replace('_', "-");
    let setting = SETTINGS.iter().find(|setting| setting.name == name);
    let in_table = setting.and_then(|setting| setting.table_and_key());
    let service = table.is_none().then_some(SERVICE);
    let remedy = match (name.as_str(), in_table.filter(|(table, _)| *table != name)) {
        ("password", _) => {
            return "the password belongs in a file of its own: name that file in `password-file`"
                .to_owned();
        }
        ("cluster-key", _) => {
            return "the cluster key belongs in a file of its own: name that file in `cluster-key-file`".to_owned();
        }
        ("tag", _) => {
            return "tags belong in a table: [tags], and below it a line KEY = \"VALUE\" for each"
                .to_owned();
        }
        ("log", _) => "a log filter is set by --log or RUST_LOG".to_owned(),
        (_, Some((table, key))) => format!("write [{table}], and below it `{key}`"),
        (_, None) => match spelling::nearest(key, keys(table).into_iter().chain(service)) {
            Some(meant) => format!("write `{meant}`"),
            None => "`mqraft node --help` lists the settings".to_owned(),
        },
    };
    format!("unknown field `{key}`: {remedy}")
}

/// Refuses top-level settings that stand below a table's header. Returns those that are valid both as a tag and as
/// a setting.
fn misplaced(top: &DeTable<'_>) -> Result<Vec<(String, bool)>, String> {
    let mut doubtful = Vec::new();
    for (table, content) in top {
        let table: &str = table.get_ref();
        for (spanned, value) in content.get_ref().as_table().into_iter().flatten() {
            let key: &str = spanned.get_ref();
            let is_own = keys(Some(table)).contains(&key);
            let above = top.get(key).map(Spanned::get_ref);
            let is_same = above.is_some_and(|above| above.as_str() == value.get_ref().as_str());
            if is_own || is_same || !keys(None).contains(&key) {
                continue;
            }
            let may_be_tag = table == "tags" && value.get_ref().is_str() && !key.contains('-');
            if !may_be_tag && above.is_none() {
                return Err(format!(
                    "`{key}` stands below [{table}]: move it above the first table"
                ));
            }
            let alone = DeTable::from_iter([(spanned.clone(), value.clone())]);
            if table == "tags" && Layer::default().read_table(None, &alone).is_ok() {
                doubtful.push((key.to_owned(), above.is_some()));
            }
        }
    }
    Ok(doubtful)
}

#[test]
fn a_script_of_several_lines_loses_its_windows_line_ends() {
    let file = File::parse("[service.a]\r\ncheck = '''\r\ntrue\r\ntrue'''\r\n").unwrap();
    assert_eq!(file.layer.services[0].texts("check"), ["true\ntrue"]);
}
