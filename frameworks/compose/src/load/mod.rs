//! Loads a project's files into one tree. Each document is parsed, interpolated and checked, gets its `extends` and
//! `include` resolved, and is then merged over the earlier documents.

pub(crate) mod dotenv;
mod interpolate;
mod merge;
pub(crate) mod schema;
mod yaml;

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::diagnostic::{Diagnostic, Error, Result, Warnings, suggestion};
use crate::id::id_segment;
use crate::node::{Node, Source, Value, normalize};

const FILE_BYTES_MAX: usize = 4 << 20;
/// The longest chain of `extends` or `include`. It also ends cycles.
const DEPTH_MAX: usize = 16;
const NAME_VARIABLE: &str = "COMPOSE_PROJECT_NAME";

type Variables = BTreeMap<String, String>;

/// A text file.
pub struct File {
    /// Shown in diagnostics. Relative paths in a project start at the directory of its first file.
    pub path: PathBuf,
    /// Its contents.
    pub text: String,
}

impl File {
    fn read(path: &Path) -> io::Result<File> {
        let text = String::from_utf8(read_at_most(path, FILE_BYTES_MAX)?).map_err(io::Error::other)?;
        Ok(File { path: path.to_owned(), text })
    }

    pub(crate) fn named_by(node: &Node) -> Result<File> {
        let path = node.path()?;
        File::read(&path).map_err(|error| unreadable(node, &path, &error))
    }
}

pub(crate) fn read_at_most(path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut data = Vec::new();
    if std::fs::File::open(path)?.take(bytes_max as u64 + 1).read_to_end(&mut data)? > bytes_max {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("it has more than {bytes_max} bytes"),
        ));
    }
    Ok(data)
}

pub(crate) fn unreadable(node: &Node, path: &Path, error: &io::Error) -> Diagnostic {
    node.diagnostic(format!("could not read `{}`: {error}", path.display()))
}

/// Returns the files that `docker compose` would use in `directory`: none, or the Compose file and its override, if any.
pub fn files_in(directory: &Path) -> Vec<PathBuf> {
    let find = |suffix: &str| {
        let names =
            [("compose", "yaml"), ("compose", "yml"), ("docker-compose", "yml"), ("docker-compose", "yaml")];
        names
            .iter()
            .map(|(stem, end)| directory.join(format!("{stem}{suffix}.{end}")))
            .find(|it| it.is_file())
    };
    ["", ".override"].into_iter().map_while(find).collect()
}

/// The settings of a project that come from outside its files.
#[derive(Default)]
pub struct Options {
    /// Overrides `COMPOSE_PROJECT_NAME`, the key `name` and the name of the directory.
    pub name: Option<String>,
    /// The caller's environment variables. They take precedence over environment files.
    pub environment: BTreeMap<String, String>,
    /// Environment files to read instead of the project's `.env`.
    pub env_files: Vec<PathBuf>,
    /// The active profiles. If empty, `COMPOSE_PROFILES` applies.
    pub profiles: Vec<String>,
}

/// The merged contents of Compose files.
pub struct Project {
    name: String,
    pub(crate) root: Node,
    pub(crate) profiles: Vec<String>,
    pub(crate) warnings: Warnings,
}

impl Project {
    /// Loads `files`, of which each overrides the earlier files, and the files that they include or extend.
    ///
    /// # Errors
    ///
    /// A file is unreadable or is not YAML, has an unknown key, or requires a variable that is not set.
    pub fn load(files: &[File], options: &Options) -> Result<Project, Error> {
        let path = files.first().map_or(Path::new("compose.yaml"), |it| &it.path);
        let directory = parent(&std::path::absolute(path).map_err(|error| Diagnostic::at(path, 0, error))?);
        let warnings = Warnings::default();
        let mut loader = Loader::new(directory, &options.environment, &options.env_files, &warnings)?;
        let name =
            match options.name.as_ref().or(loader.variables.get(NAME_VARIABLE)).filter(|it| !it.is_empty()) {
                Some(name) => name.clone(),
                None => loader.name(files)?,
            };
        Rc::make_mut(&mut loader.variables).insert(NAME_VARIABLE.to_owned(), name.clone());
        let name = id_segment(&name);
        if name.is_empty() {
            return Err(
                Diagnostic::at(path, 0, "the stack needs a name with a letter or digit; set `name`").into()
            );
        }
        let root = loader.load(files, 0)?;
        let profiles = match loader.variables.get("COMPOSE_PROFILES") {
            Some(list) if options.profiles.is_empty() => {
                list.split(',').map(|it| it.trim().to_owned()).collect()
            }
            _ => options.profiles.clone(),
        };
        Ok(Project { name, root, profiles, warnings })
    }

    /// Returns the project's name as a segment of a service ID: `My_Shop` becomes `my-shop`.
    pub fn name(&self) -> &str {
        &self.name
    }
}

fn parent(file: &Path) -> PathBuf {
    normalize(&file.join(".."))
}

/// Loads files that have the same directory and variables.
#[derive(Clone)]
struct Loader<'a> {
    directory: PathBuf,
    variables: Rc<Variables>,
    warnings: &'a Warnings,
}

