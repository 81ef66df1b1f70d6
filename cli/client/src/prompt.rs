//! Asks the user. Passwords and tokens come from files, or from the terminal without an echo.

use std::io::IsTerminal;
use std::path::Path;

use anyhow::{Context as _, bail};
use crossterm::event::{self, Event, KeyCode, KeyModifiers};
use crossterm::terminal::{disable_raw_mode, enable_raw_mode};

use crate::error::CommandError;

/// Prints a question, and returns the answer in lower case, without the spaces around it. Fails after Ctrl-D, which is no answer.
pub(crate) fn line(question: &str) -> anyhow::Result<String> {
    eprint!("{question}");
    let mut answer = String::new();
    if std::io::stdin().read_line(&mut answer)? == 0 {
        eprintln!();
        bail!(CommandError::Usage("nothing was changed".to_owned()));
    }
    Ok(answer.trim().to_lowercase())
}

/// Reads a file without its final newline. `-` is stdin.
pub(crate) fn secret_file(path: &Path) -> anyhow::Result<String> {
    let text = if path == Path::new("-") {
        std::io::read_to_string(std::io::stdin())
    } else {
        std::fs::read_to_string(path)
    };
    let text = text.with_context(|| format!("could not read `{}`", path.display()))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// Reads a password from `file`, which is the value of `flag`, or else asks for it.
pub(crate) fn password(prompt: &str, flag: &str, file: Option<&Path>) -> anyhow::Result<String> {
    if let Some(file) = file {
        return secret_file(file);
    }
    if !std::io::stdin().is_terminal() {
        bail!(CommandError::Usage(format!("there is no terminal to ask for the password; pass {flag} FILE")));
    }
    // In raw mode Ctrl-C is a key and not a signal, so the terminal is always restored.
    enable_raw_mode()?;
    eprint!("{prompt}: ");
    let typed = read_hidden_line();
    disable_raw_mode()?;
    eprintln!();
    typed
}

fn read_hidden_line() -> anyhow::Result<String> {
    let mut line = String::new();
    loop {
        let Event::Key(key) = event::read()? else { continue };
        match (key.code, key.modifiers.contains(KeyModifiers::CONTROL)) {
            (KeyCode::Enter, _) | (KeyCode::Char('j'), true) => return Ok(line),
            (KeyCode::Char('c' | 'd'), true) => {
                bail!(CommandError::Usage("nothing was changed".to_owned()));
            }
            (KeyCode::Char('u'), true) => line.clear(),
            (KeyCode::Backspace, _) | (KeyCode::Char('h'), true) => _ = line.pop(),
            (KeyCode::Char(typed), false) => line.push(typed),
            _ => {}
        }
    }
}
