//! Refuses a sweep whose tasks would not get the values that its author means.

use super::shell::{Context, Quoting, is_plain, precedes_code, script_of};
use super::{Parameter, Sweep, braces};

/// A declared output has braces that are not a placeholder.
#[derive(Debug, thiserror::Error)]
#[error(
    "--output={0}: braces are only for the placeholders of an array, which are `{{#}}`, and either `{{}}` or the names of --grid and \
     --table; use `*`, or one --output for each file"
)]
pub struct UnknownPlaceholder(String);

/// Why a command does not go with the parameters of its sweep.
#[derive(Debug, PartialEq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum SweepError {
    #[error(
        "`{{{name}}}` is no placeholder of this sweep, which has {known}. If the braces are for the program, give the command as one line \
         for the shell, with them in quotes"
    )]
    Unknown { name: String, known: String },
    #[error(
        "the value {value:?} of `{{{name}}}` would become part of a program's code; make the placeholder an argument of its own, or pass \
         it with --env"
    )]
    ValueInCode { name: String, value: String },
}

impl Sweep {
    /// Checks the declared outputs of a job.
    ///
    /// # Errors
    /// Fails on braces that are not a placeholder of this job, because they would match like `*`.
    pub fn check_outputs(&self, outputs: &[String], is_array: bool) -> Result<(), UnknownPlaceholder> {
        for output in outputs {
            let n_known = braces(output).filter(|(_, name)| is_array && self.has_placeholder(name)).count();
            if n_known != output.matches('{').count() {
                return Err(UnknownPlaceholder(output.clone()));
            }
        }
        Ok(())
    }

    /// Returns whether `{name}` occurs in the command or in the variables.
    pub fn uses(&self, argv: &[String], name: &str) -> bool {
        argv.iter().chain(self.env.values()).any(|template| braces(template).any(|(_, used)| used == name))
    }

    /// Finds the script of an explicit `sh -c`, and checks that each value arrives unchanged.
    ///
    /// # Errors
    /// See [`SweepError`].
    pub fn bind_command(&mut self, argv: &[String]) -> Result<(), SweepError> {
        // A script that is only a placeholder is a list of commands.
        let is_template =
            |position: &usize| braces(&argv[*position]).all(|(place, _)| place.len() < argv[*position].len());
        let script = script_of(argv).filter(|position| self.is_shell || is_template(position));
        for (position, word) in argv.iter().enumerate() {
            if script == Some(position) {
                self.check_script(word)?;
            } else {
                let follows_option = position > 0 && precedes_code(&argv[position - 1]);
                self.check_word(word, follows_option && is_template(&position))?;
            }
        }
        self.env.values().try_for_each(|value| self.check_word(value, false))?;
        if !self.is_shell && self.parameters.iter().any(|parameter| special_value(parameter).is_some()) {
            self.script = script;
        }
        Ok(())
    }

    fn check_word(&self, word: &str, is_code: bool) -> Result<(), SweepError> {
        for (_, name) in braces(word) {
            self.check_known(name)?;
            if is_code {
                self.refuse_value(name, special_value)?;
            }
        }
        Ok(())
    }

