//! The imports among the files of one crate, and their circles.
//!
//! A file imports another if it names an item that the other defines, directly or through a re-export. Tests are
//! left out. The files below a module are parts of it and may use its items: that is no import.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use syn::visit::{self, Visit};
use syn::{Attribute, ItemMod, ItemUse, UseTree, Visibility};

/// The segments of a path: `crate::a::b` as it is written, or `a::b` for a module.
type Segments = Vec<String>;

#[derive(Default)]
struct Module {
    file: PathBuf,
    /// The paths that its code names.
    paths: BTreeSet<Segments>,
    /// The names that its `use` declarations bind.
    names: BTreeMap<String, Segments>,
    /// The modules that it declares, and that are not for tests alone.
    children: Vec<String>,
}

impl Module {
    fn bind(&mut self, mut path: Segments, tree: &UseTree, is_export: bool) {
        let (segment, name) = match tree {
            UseTree::Path(tree) => {
                path.push(tree.ident.to_string());
                return self.bind(path, &tree.tree, is_export);
            }
            UseTree::Group(group) => {
                let bind = |tree| self.bind(path.clone(), tree, is_export);
                return group.items.iter().for_each(bind);
            }
            UseTree::Glob(_) => return self.paths.extend([path]),
            UseTree::Name(tree) => (&tree.ident, &tree.ident),
            UseTree::Rename(tree) => (&tree.ident, &tree.rename),
        };
        path.push(segment.to_string());
        if !is_export {
            self.paths.insert(path.clone());
        }
        // `use tempfile::tempfile` would be followed for ever.
        if name != &path[0] {
            self.names.insert(name.to_string(), path);
        }
    }
}

impl Visit<'_> for Module {
    fn visit_item_use(&mut self, item: &ItemUse) {
        if !is_for_tests(&item.attrs) {
            let is_export = !matches!(item.vis, Visibility::Inherited);
            self.bind(Vec::new(), &item.tree, is_export);
        }
    }

    fn visit_item_mod(&mut self, item: &ItemMod) {
        match item.content {
            _ if is_for_tests(&item.attrs) => {}
            None => self.children.push(item.ident.to_string()),
            Some(_) => visit::visit_item_mod(self, item),
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        let segments = path.segments.iter().map(|part| part.ident.to_string());
        if path.segments.len() > 1
            || path.segments[0]
                .ident
                .to_string()
                .starts_with(char::is_uppercase)
        {
            self.paths.insert(segments.collect());
        }
        visit::visit_path(self, path);
    }
}

fn is_for_tests(attributes: &[Attribute]) -> bool {
    let mut lists = attributes.iter().filter_map(|a| a.meta.require_list().ok());
    lists.any(|list| list.path.is_ident("cfg") && list.tokens.to_string() == "test")
}

/// The modules of one crate that have a file.
#[derive(Default)]
struct Modules(BTreeMap<Segments, Module>);

impl Modules {
    /// Reads the module `name` from `file`, and the modules below it from `folder`.
    fn read(&mut self, name: Segments, file: &Path, folder: &Path) {
        let mut module = Module {
            file: file.to_owned(),
            ..Module::default()
        };
        let text = fs::read_to_string(file).expect("a source file");
        module.visit_file(&syn::parse_file(&text).expect("Rust"));
        for child in &module.children {
            let folder = folder.join(child);
            // A module with `#[path]` is in neither place, and belongs to another crate.
            let files = [folder.with_extension("rs"), folder.join("mod.rs")];
            if let Some(file) = files.iter().find(|file| file.exists()) {
                self.read(
                    [&name[..], std::slice::from_ref(child)].concat(),
                    file,
                    &folder,
                );
            }
        }
        self.0.insert(name, module);
    }

    /// The module that defines the item which `from` calls `path`; `from` itself for items of other crates.
    fn resolve(&self, from: &[String], path: &[String]) -> Segments {
        let mut at = from.to_vec();
        for (place, segment) in path.iter().enumerate() {
            let child = [&at[..], std::slice::from_ref(segment)].concat();
            match segment.as_str() {
                "crate" => at.clear(),
                "super" => drop(at.pop()),
                "self" => {}
                _ if self.0.contains_key(&child) => at = child,
                _ => match self.0[&at].names.get(segment) {
                    Some(bound) => return self.resolve(&at, &[bound, &path[place + 1..]].concat()),
                    None => break,
                },
            }
        }
        at
    }

    /// The modules that the module `name` imports.
    fn imports(&self, name: &Segments) -> BTreeSet<Segments> {
        let imports = self.0[name]
            .paths
            .iter()
            .map(|path| self.resolve(name, path));
        imports.filter(|import| !name.starts_with(import)).collect()
    }
}

/// The modules that each module imports.
type Graph<'a> = BTreeMap<&'a Segments, BTreeSet<Segments>>;

/// The modules that `from` imports, directly or through others.
fn reached_from<'a>(graph: &'a Graph<'_>, from: &'a Segments) -> BTreeSet<&'a Segments> {
    let (mut reached, mut open) = (BTreeSet::new(), vec![from]);
    while let Some(name) = open.pop() {
        open.extend(graph[name].iter().filter(|import| reached.insert(*import)));
    }
    reached
}

/// The groups of files that import each other, in the crate that begins with the file `root`.
pub(super) fn circles(root: &Path) -> BTreeSet<Vec<PathBuf>> {
    let mut modules = Modules::default();
    modules.read(Vec::new(), root, root.parent().expect("a folder"));
    let names = || modules.0.keys();
    let graph: Graph<'_> = names().map(|name| (name, modules.imports(name))).collect();
    let circle_of = |name| -> Vec<PathBuf> {
        let reached = reached_from(&graph, name).into_iter();
        let mutual = reached.filter(|other| reached_from(&graph, other).contains(name));
        mutual.map(|other| modules.0[other].file.clone()).collect()
    };
    names()
        .map(circle_of)
        .filter(|circle| !circle.is_empty())
        .collect()
}
