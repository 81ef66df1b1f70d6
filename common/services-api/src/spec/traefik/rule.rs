//! Parses the rule of a router, to learn which hosts it matches. See "Rules and priority" in Traefik's routing reference.

use std::collections::BTreeSet;

/// The matchers beside `Host`, with their numbers of arguments.
const MATCHERS: [(&str, usize); 9] = [
    ("Path", 1),
    ("PathPrefix", 1),
    ("PathRegexp", 1),
    ("Method", 1),
    ("ClientIP", 1),
    ("Header", 2),
    ("HeaderRegexp", 2),
    ("Query", 2),
    ("QueryRegexp", 2),
];
const LENGTH_MAX: usize = 2048;
const DEPTH_MAX: usize = 16;

/// Continues a sentence about a rule.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum RuleError {
    #[error(
        "must be at most {LENGTH_MAX} bytes of matchers such as Host(`example.com`), joined by &&, || and !"
    )]
    Syntax,
    #[error(
        "has a matcher other than Host, Path, PathPrefix, PathRegexp, Method, ClientIP, Header, Query and their Regexp forms"
    )]
    Matcher,
    #[error("has a matcher with a wrong number of arguments; join several values with ||")]
    Arguments,
    #[error(
        "has an invalid regular expression or range of addresses, or a path that does not start with `/`"
    )]
    Value,
    #[error("has a host that is not a DNS name")]
    Host,
    #[error(
        "must require a Host(`NAME`) in each alternative, so that it cannot match another team's requests"
    )]
    AnyHost,
}

#[derive(Debug, PartialEq)]
pub(super) struct Rule {
    /// Written anew, so that Traefik cannot read it differently.
    pub(super) text: String,
    pub(super) hosts: BTreeSet<String>,
}

struct Expression {
    text: String,
    /// Whether it matches only requests for a host that it names.
    requires_host: bool,
}

impl Rule {
    pub(super) fn parse(text: &str) -> Result<Rule, RuleError> {
        let mut parser = Parser { rest: text, hosts: BTreeSet::new() };
        let whole = if text.len() > LENGTH_MAX { Err(RuleError::Syntax) } else { parser.any(0) }?;
        if !parser.rest.trim().is_empty() {
            return Err(RuleError::Syntax);
        }
        if whole.requires_host {
            Ok(Rule { text: whole.text, hosts: parser.hosts })
        } else {
            Err(RuleError::AnyHost)
        }
    }
}

struct Parser<'a> {
    rest: &'a str,
    hosts: BTreeSet<String>,
}

impl<'a> Parser<'a> {
    fn take(&mut self, token: &str) -> bool {
        self.rest.trim_start().strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn any(&mut self, depth: usize) -> Result<Expression, RuleError> {
        let mut left = self.all(depth)?;
        while self.take("||") {
            let right = self.all(depth)?;
            let requires_host = left.requires_host && right.requires_host;
            left = Expression { text: format!("{} || {}", left.text, right.text), requires_host };
        }
        Ok(left)
    }

    fn all(&mut self, depth: usize) -> Result<Expression, RuleError> {
        let mut left = self.operand(depth)?;
        while self.take("&&") {
            let right = self.operand(depth)?;
            let requires_host = left.requires_host || right.requires_host;
            left = Expression { text: format!("{} && {}", left.text, right.text), requires_host };
        }
        Ok(left)
    }

    fn operand(&mut self, depth: usize) -> Result<Expression, RuleError> {
        if depth > DEPTH_MAX {
            return Err(RuleError::Syntax);
        }
        if self.take("!") {
            return Ok(Expression {
                text: format!("!{}", self.operand(depth + 1)?.text),
                requires_host: false,
            });
        }
        if !self.take("(") {
            return self.matcher();
        }
        let inner = self.any(depth + 1)?;
        self.take(")")
            .then(|| Expression { text: format!("({})", inner.text), ..inner })
            .ok_or(RuleError::Syntax)
    }

    fn matcher(&mut self) -> Result<Expression, RuleError> {
        let (name, rest) = self.rest.split_once('(').ok_or(RuleError::Syntax)?;
        let name = name.trim();
        self.rest = rest;
        let mut arguments = vec![self.string()?];
        while self.take(",") {
            arguments.push(self.string()?);
        }
        if !self.take(")") {
            return Err(RuleError::Syntax);
        }
        let (_, n_arguments) =
            MATCHERS.into_iter().chain([("Host", 1)]).find(|it| it.0 == name).ok_or(RuleError::Matcher)?;
        if arguments.len() != n_arguments {
            return Err(RuleError::Arguments);
        }
        let is_valid = match (name, arguments[n_arguments - 1]) {
            ("Path" | "PathPrefix", path) => path.starts_with('/'),
            ("ClientIP", range) => super::is_range(range),
            (_, value) => !name.ends_with("Regexp") || super::regex::parse(value).is_some(),
        };
        if !is_valid {
            return Err(RuleError::Value);
        }
        if name == "Host" {
            let is_label =
                |it: &str| !it.is_empty() && it.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
            if !arguments[0].split('.').all(is_label) {
                return Err(RuleError::Host);
            }
            self.hosts.insert(arguments[0].to_ascii_lowercase());
        }
        Ok(Expression {
            text: format!("{name}(`{}`)", arguments.join("`, `")),
            requires_host: name == "Host",
        })
    }

    /// Reads a string of Go without escapes.
    fn string(&mut self) -> Result<&'a str, RuleError> {
        let quote = ["`", "\""].into_iter().find(|it| self.take(it)).ok_or(RuleError::Syntax)?;
        let (text, rest) = self.rest.split_once(quote).ok_or(RuleError::Syntax)?;
        self.rest = rest;
        if quote != "`" && text.contains(['`', '\\']) { Err(RuleError::Syntax) } else { Ok(text) }
    }
}
