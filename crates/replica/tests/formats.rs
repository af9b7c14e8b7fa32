//! The format tables of testdata/README.md, written from the types that are encoded.
//!
//! `UPDATE_GOLDENFILES=1 cargo test -p mqraft-replica --test formats` writes them anew.

use std::path::{Path, PathBuf};

use syn::{Attribute, Fields, Item, Type};

const BEGIN: &str = "<!-- formats: written by crates/replica/tests/formats.rs -->\n";
const END: &str = "<!-- end of formats -->\n";

/// Headings, and the files or folders whose encoded types stand below them.
const SOURCES: [(&str, &str); 5] = [
    ("Frames between nodes and clients", "protocol/src/wire"),
    ("The replicated state", "protocol/src/state/mod.rs"),
    ("Consensus", "raft/src/message.rs"),
    ("Members and settings", "raft/src/configuration.rs"),
    ("The source of the lease", "raft/src/lease_source.rs"),
];

#[test]
fn the_documented_formats_are_those_of_the_code() {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let page: PathBuf = crates.join("replica/testdata/README.md");
    let text = std::fs::read_to_string(&page).expect("testdata/README.md");
    let (before, rest) = text.split_once(BEGIN).expect("where the formats begin");
    let (documented, after) = rest.split_once(END).expect("where the formats end");
    let tables: String = SOURCES
        .iter()
        .map(|source| table(&crates, source))
        .collect();
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        let text = format!("{before}{BEGIN}{tables}\n{END}{after}");
        std::fs::write(&page, text).expect("testdata/README.md is written");
    } else {
        assert_eq!(
            documented.trim_end(),
            tables.trim_end(),
            "testdata/README.md is out of date: see the head of this test"
        );
    }
}

fn table(crates: &Path, (heading, path): &(&str, &str)) -> String {
    let mut rows = String::new();
    for file in files(&crates.join(path)) {
        let source = std::fs::read_to_string(file).expect("a source file");
        let file = syn::parse_file(&source).expect("Rust");
        rows.extend(file.items.iter().filter_map(row));
    }
    format!("\n**{heading}** (`crates/{path}`)\n\n| type | fields by number |\n|---|---|\n{rows}")
}

/// The file, or those of the folder: first the one that the others belong to, then by name.
fn files(path: &Path) -> Vec<PathBuf> {
    if path.is_file() {
        return vec![path.to_owned()];
    }
    let entries = std::fs::read_dir(path).expect("a file or a folder");
    let mut files: Vec<PathBuf> = entries
        .map(|entry| entry.expect("an entry").path())
        .collect();
    // These messages are no frames: they pass between two processes of the same build.
    files.retain(|file| !file.ends_with("local.rs"));
    files.sort_by_key(|file| (!file.ends_with("mod.rs"), file.clone()));
    files
}

/// One type that is encoded.
fn row(item: &Item) -> Option<String> {
    let (name, fields) = match item {
        Item::Struct(item) if is_encoded(&item.attrs) => {
            let fields = match is(&item.attrs, "transparent") {
                true => item.fields.iter().map(|field| spell(&field.ty)).collect(),
                false => list(&item.fields),
            };
            (&item.ident, fields)
        }
        Item::Enum(item) if is_encoded(&item.attrs) => {
            let variants = item.variants.iter().map(|variant| {
                let number = number(&variant.attrs).expect("a number for each variant");
                let fields = list(&variant.fields);
                match fields.is_empty() {
                    true => format!("{number} **{}**", variant.ident),
                    false => format!("{number} **{}** [{fields}]", variant.ident),
                }
            });
            let variants: Vec<String> = variants.collect();
            (&item.ident, format!("one of {}", variants.join("; ")))
        }
        _ => return None,
    };
    Some(format!("| `{name}` | {fields} |\n"))
}

fn is_encoded(attributes: &[Attribute]) -> bool {
    let mut derives = attributes.iter().filter(|a| a.path().is_ident("derive"));
    derives.any(|derive| tokens(derive).contains("Encode"))
}

/// Whether the type has this option of the encoder.
fn is(attributes: &[Attribute], option: &str) -> bool {
    let mut options = attributes.iter().filter(|a| a.path().is_ident("cbor"));
    options.any(|a| tokens(a).contains(option))
}

fn list(fields: &Fields) -> String {
    let fields = fields.iter().filter_map(|field| {
        let number = number(&field.attrs)?;
        let optional = match is(&field.attrs, "unless_default") {
            true => "?",
            false => "",
        };
        let kind = spell(&field.ty);
        Some(match &field.ident {
            Some(name) => format!(
                "{number} {}: {kind}{optional}",
                name.to_string().replace('_', " ")
            ),
            None => format!("{kind}{optional}"),
        })
    });
    fields.collect::<Vec<String>>().join(", ")
}

/// The number in `#[n(1)]` or `#[cbor(n(1), …)]`.
fn number(attributes: &[Attribute]) -> Option<u32> {
    attributes.iter().find_map(|attribute| {
        let tokens = tokens(attribute).replace(' ', "");
        let digits = match attribute.path().is_ident("n") {
            true => tokens,
            false if attribute.path().is_ident("cbor") => tokens.split_once("n(")?.1.to_owned(),
            false => return None,
        };
        let end = digits.find(|c: char| !c.is_ascii_digit());
        digits[..end.unwrap_or(digits.len())].parse().ok()
    })
}

fn tokens(attribute: &Attribute) -> String {
    let list = attribute.meta.require_list();
    list.map_or(String::new(), |list| list.tokens.to_string())
}

/// A Rust type in the words of the page.
fn spell(kind: &Type) -> String {
    match kind {
        Type::Array(_) => return "bytes".to_owned(),
        Type::Tuple(tuple) => {
            let parts: Vec<String> = tuple.elems.iter().map(spell).collect();
            return format!("[{}]", parts.join(", "));
        }
        _ => {}
    }
    let Type::Path(path) = kind else {
        panic!("a type that this page has no word for");
    };
    let last = path.path.segments.last().expect("a name");
    let inner: Vec<String> = match &last.arguments {
        syn::PathArguments::AngleBracketed(inner) => inner
            .args
            .iter()
            .filter_map(|argument| match argument {
                syn::GenericArgument::Type(kind) => Some(spell(kind)),
                _ => None,
            })
            .collect(),
        _ => Vec::new(),
    };
    match (last.ident.to_string().as_str(), inner.as_slice()) {
        ("Option", [inner]) => format!("{inner}?"),
        ("Vec" | "BTreeSet" | "Arc", [inner]) => format!("[{inner}]"),
        ("Box", [inner]) => inner.clone(),
        ("BTreeMap", [key, value]) => format!("{{{key}: {value}}}"),
        ("u8" | "u16" | "u32" | "u64" | "usize" | "i64", []) => "number".to_owned(),
        ("f64", []) => "float".to_owned(),
        ("bool", []) => "bool".to_owned(),
        ("String" | "Name", []) => "text".to_owned(),
        ("Bytes", []) => "bytes".to_owned(),
        (name, []) => name.to_owned(),
        (name, _) => panic!("a type that this page has no word for: {name}"),
    }
}