    fn check_script(&self, script: &str) -> Result<(), SweepError> {
        for (place, name) in braces(script) {
            let Context { quoting, opened_at } = Context::at_end_of(&script[..place.start]);
            match quoting {
                Quoting::None => self.check_known(name)?,
                // The value is written into the document, and one of its lines could end that.
                Quoting::Verbatim => self.refuse_value(name, multiline_value)?,
                Quoting::Single | Quoting::Double => {
                    let Some(quote) = opened_at else { continue };
                    let word_before = script[..quote].split_whitespace().next_back();
                    let is_whole_word =
                        place.start == quote + 1 && script[place.end..].starts_with(['\'', '"']);
                    if word_before.is_some_and(precedes_code) && !is_whole_word {
                        self.refuse_value(name, special_value)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn has_placeholder(&self, name: &str) -> bool {
        let is_index = name == "#" || name.is_empty() && self.parameters.is_empty();
        is_index || self.parameters.iter().any(|parameter| parameter.name == name)
    }

    fn check_known(&self, name: &str) -> Result<(), SweepError> {
        // The columns of a spreadsheet often have several words.
        let has_spaces = self.parameters.iter().any(|parameter| parameter.name.contains(' '));
        let is_word = name.starts_with(|c: char| c.is_alphabetic() || c == '_')
            && name.chars().all(|c| c.is_alphanumeric() || "_-".contains(c) || c == ' ' && has_spaces);
        if !is_word || self.has_placeholder(name) {
            return Ok(());
        }
        let mut known =
            Vec::from_iter(self.parameters.iter().map(|parameter| format!("`{{{}}}`", parameter.name)));
        if known.is_empty() {
            known.push("`{}`".to_owned());
        }
        Err(SweepError::Unknown { name: name.to_owned(), known: known.join(", ") })
    }

    fn refuse_value(&self, name: &str, find: fn(&Parameter) -> Option<&String>) -> Result<(), SweepError> {
        match self.parameters.iter().find(|parameter| parameter.name == name).and_then(find) {
            Some(value) => Err(SweepError::ValueInCode { name: name.to_owned(), value: value.clone() }),
            None => Ok(()),
        }
    }
}

fn special_value(parameter: &Parameter) -> Option<&String> {
    parameter.values.iter().find(|value| !is_plain(value))
}

fn multiline_value(parameter: &Parameter) -> Option<&String> {
    parameter.values.iter().find(|value| value.contains('\n'))
}

#[cfg(test)]
mod tests {
    use super::super::tests::parameter;
    use super::*;

    const VALUE: &str = "it's $5; echo b";

    /// Returns what the command prints for its one task. A single word is a line for the shell.
    fn run(words: &[&str]) -> Result<String, SweepError> {
        let is_shell = words.len() == 1;
        let shell: &[&str] = if is_shell { &["/bin/sh", "-c"] } else { &[] };
        let argv = Vec::from_iter(shell.iter().chain(words).map(|word| (*word).to_owned()));
        let mut sweep = Sweep { parameters: vec![parameter("", &[VALUE])], is_shell, ..Sweep::default() };
        sweep.bind_command(&argv)?;
        let argv = sweep.arguments(&argv, 1);
        let output =
            std::process::Command::new(&argv[0]).args(&argv[1..]).envs(sweep.variables(Some(1))).output();
        Ok(String::from_utf8(output.unwrap().stdout).unwrap())
    }

    #[test]
    fn a_value_arrives_unchanged_or_the_command_is_refused() {
        for words in [
            &["printf %s {}"][..],
            &["printf", "%s", "{}"],
            &["sh", "-c", "printf %s {}"],
            &["sh", "-o", "errexit", "-uc", "printf %s \"{}\""],
            &["sh", "-c", "printf %s \"$1\"", "sh", "{}"],
            &["sh -c 'printf %s \"$1\"' sh {}"],
        ] {
            assert_eq!(run(words).as_deref(), Ok(VALUE), "{words:?}");
        }
        for words in [
            &["env", "sh", "-c", "printf %s {}"][..],
            &["python3", "-c", "print('{}')"],
            &["sh -c 'printf %s {}'"],
            &["eval \"printf %s {}\""],
        ] {
            assert!(matches!(run(words), Err(SweepError::ValueInCode { .. })), "{words:?}");
        }
    }

    #[test]
    fn a_mistyped_column_of_several_words_is_refused() {
        let mut sweep = Sweep { parameters: vec![parameter("learning rate", &["1"])], ..Sweep::default() };
        let bound = sweep.bind_command(&["echo".to_owned(), "{Learning rate}".to_owned()]);
        assert!(matches!(bound, Err(SweepError::Unknown { .. })));
    }

    #[test]
    fn an_unknown_word_in_braces_is_refused_unless_it_is_the_shells_or_in_its_quotes() {
        for words in [&["echo", "{}", "run-{sed}"][..], &["echo {} {sed}"], &["sh", "-c", "echo {} {sed}"]] {
            assert!(matches!(run(words), Err(SweepError::Unknown { .. })), "{words:?}");
        }
        assert_eq!(run(&["a=1; printf %s ${a} '{print}' \"{b}\""]).as_deref(), Ok("1{print}{b}"));
        assert_eq!(run(&["printf", "%s", "{\"a\":1}"]).as_deref(), Ok("{\"a\":1}"));
    }
}
