//! Loads a project's files into one tree. Each document is parsed, interpolated and checked, gets its `extends` and
//! `include` resolved, and is then merged over the earlier documents.

pub(crate) mod dotenv;
mod interpolate;
mod locate;
mod merge;
pub(crate) mod schema;
mod yaml;

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::budget::Budget;
use crate::diagnostic::{Diagnostic, Error, Result, Warnings, suggestion};
use crate::id::id_segment;
use crate::node::{Node, Source, Value, normalize};

const FILE_BYTES_MAX: usize = 4 << 20;
/// The least that opening a file is charged.
const FILE_BYTES_MIN: usize = 4 << 10;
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

    pub(crate) fn named_by(node: &Node, budget: &Budget) -> Result<File> {
        let path = node.path()?;
        let file = File::read(&path).map_err(|error| unreadable(node, &path, &error))?;
        budget.charge(FILE_BYTES_MIN.max(file.text.len()), |message| node.diagnostic(message))?;
        Ok(file)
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
    /// If not empty, only these services and those that they depend on are translated. Their profiles become active.
    pub services: Vec<String>,
}

/// The merged contents of Compose files.
pub struct Project {
    written_name: String,
    name: String,
    pub(crate) selected: Vec<String>,
    pub(crate) budget: Budget,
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
        let budget = Budget::default();
        let mut loader =
            Loader::new(directory, &options.environment, &options.env_files, &warnings, &budget)?;
        let written_name =
            match options.name.as_ref().or(loader.variables.get(NAME_VARIABLE)).filter(|it| !it.is_empty()) {
                Some(name) => name.clone(),
                None => loader.name(files)?,
            };
        Rc::make_mut(&mut loader.variables).insert(NAME_VARIABLE.to_owned(), written_name.clone());
        let name = id_segment(&written_name);
        if name.is_empty() {
            return Err(
                Diagnostic::at(path, 0, "the stack needs a name with a letter or digit; set `name`").into()
            );
        }
        let root = loader.load(files, 0)?;
        let mut profiles: Vec<_> = match loader.variables.get("COMPOSE_PROFILES") {
            Some(list) if options.profiles.is_empty() => {
                list.split(',').map(|it| it.trim().to_owned()).collect()
            }
            _ => options.profiles.clone(),
        };
        for service in &options.services {
            for profile in declaration(&root, "services", service, &root)?.list("profiles") {
                profiles.push(profile.string()?);
            }
        }
        let (written_name, selected) = (written_name.to_lowercase(), options.services.clone());
        Ok(Project { written_name, name, selected, budget, root, profiles, warnings })
    }

    /// Returns the name by which Compose tells projects apart, such as `my_shop`.
    pub fn written_name(&self) -> &str {
        &self.written_name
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
    budget: &'a Budget,
}

/// The first document of each file that services extend, by path.
type Extended = BTreeMap<PathBuf, Rc<Node>>;

impl<'a> Loader<'a> {
    fn new(
        directory: PathBuf,
        outer: &Variables,
        env_files: &[PathBuf],
        warnings: &'a Warnings,
        budget: &'a Budget,
    ) -> Result<Loader<'a>> {
        let default = Some(directory.join(".env")).filter(|it| env_files.is_empty() && it.is_file());
        let mut variables = Variables::new();
        for path in env_files.iter().chain(&default) {
            let file = File::read(path).map_err(|error| Diagnostic::at(path, 0, error))?;
            budget.charge(file.text.len(), |message| Diagnostic::at(path, 0, message))?;
            dotenv::parse(&file, dotenv::Format::Compose, outer, &mut variables, warnings, budget)?;
        }
        let inherited = outer.iter().map(|(name, value)| 2 * size_of::<String>() + name.len() + value.len());
        budget.charge(inherited.sum(), |message| Diagnostic::at(&directory, 0, message))?;
        variables.extend(outer.clone());
        Ok(Loader { directory, variables: Rc::new(variables), warnings, budget })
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
            let mut documents = yaml::parse(&file.text, &self.source(&file.path), self.budget)?;
            if let Some(name) = documents.iter_mut().rev().find_map(|it| it.child_mut("name")) {
                interpolate::tree(name, self.warnings, self.budget)?;
                if !name.text()?.is_empty() {
                    return name.string();
                }
            }
        }
        Ok(self.directory.file_name().unwrap_or_default().to_string_lossy().to_lowercase())
    }

    fn documents(&self, file: &File) -> Result<Vec<Node>, Error> {
        let mut documents = yaml::parse(&file.text, &self.source(&file.path), self.budget)?;
        for document in &mut documents {
            interpolate::tree(document, self.warnings, self.budget)?;
            services_mut(document).into_iter().try_for_each(merge::canonicalize)?;
            schema::check(document)?;
        }
        Ok(documents)
    }

    fn load(&self, files: &[File], depth: usize) -> Result<Node, Error> {
        let mut root =
            Node::null(self.source(files.first().map_or(&self.directory, |it| &it.path)), 0, "".into());
        let mut extended = Extended::new();
        for file in files {
            for mut document in self.documents(file)? {
                let original = document.clone();
                for service in services_mut(&mut document) {
                    self.extend(service, &original, &mut extended, 0)?;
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
    fn extend(
        &self,
        service: &mut Node,
        document: &Node,
        extended: &mut Extended,
        depth: usize,
    ) -> Result<(), Error> {
        let Some(extends) = service.map_mut().and_then(|keys| keys.remove("extends")) else { return Ok(()) };
        check_depth(&extends, depth)?;
        let other = extends.get("file").map(|file| self.extended_document(file, extended)).transpose()?;
        let document = other.as_deref().unwrap_or(document);
        let base = declaration(document, "services", extends.required("service")?.text()?, &extends)?;
        self.budget.charge_tree(base)?;
        let mut base = base.clone();
        self.extend(&mut base, document, extended, depth + 1)?;
        merge::remove_reset(&mut base);
        merge::merge(&mut base, service.clone());
        service.value = base.value;
        Ok(())
    }

    /// Returns the first document of the file that `node` names.
    fn extended_document(&self, node: &Node, extended: &mut Extended) -> Result<Rc<Node>, Error> {
        if let Some(document) = extended.get(&node.path()?) {
            return Ok(document.clone());
        }
        let file = File::named_by(node, self.budget)?;
        let documents = Loader { directory: parent(&file.path), ..self.clone() }.documents(&file)?;
        let document = Rc::new(documents.into_iter().next().unwrap_or_else(|| node.with(Value::Null)));
        extended.insert(file.path, document.clone());
        Ok(document)
    }

    fn include(&self, include: &Node, depth: usize) -> Result<Node, Error> {
        check_depth(include, depth)?;
        let paths = if include.is_map() { include.list("path") } else { std::slice::from_ref(include) };
        let files = paths.iter().map(|path| File::named_by(path, self.budget)).collect::<Result<Vec<_>>>()?;
        let first = files.first().ok_or_else(|| include.diagnostic("`path` is missing"))?;
        let directory =
            include.optional("project_directory", Node::path)?.unwrap_or_else(|| parent(&first.path));
        let env_files = include.list("env_file").iter().map(Node::path).collect::<Result<Vec<_>>>()?;
        Loader::new(directory, &self.variables, &env_files, self.warnings, self.budget)?
            .load(&files, depth + 1)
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
    if let Some(node) = root.get(section).and_then(|entries| entries.peek(name)) {
        return Ok(node);
    }
    let hint = suggestion(name, root.entries(section)?.into_iter().map(|(name, _)| name));
    Err(reference.diagnostic(format!("`{name}` is not defined in the top-level `{section}`{hint}")))
}
