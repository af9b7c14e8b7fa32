//! The types of settings, and how each is read from a flag, a variable and the file.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;

use clap::{Arg, ArgAction, ArgMatches, value_parser};
use raft_over_mqtt::__private::input;
use serde::de::{self, Deserialize, DeserializeOwned, Deserializer, SeqAccess, Visitor};
use toml::de::{Error as TomlError, ValueDeserializer};

use super::duration::Span;
use super::mqtt_version::MqttVersion;
use super::spec::{InFile, Setting};
use crate::exit::plain_words;
use crate::log::LogFormat;

/// A type that settings can have.
trait Value: Clone + Send + Sync + DeserializeOwned + 'static {
    /// Gives a flag its parser.
    fn flag(flag: Arg, setting: &Setting) -> Arg;

    fn from_flag(matches: &ArgMatches, id: &str) -> Option<Self> {
        matches.try_get_one(id).ok()?.cloned()
    }

    /// `None` for an empty list.
    fn from_variable(text: &str, setting: &Setting) -> Result<Option<Self>, String>;

    fn from_file(value: ValueDeserializer<'_>, _: &Setting) -> Result<Self, TomlError> {
        Self::deserialize(value)
    }
}

/// A field of a layer, whatever its type.
pub(super) trait Field: Any {
    fn is_set(&self) -> bool;
    fn flag(&self, flag: Arg, setting: &Setting) -> Arg;
    fn read_flag(&mut self, matches: &ArgMatches, setting: &Setting);
    /// Keeps a value that is already set.
    fn read_variable(&mut self, text: &str, setting: &Setting) -> Result<(), String>;
    fn read_file(
        &mut self,
        value: ValueDeserializer<'_>,
        setting: &Setting,
    ) -> Result<(), TomlError>;
}

impl<T: Value> Field for Option<T> {
    fn is_set(&self) -> bool {
        self.is_some()
    }

    fn flag(&self, flag: Arg, setting: &Setting) -> Arg {
        T::flag(flag, setting)
    }

    fn read_flag(&mut self, matches: &ArgMatches, setting: &Setting) {
        *self = T::from_flag(matches, &setting.flag);
    }

    fn read_variable(&mut self, text: &str, setting: &Setting) -> Result<(), String> {
        *self = self.take().or(T::from_variable(text, setting)?);
        Ok(())
    }

    fn read_file(
        &mut self,
        value: ValueDeserializer<'_>,
        setting: &Setting,
    ) -> Result<(), TomlError> {
        *self = Some(T::from_file(value, setting)?);
        Ok(())
    }
}

impl dyn Field {
    /// The value of a setting that names a file or directory.
    pub(super) fn path(&mut self) -> Option<&mut PathBuf> {
        let field: &mut dyn Any = self;
        field.downcast_mut::<Option<PathBuf>>()?.as_mut()
    }
}

fn parse<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    T::from_str(text).map_err(|error| plain_words(&error.to_string()))
}

/// Implements [`Value`] for types that have `FromStr`; the closure adjusts the flag.
macro_rules! parsed {
    ($($($type:ty),+ => $adjust:expr;)*) => {$($(
        impl Value for $type {
            fn flag(flag: Arg, setting: &Setting) -> Arg {
                let adjust: fn(Arg, &Setting) -> Arg = $adjust;
                adjust(flag.value_parser(value_parser!($type)), setting)
            }

            fn from_variable(text: &str, _: &Setting) -> Result<Option<Self>, String> {
                parse(text).map(Some)
            }
        }
    )+)*};
}

parsed! {
    String, PathBuf, Span, MqttVersion, LogFormat => |flag, _| flag;
    f64 => |flag, _| flag.allow_hyphen_values(true);
    u8, u32 => |flag, setting| match setting.spec.range.clone() {
        Some(range) => flag.value_parser(value_parser!(Self).range(range)),
        None => flag,
    };
}

impl Value for bool {
    fn flag(flag: Arg, _: &Setting) -> Arg {
        flag.action(ArgAction::SetTrue)
    }

    fn from_flag(matches: &ArgMatches, id: &str) -> Option<bool> {
        matches.try_get_one(id).ok()?.copied().filter(|on| *on)
    }

    fn from_variable(text: &str, _: &Setting) -> Result<Option<bool>, String> {
        match text.to_lowercase().as_str() {
            "0" | "false" | "no" | "off" => Ok(Some(false)),
            "1" | "true" | "yes" | "on" => Ok(Some(true)),
            _ => Err("write 1 or 0".to_owned()),
        }
    }
}

impl Value for Vec<String> {
    fn flag(flag: Arg, _: &Setting) -> Arg {
        flag.action(ArgAction::Append)
    }

    fn from_flag(matches: &ArgMatches, id: &str) -> Option<Self> {
        Some(matches.try_get_many(id).ok()??.cloned().collect())
    }

    fn from_variable(text: &str, setting: &Setting) -> Result<Option<Self>, String> {
        Ok(Some((setting.spec.split)(text)).filter(|list| !list.is_empty()))
    }

    fn from_file(value: ValueDeserializer<'_>, setting: &Setting) -> Result<Self, TomlError> {
        match setting.spec.file {
            InFile::Top => value.deserialize_any(OneOrMany),
            _ => Vec::deserialize(value),
        }
    }
}

/// Reads a text or a list of texts.
struct OneOrMany;

impl<'de> Visitor<'de> for OneOrMany {
    type Value = Vec<String>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a text or a list of texts, as in [\"one\", \"two\"]")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Vec<String>, E> {
        Ok(vec![text.to_owned()])
    }

    fn visit_seq<A: SeqAccess<'de>>(self, texts: A) -> Result<Vec<String>, A::Error> {
        Vec::deserialize(de::value::SeqAccessDeserializer::new(texts))
    }
}

impl Value for BTreeMap<String, String> {
    fn flag(flag: Arg, _: &Setting) -> Arg {
        flag.action(ArgAction::Append).value_parser(pair)
    }

    fn from_flag(matches: &ArgMatches, id: &str) -> Option<Self> {
        let pairs = matches.try_get_many::<(String, String)>(id).ok()??;
        Some(pairs.cloned().collect())
    }

    fn from_variable(text: &str, _: &Setting) -> Result<Option<Self>, String> {
        let mut map = BTreeMap::new();
        for item in input::list(text) {
            let (key, value) = pair(&item)?;
            map.insert(input::value(&key).into(), input::value(&value).into());
        }
        Ok(Some(map).filter(|map| !map.is_empty()))
    }
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
