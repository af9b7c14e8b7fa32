//! Sections `[service.NAME]` that are not valid TOML.
//!
//! A parser gives up on the whole file. So the file is cut at its headers, and each service's lines are parsed alone: a
//! missing quote in one section then stops neither the node nor the other services.

use toml::de::DeTable;

use super::section::{SERVICE, Section};

/// The text with empty lines in place of such sections, and those sections. `tables` are the file's other tables, and
/// `describe` puts an error into words.
pub(super) fn set_aside(
    text: &str,
    tables: &[&str],
    describe: impl Fn(&str, &toml::de::Error) -> (usize, String),
) -> (String, Vec<Section>) {
    let mut owner = None;
    let mut lines: Vec<(Option<&str>, &str)> = Vec::new();
    for line in text.lines() {
        if let Some(header) = line.trim_start().strip_prefix('[') {
            match first_key(header) {
                (SERVICE, rest) => owner = name_in(rest),
                (table, _) if tables.contains(&table) => owner = None,
                // A line of a script or of a list.
                _ => {}
            }
        }
        lines.push((owner, line));
    }
    let only = |keeps: &dyn Fn(Option<&str>) -> bool| {
        let kept = lines
            .iter()
            .map(|(owner, line)| if keeps(*owner) { *line } else { "" });
        kept.collect::<Vec<_>>().join("\n")
    };
    let names: std::collections::BTreeSet<&str> = lines.iter().filter_map(|it| it.0).collect();
    let unreadable = |name: &str| {
        let alone = only(&|owner| owner == Some(name));
        let alone = alone.trim_end();
        let (line, why) = describe(alone, &DeTable::parse(alone).err()?);
        Some(Section {
            name: name.to_owned(),
            line,
            entries: Vec::new(),
            unreadable: Some(why),
        })
    };
    let sections: Vec<Section> = names.into_iter().filter_map(unreadable).collect();
    let rest = only(&|owner| !sections.iter().any(|it| Some(it.name.as_str()) == owner));
    (rest, sections)
}

/// The service that a header names after the word `service`.
fn name_in(rest: &str) -> Option<&str> {
    let (name, _) = first_key(rest.trim_start().strip_prefix('.')?);
    (!name.is_empty()).then_some(name)
}

/// The key at the start of a header, and the text after it.
fn first_key(header: &str) -> (&str, &str) {
    let header = header.trim_start();
    let quoted = |quote| header.strip_prefix(quote)?.split_once(quote);
    quoted('"').or_else(|| quoted('\'')).unwrap_or_else(|| {
        let is_bare = |c: char| c.is_alphanumeric() || "-_".contains(c);
        header.split_at(header.find(|c| !is_bare(c)).unwrap_or(header.len()))
    })
}

#[cfg(test)]
mod tests {
    use crate::settings::Layer;

    #[test]
    fn a_section_that_is_no_toml_leaves_the_rest_readable() {
        let good = "[service.good]\ncommand = \"\"\"\n[ -e x ] && y\n\"\"\"\n[tags]\na = 'b'\n";
        for (bad, line) in [
            ("[service.bad]\ncommand = \"x\n", 3),
            ("[service.bad\ncommand = 'x'\n", 2),
            ("[service.'bad']\ncommand = '''x\n", 3),
            ("[service.bad]\ncheck = ['x',\n", 3),
            ("[service.bad]\n[service.bad]\n", 3),
        ] {
            let layer = Layer::from_toml(&format!("id = 'a'\n{bad}{good}")).expect(bad);
            let [first, second] = &layer.services[..] else {
                panic!("{bad}");
            };
            assert_eq!((&*first.name, first.line), ("bad", line), "{bad}");
            assert!(first.unreadable.is_some() && second.unreadable.is_none());
            assert_eq!(second.texts("command"), ["[ -e x ] && y\n"]);
        }
    }

    #[test]
    fn any_line_end_will_do() {
        let layer = Layer::from_toml("# a node\rid = 'a'\r\n[service.a]\rcommand = 'x'\n").unwrap();
        assert_eq!(layer.services[0].entries[0].line, 4);
    }

    #[test]
    fn a_mistake_outside_the_sections_is_one_of_the_file() {
        let why = Layer::from_toml("[service.a]\ncommand = 'x\n[tags]\na = 'b").unwrap_err();
        assert!(why.starts_with("line 4: "), "{why}");
    }
}
