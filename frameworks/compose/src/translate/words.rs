//! Splits a command that is a string into arguments, as `docker compose config` 5.5 does. That is not quite as a shell does.

/// What the current character is inside of.
#[derive(Clone, Copy, PartialEq)]
enum Within {
    Nothing,
    SingleQuotes,
    DoubleQuotes,
    /// `` `…` `` or `$(…)`, until this character. It stays in the word as it is written.
    Substitution(char),
}

/// Splits a command at unquoted whitespace, up to the first shell operator, which is also returned. `None` if a quote is left open.
pub(super) fn split_words(line: &str) -> Option<(Vec<String>, Option<char>)> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut within = Within::Nothing;
    let mut operator = None;
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match (character, within) {
            (';' | '&' | '|' | '<' | '>', Within::Nothing) => {
                operator = Some(character);
                break;
            }
            (_, Within::Nothing) if character.is_ascii_whitespace() => words.extend(word.take()),
            ('\\', _) if within != Within::SingleQuotes => {
                word.get_or_insert_default().push(unescaped(characters.next()?));
            }
            ('\'' | '"', Within::Nothing) => {
                word.get_or_insert_default();
                within = if character == '"' { Within::DoubleQuotes } else { Within::SingleQuotes };
            }
            ('\'', Within::SingleQuotes) | ('"', Within::DoubleQuotes) => within = Within::Nothing,
            _ => {
                let word = word.get_or_insert_default();
                within = match (character, within) {
                    ('`', Within::Nothing) => Within::Substitution('`'),
                    ('(', Within::Nothing) if word.ends_with('$') => Within::Substitution(')'),
                    (_, Within::Substitution(end)) if character == end => Within::Nothing,
                    _ => within,
                };
                word.push(character);
            }
        }
    }
    if within != Within::Nothing {
        return None;
    }
    // The `2` of `2>&1` belongs to the operator.
    words.extend(word.filter(|last| operator != Some('>') || last.parse::<u8>().is_err()));
    Some((words, operator))
}

fn unescaped(character: char) -> char {
    match character {
        'n' => '\n',
        't' => '\t',
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The answers are those of Docker Compose.
    #[test]
    fn a_command_is_split_as_by_compose() {
        for (line, expected) in [
            (
                r#"a\nb a\tb a\rb "c\nd\x" 'e\nf' \" #c"#,
                &["a\nb", "a\tb", "arb", "c\ndx", r"e\nf", "\"", "#c"][..],
            ),
            ("echo `a b` c", &["echo", "`a b`", "c"]),
            ("echo $(a | b; 'c d') e", &["echo", "$(a | b; 'c d')", "e"]),
            (r#"echo "$(a "b c")" d"#, &["echo", "$(a b", "c)", "d"]),
            (r#"echo '' "" a'b c'd 2>&1"#, &["echo", "", "", "ab cd"]),
            ("echo 12a>x", &["echo", "12a"]),
        ] {
            assert_eq!(split_words(line).unwrap().0, expected, "{line}");
        }
        assert_eq!(["a 'b", "a $(b", "a\\"].map(split_words), [None, None, None]);
    }
}