impl<'a> Loader<'a> {
    fn new(
        directory: PathBuf,
        outer: &Variables,
        env_files: &[PathBuf],
        warnings: &'a Warnings,
    ) -> Result<Loader<'a>> {
        let default = Some(directory.join(".env")).filter(|it| env_files.is_empty() && it.is_file());
        let mut variables = Variables::new();
        for path in env_files.iter().chain(&default) {
            let file = File::read(path).map_err(|error| Diagnostic::at(path, 0, error))?;
            dotenv::parse(&file, dotenv::Format::Compose, outer, &mut variables, warnings)?;
        }
        variables.extend(outer.clone());
        Ok(Loader { directory, variables: Rc::new(variables), warnings })
    }

    fn source(&self, path: &Path) -> Rc<Source> {
        Rc::new(Source {
            path: path.to_owned(),
            directory: self.directory.clone(),
            variables: self.variables.clone(),
        })
    }

    /// Finds the name ahead of the other keys, which may refer to it.
    fn name(&self, files: &[File]) -> Result<String> {
        for file in files.iter().rev() {
            let mut documents = yaml::parse(&file.text, &self.source(&file.path))?;
            if let Some(name) = documents.iter_mut().rev().find_map(|it| it.child_mut("name")) {
                interpolate::tree(name, self.warnings)?;
                if !name.text()?.is_empty() {
                    return name.string();
                }
            }
        }
        Ok(self.directory.file_name().unwrap_or_default().to_string_lossy().to_lowercase())
    }

    fn documents(&self, file: &File) -> Result<Vec<Node>, Error> {
        let mut documents = yaml::parse(&file.text, &self.source(&file.path))?;
        for document in &mut documents {
            interpolate::tree(document, self.warnings)?;
            services_mut(document).into_iter().try_for_each(merge::canonicalize)?;
            schema::check(document)?;
        }
        Ok(documents)
    }

    fn load(&self, files: &[File], depth: usize) -> Result<Node, Error> {
        let mut root =
            Node::null(self.source(files.first().map_or(&self.directory, |it| &it.path)), 0, "".into());
        for file in files {
            for mut document in self.documents(file)? {
                let original = document.clone();
                for service in services_mut(&mut document) {
                    self.extend(service, &original, 0)?;
                }
                for include in original.list("include") {
                    merge::merge(&mut root, self.include(include, depth)?);
                }
                merge::merge(&mut root, document);
                merge::remove_reset(&mut root);
            }
        }
        Ok(root)
    }

    /// Merges `service`, which is defined in `document`, over the service that it extends.
    fn extend(&self, service: &mut Node, document: &Node, depth: usize) -> Result<(), Error> {
        let Some(extends) = service.map_mut().and_then(|it| it.remove("extends")) else { return Ok(()) };
        check_depth(&extends, depth)?;
        let other = match extends.optional("file", File::named_by)? {
            Some(file) => {
                let documents = Loader { directory: parent(&file.path), ..self.clone() }.documents(&file)?;
                Some(documents.into_iter().next().unwrap_or_else(|| extends.with(Value::Null)))
            }
            None => None,
        };
        let document = other.as_ref().unwrap_or(document);
        let mut base =
            declaration(document, "services", extends.required("service")?.text()?, &extends)?.clone();
        self.extend(&mut base, document, depth + 1)?;
        merge::remove_reset(&mut base);
        merge::merge(&mut base, service.clone());
        service.value = base.value;
        Ok(())
    }

    fn include(&self, include: &Node, depth: usize) -> Result<Node, Error> {
        check_depth(include, depth)?;
        let paths = if include.is_map() { include.list("path") } else { std::slice::from_ref(include) };
        let files = paths.iter().map(File::named_by).collect::<Result<Vec<_>>>()?;
        let first = files.first().ok_or_else(|| include.diagnostic("`path` is missing"))?;
        let directory =
            include.optional("project_directory", Node::path)?.unwrap_or_else(|| parent(&first.path));
        let env_files = include.list("env_file").iter().map(Node::path).collect::<Result<Vec<_>>>()?;
        Loader::new(directory, &self.variables, &env_files, self.warnings)?.load(&files, depth + 1)
    }
}

fn services_mut(document: &mut Node) -> Vec<&mut Node> {
    document.child_mut("services").map(Node::children_mut).unwrap_or_default()
}

fn check_depth(node: &Node, depth: usize) -> Result<()> {
    if depth < DEPTH_MAX {
        Ok(())
    } else {
        Err(node.diagnostic(format!("forms a cycle, or a chain longer than {DEPTH_MAX}")))
    }
}

/// Returns the entry `name` of a top-level `section`. If there is none, the error is at `reference`.
pub(crate) fn declaration<'a>(
    root: &'a Node,
    section: &str,
    name: &str,
    reference: &Node,
) -> Result<&'a Node> {
    let entries = root.entries(section)?;
    entries.iter().find(|(it, _)| *it == name).map(|(_, node)| *node).ok_or_else(|| {
        let hint = suggestion(name, entries.iter().map(|(name, _)| *name));
        reference.diagnostic(format!("`{name}` is not defined in the top-level `{section}`{hint}"))
    })
}
