//! A table-driven parser with the rules of getopt_long(3).
//!
//! One table serves the command line, environment variables, `#SBATCH` directives and `--help`. Options apply in order to
//! the same value, so a later source overrides an earlier one; clap has no such layering.

use crate::{Environment, UsageError, VERSION, ValueError};

/// An option: its signature, its help text, and a function that stores its value.
///
/// A signature is a list of names followed by `=VALUE`, `[=VALUE]` or nothing: `-J --job-name=NAME`. An absent value is
/// passed as an empty text.
pub(crate) struct Flag<T>(pub &'static str, pub &'static str, pub fn(&mut T, &str) -> Result<(), ValueError>);

/// The command line of a command.
pub(crate) struct Syntax<T: 'static> {
    /// The start of the help.
    pub usage: &'static str,
    pub flags: &'static [&'static [Flag<T>]],
    /// The signatures of options that are accepted without effect.
    pub ignored: &'static [&'static str],
    /// The signatures of Slurm's other options, separated by commas.
    pub unsupported: &'static str,
    /// Whether options may follow operands.
    pub permutes: bool,
}

enum Effect<T> {
    Store(fn(&mut T, &str) -> Result<(), ValueError>),
    Refuse,
    Help,
    Version,
}

struct Entry<T> {
    signature: &'static str,
    effect: Effect<T>,
}

impl<T> Entry<T> {
    fn names(&self) -> impl Iterator<Item = &'static str> + use<T> {
        self.signature.split(['=', '[']).take(1).flat_map(str::split_whitespace)
    }

    fn long_name(&self) -> &'static str {
        self.names().find(|name| name.starts_with("--")).unwrap_or(self.signature)
    }

    fn allows_value(&self) -> bool {
        self.signature.contains('=')
    }

    fn needs_value(&self) -> bool {
        self.allows_value() && !self.signature.contains("[=")
    }
}

/// Assigns a value, as the body of a [`Flag`].
pub(crate) fn set<V>(field: &mut V, value: V) -> Result<(), ValueError> {
    *field = value;
    Ok(())
}

/// Appends values, as the body of a repeatable [`Flag`].
pub(crate) fn add<V>(field: &mut Vec<V>, values: Vec<V>) -> Result<(), ValueError> {
    field.extend(values);
    Ok(())
}

impl<T> Syntax<T> {
    /// Applies the options in `args` to `target`, and returns the operands.
    pub(crate) fn parse(&self, target: &mut T, args: &[String]) -> Result<Vec<String>, UsageError> {
        let (mut words, mut operands) = (args.iter().map(String::as_str), Vec::new());
        while let Some(word) = words.next().filter(|word| *word != "--") {
            if word.starts_with("--") {
                let (name, value) = word.split_once('=').map_or((word, None), |it| (it.0, Some(it.1)));
                self.apply(target, &self.find(name)?, value, &mut words)?;
            } else if let Some(letters) = word.strip_prefix('-').filter(|it| !it.is_empty()) {
                self.apply_letters(target, letters, &mut words)?;
            } else {
                operands.push(word);
                if !self.permutes {
                    break;
                }
            }
        }
        Ok(operands.into_iter().chain(words).map(str::to_owned).collect())
    }

    /// Like [`Syntax::parse`], but rejects operands.
    pub(crate) fn parse_options(&self, target: &mut T, args: &[String]) -> Result<(), UsageError> {
        self.parse(target, args)?
            .into_iter()
            .next()
            .map_or(Ok(()), |it| Err(UsageError::UnexpectedArgument(it)))
    }

    /// Applies environment variables. `variables` pairs their names after `prefix` with the options that they stand for.
    pub(crate) fn read_environment(
        &self,
        target: &mut T,
        env: &Environment,
        prefix: &str,
        variables: &[(&str, &str)],
    ) -> Result<(), UsageError> {
        for (suffix, option) in variables {
            let name = format!("{prefix}{suffix}");
            let Some(value) = env.get(&name) else { continue };
            let entry = self.find(option)?;
            let Effect::Store(store) = entry.effect else { return Err(UsageError::Unsupported(name)) };
            if entry.allows_value() || !matches!(value.as_str(), "0" | "no") {
                store(target, value).map_err(|cause| UsageError::invalid(&name, value, cause))?;
            }
        }
        Ok(())
    }

    fn apply_letters<'a>(
        &self,
        target: &mut T,
        letters: &'a str,
        words: &mut impl Iterator<Item = &'a str>,
    ) -> Result<(), UsageError> {
        let mut letters = letters.chars();
        while let Some(letter) = letters.next() {
            let entry = self.find(&format!("-{letter}"))?;
            if entry.allows_value() {
                return self.apply(target, &entry, Some(letters.as_str()).filter(|it| !it.is_empty()), words);
            }
            self.apply(target, &entry, None, words)?;
        }
        Ok(())
    }

    fn apply<'a>(
        &self,
        target: &mut T,
        entry: &Entry<T>,
        attached: Option<&'a str>,
        words: &mut impl Iterator<Item = &'a str>,
    ) -> Result<(), UsageError> {
        let name = entry.long_name();
        let store = match entry.effect {
            Effect::Store(store) => store,
            Effect::Refuse => return Err(UsageError::Unsupported(name.to_owned())),
            Effect::Help => return Err(UsageError::Information(self.help())),
            Effect::Version => return Err(UsageError::Information(format!("slurm {VERSION}"))),
        };
        let value = match attached {
            Some(_) if !entry.allows_value() => return Err(UsageError::UnexpectedValue(name)),
            None if entry.needs_value() => words.next().ok_or(UsageError::MissingValue(name))?,
            _ => attached.unwrap_or_default(),
        };
        store(target, value).map_err(|cause| UsageError::invalid(name, value, cause))
    }

    /// Lists all options. Of two with the same name, the first counts.
    fn entries(&self) -> impl Iterator<Item = Entry<T>> {
        (self.flags.iter().copied().flatten().map(|flag| (flag.0, Effect::Store(flag.2))))
            .chain(self.ignored.iter().map(|it| (*it, Effect::Store(|_, _| Ok(())))))
            .chain(self.unsupported.split(',').map(|it| (it, Effect::Refuse)))
            .chain([("-h --help --usage", Effect::Help), ("-V --version", Effect::Version)])
            .map(|(signature, effect)| Entry { signature, effect })
    }

    /// Finds an option by its name, or by a unique prefix of it.
    fn find(&self, name: &str) -> Result<Entry<T>, UsageError> {
        if let Some(entry) = self.entries().find(|entry| entry.names().any(|it| it == name)) {
            return Ok(entry);
        }
        let mut found: Vec<_> =
            self.entries().filter(|entry| entry.names().any(|it| it.starts_with(name))).collect();
        if found.len() > 1 {
            return Err(UsageError::Ambiguous(name.to_owned(), found.iter().map(Entry::long_name).collect()));
        }
        found.pop().ok_or_else(|| UsageError::Unknown(name.to_owned()))
    }

    fn help(&self) -> String {
        let mut help = format!("Usage: {}\n\nOptions:\n", self.usage);
        let column =
            |it: &str| format!("{}{}", if it.starts_with("--") { "    " } else { "" }, it.replace(' ', ", "));
        help.extend(
            self.flags.iter().copied().flatten().map(|it| format!("  {:34}  {}\n", column(it.0), it.1)),
        );
        help.push_str("\nAccepted without effect:\n");
        help.extend(self.ignored.iter().map(|it| format!("  {}\n", column(it))));
        help + &format!("\nThis command is part of Mesos, and follows Slurm {VERSION}. See docs/slurm.md.")
    }
}
