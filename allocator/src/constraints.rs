//! Offer constraints, with which a framework restricts the agents it is offered in each role.
//!
//! The master validates and compiles the constraints once, when the framework subscribes.

use std::collections::{BTreeMap, BTreeSet};

use libprocess::quoted;
use mesos_api::pattern::{Budget, Pattern, PatternError};
use mesos_api::v1::scheduler::attribute_constraint::selector::PseudoattributeType;
use mesos_api::v1::scheduler::attribute_constraint::{
    Predicate as PredicateProto, Selector as SelectorProto,
};
use mesos_api::v1::scheduler::{AttributeConstraint, OfferConstraints};
use mesos_api::v1::value::Type;
use mesos_api::v1::{Attribute, DomainInfo};

/// The size limit for all of a framework's regular expressions, in bytes; see [`Budget`]. Fits about 230
/// short patterns.
const PATTERN_BUDGET: usize = 32 << 10;

/// Size limits for a compiled regular expression. Matching time grows with size, so these limits bound the
/// CPU time that a framework can consume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RegexLimits {
    /// Maximum memory, in bytes.
    pub bytes: usize,
    /// Maximum number of NFA states.
    pub instructions: usize,
}

impl Default for RegexLimits {
    fn default() -> Self {
        RegexLimits { bytes: 4096, instructions: 100 }
    }
}

/// A framework's validated and compiled offer constraints.
///
/// Each role has a list of groups. An agent matches if it satisfies every constraint in at least one group. A
/// role without an entry accepts every agent.
#[derive(Debug, Clone, Default)]
pub struct Constraints(BTreeMap<String, Vec<Vec<Constraint>>>);

#[derive(Debug, Clone)]
struct Constraint {
    selector: Selector,
    predicate: Predicate,
}

#[derive(Debug, Clone)]
enum Selector {
    Attribute(String),
    Hostname,
    Region,
    Zone,
}

#[derive(Debug, Clone)]
enum Predicate {
    Exists,
    NotExists,
    Equals { text: String, wanted: bool },
    Matches { regex: Pattern, wanted: bool },
}

/// The properties of an agent that constraints can test.
#[derive(Debug, Clone, Copy)]
pub struct AgentView<'a> {
    /// Tested by `HOSTNAME`.
    pub hostname: &'a str,
    /// If a name occurs more than once, the first attribute is used.
    pub attributes: &'a [Attribute],
    /// Tested by `REGION` and `ZONE`.
    pub domain: Option<&'a DomainInfo>,
}

/// The value of a selector on an agent.
enum SelectedValue<'a> {
    Nothing,
    Text(&'a str),
    /// A scalar, ranges or set attribute.
    Other,
}

/// Why the offer constraints of a framework are rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum ConstraintsError {
    #[error("There are {n_constraints} offer constraints; a framework has at most {MAX_CONSTRAINTS}")]
    TooMany { n_constraints: usize },
    #[error("Offer constraints specify role '{}' which is not contained in the list of roles", quoted(.role))]
    UnknownRole { role: String },
    #[error("Offer constraints for role '{}' are invalid: {source}", quoted(.role))]
    Invalid { role: String, source: ConstraintError },
}

/// Why the offer constraints for one role are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum ConstraintError {
    #[error("there is no group; omit the role to accept every offer")]
    NoGroup,
    #[error("a group is empty; it needs at least one constraint")]
    EmptyGroup,
    #[error("there is no pseudo-attribute UNKNOWN")]
    UnknownPseudoAttribute,
    #[error("a selector must have exactly one of 'attribute_name' and 'pseudoattribute_type'")]
    SelectorCount,
    #[error("a constraint must have exactly one predicate")]
    PredicateCount,
    #[error("the regular expression '{}' cannot be used: {source}", quoted(.regex))]
    Regex { regex: String, source: PatternError },
    #[error("the regular expression '{}' cannot be used: its program has {n_instructions} instructions, more than {limit}", quoted(.regex))]
    RegexTooLarge { regex: String, n_instructions: usize, limit: usize },
}

/// The limit per framework. Each constraint may be evaluated on every agent that a cycle visits.
const MAX_CONSTRAINTS: usize = 1000;

impl Constraints {
    /// Calls [`Constraints::compile_within`] with the default limits.
    ///
    /// # Errors
    ///
    /// Returns a message that says which constraints are invalid, and why.
    pub fn compile(constraints: &OfferConstraints, roles: &[String]) -> Result<Self, ConstraintsError> {
        Constraints::compile_within(constraints, roles, RegexLimits::default())
    }

    /// Validates and compiles `constraints`. Each role must be in `roles`, and each regular expression within
    /// `limits`.
    ///
    /// # Errors
    ///
    /// Returns a message that says which constraints are invalid, and why.
    pub fn compile_within(
        constraints: &OfferConstraints,
        roles: &[String],
        limits: RegexLimits,
    ) -> Result<Self, ConstraintsError> {
        let roles: BTreeSet<&str> = roles.iter().map(String::as_str).collect();
        let groups = constraints.role_constraints.values().flat_map(|it| &it.groups);
        let n_constraints: usize = groups.map(|group| group.attribute_constraints.len().max(1)).sum();
        if n_constraints > MAX_CONSTRAINTS {
            return Err(ConstraintsError::TooMany { n_constraints });
        }
        let mut entries: Vec<_> = constraints.role_constraints.iter().collect();
        entries.sort_by_key(|(role, _)| role.as_str());
        let (mut compiled, mut budget) = (BTreeMap::new(), Budget::new(PATTERN_BUDGET));
        for (role, constraints) in entries {
            if !roles.contains(role.as_str()) {
                return Err(ConstraintsError::UnknownRole { role: role.clone() });
            }
            let of_role = |source| ConstraintsError::Invalid { role: role.clone(), source };
            if constraints.groups.is_empty() {
                return Err(of_role(ConstraintError::NoGroup));
            }
            let mut groups = Vec::new();
            for group in &constraints.groups {
                if group.attribute_constraints.is_empty() {
                    return Err(of_role(ConstraintError::EmptyGroup));
                }
                let group = group.attribute_constraints.iter().map(|it| constraint(it, limits, &mut budget));
                groups.push(group.collect::<Result<_, _>>().map_err(of_role)?);
            }
            compiled.insert(role.clone(), groups);
        }
        Ok(Constraints(compiled))
    }

    /// Returns true if there are no constraints.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if `role` has constraints.
    pub fn is_for(&self, role: &str) -> bool {
        self.0.contains_key(role)
    }

    /// Returns true if `agent` satisfies the constraints of `role`.
    pub fn allow(&self, role: &str, agent: AgentView<'_>) -> bool {
        let holds = |group: &Vec<Constraint>| group.iter().all(|constraint| constraint.holds(agent));
        self.0.get(role).is_none_or(|groups| groups.iter().any(holds))
    }
}

fn constraint(
    constraint: &AttributeConstraint,
    limits: RegexLimits,
    budget: &mut Budget,
) -> Result<Constraint, ConstraintError> {
    Ok(Constraint {
        selector: selector(&constraint.selector)?,
        predicate: predicate(&constraint.predicate, limits, budget)?,
    })
}

fn selector(selector: &SelectorProto) -> Result<Selector, ConstraintError> {
    match (&selector.attribute_name, selector.pseudoattribute_type) {
        (Some(name), None) => Ok(Selector::Attribute(name.clone())),
        (None, Some(_)) => match selector.pseudoattribute_type() {
            PseudoattributeType::Hostname => Ok(Selector::Hostname),
            PseudoattributeType::Region => Ok(Selector::Region),
            PseudoattributeType::Zone => Ok(Selector::Zone),
            PseudoattributeType::Unknown => Err(ConstraintError::UnknownPseudoAttribute),
        },
        _ => Err(ConstraintError::SelectorCount),
    }
}

fn predicate(
    proto: &PredicateProto,
    limits: RegexLimits,
    budget: &mut Budget,
) -> Result<Predicate, ConstraintError> {
    let mut all = Vec::new();
    if proto.exists.is_some() {
        all.push(Predicate::Exists);
    }
    if proto.not_exists.is_some() {
        all.push(Predicate::NotExists);
    }
    if let Some(equals) = &proto.text_equals {
        all.push(Predicate::Equals { text: equals.value.clone(), wanted: true });
    }
    if let Some(equals) = &proto.text_not_equals {
        all.push(Predicate::Equals { text: equals.value.clone(), wanted: false });
    }
    if let Some(matches) = &proto.text_matches {
        all.push(Predicate::Matches { regex: compile(&matches.regex, limits, budget)?, wanted: true });
    }
    if let Some(matches) = &proto.text_not_matches {
        all.push(Predicate::Matches { regex: compile(&matches.regex, limits, budget)?, wanted: false });
    }
    match all.pop() {
        Some(predicate) if all.is_empty() => Ok(predicate),
        _ => Err(ConstraintError::PredicateCount),
    }
}

/// Compiles a regular expression that must match the entire value.
fn compile(regex: &str, limits: RegexLimits, budget: &mut Budget) -> Result<Pattern, ConstraintError> {
    let refused = |source| ConstraintError::Regex { regex: regex.to_owned(), source };
    let parsed = budget.parse(regex).map_err(refused)?;
    let n_instructions = parsed.measure(limits.bytes).map_err(refused)?;
    if n_instructions > limits.instructions {
        let limit = limits.instructions;
        return Err(ConstraintError::RegexTooLarge { regex: regex.to_owned(), n_instructions, limit });
    }
    parsed.compile(limits.bytes).map_err(refused)
}

impl Constraint {
    fn holds(&self, agent: AgentView<'_>) -> bool {
        let found = self.selector.find(agent);
        match (&self.predicate, found) {
            (Predicate::Exists, found) => !matches!(found, SelectedValue::Nothing),
            (Predicate::NotExists, found) => matches!(found, SelectedValue::Nothing),
            (
                Predicate::Equals { wanted, .. } | Predicate::Matches { wanted, .. },
                SelectedValue::Nothing,
            ) => !wanted,
            (Predicate::Equals { text, wanted }, SelectedValue::Text(value)) => (value == text) == *wanted,
            (Predicate::Matches { regex, wanted }, SelectedValue::Text(value)) => {
                regex.is_match(value) == *wanted
            }
            // Text predicates always pass for non-text attributes.
            (Predicate::Equals { .. } | Predicate::Matches { .. }, SelectedValue::Other) => true,
        }
    }
}

impl Selector {
    fn find<'a>(&self, agent: AgentView<'a>) -> SelectedValue<'a> {
        let text = |text: Option<&'a str>| text.map_or(SelectedValue::Nothing, SelectedValue::Text);
        let domain = agent.domain.and_then(|DomainInfo { fault_domain }| fault_domain.as_ref());
        match self {
            Selector::Hostname => SelectedValue::Text(agent.hostname),
            Selector::Region => text(domain.map(|it| it.region.name.as_str())),
            Selector::Zone => text(domain.map(|it| it.zone.name.as_str())),
            Selector::Attribute(name) => match agent.attributes.iter().find(|it| it.name == *name) {
                None => SelectedValue::Nothing,
                Some(it) if it.r#type() == Type::Text => {
                    SelectedValue::Text(it.text.as_ref().map_or("", |text| &text.value))
                }
                Some(_) => SelectedValue::Other,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compile(regex: &str, limits: RegexLimits) -> Result<Pattern, ConstraintError> {
        super::compile(regex, limits, &mut Budget::new(PATTERN_BUDGET))
    }

    fn check(selector: &str, predicate: &str) -> Result<bool, ConstraintsError> {
        let json = format!(
            r#"{{"role_constraints": {{"*": {{"groups": [{{"attribute_constraints": [{{"selector": {selector}, "predicate": {predicate}}}]}}]}}}}}}"#
        );
        let constraints: OfferConstraints = mesos_api::json::from_slice(json.as_bytes()).unwrap();
        let attributes = mesos_api::attributes::parse("rack:r1;size:3").unwrap();
        let agent = AgentView { hostname: "node-7", attributes: &attributes, domain: None };
        Ok(Constraints::compile(&constraints, &["*".into()])?.allow("*", agent))
    }

    #[test]
    fn predicates_on_text_on_missing_attributes_and_on_numbers() {
        let attribute = |name: &str| format!(r#"{{"attribute_name": "{name}"}}"#);
        let value =
            |kind: &str, value: &str| format!(r#"{{"{kind}": {{"value": "{value}", "regex": "{value}"}}}}"#);
        for (predicate, text, missing, number) in [
            (r#"{"exists": {}}"#.to_owned(), true, false, true),
            (r#"{"not_exists": {}}"#.to_owned(), false, true, false),
            (value("text_equals", "r1"), true, false, true),
            (value("text_not_equals", "r1"), false, true, true),
            (value("text_matches", "r[0-9]"), true, false, true),
            (value("text_matches", "r"), false, false, true),
            (value("text_not_matches", "r[0-9]"), false, true, true),
        ] {
            assert_eq!(check(&attribute("rack"), &predicate), Ok(text), "{predicate}");
            assert_eq!(check(&attribute("nothing"), &predicate), Ok(missing), "{predicate}");
            assert_eq!(check(&attribute("size"), &predicate), Ok(number), "{predicate}");
        }
        let hostname = r#"{"pseudoattribute_type": "HOSTNAME"}"#;
        assert_eq!(check(hostname, &value("text_matches", "node-.*")), Ok(true));
        assert_eq!(check(r#"{"pseudoattribute_type": "ZONE"}"#, r#"{"exists": {}}"#), Ok(false));
    }

    #[test]
    fn all_constraints_of_one_group_have_to_hold() {
        let is = |name: &str, text: &str| {
            format!(
                r#"{{"selector": {{"attribute_name": "{name}"}}, "predicate": {{"text_equals": {{"value": "{text}"}}}}}}"#
            )
        };
        let (rack, zone, other) = (is("rack", "r1"), is("zone", "z1"), is("rack", "r2"));
        let json = format!(
            r#"{{"role_constraints": {{"r": {{"groups": [
                {{"attribute_constraints": [{rack}, {zone}]}}, {{"attribute_constraints": [{other}]}}
            ]}}}}}}"#
        );
        let constraints: OfferConstraints = mesos_api::json::from_slice(json.as_bytes()).unwrap();
        let constraints = Constraints::compile(&constraints, &["r".into(), "s".into()]).unwrap();
        let allows = |role: &str, attributes: &str| {
            let attributes = mesos_api::attributes::parse(attributes).unwrap();
            constraints.allow(role, AgentView { hostname: "h", attributes: &attributes, domain: None })
        };
        assert!(allows("r", "rack:r1;zone:z1"), "all of the first group");
        assert!(!allows("r", "rack:r1"), "a part of the first group");
        assert!(allows("r", "rack:r2"), "the second group");
        assert!(allows("s", "rack:r9"), "a role without constraints");
        // If a name occurs more than once, the first attribute is used.
        assert!(allows("r", "rack:r2;rack:r9"));
        assert!(!allows("r", "rack:r9;rack:r2"));
    }

    #[test]
    fn region_and_zone_are_found_in_the_domain() {
        use mesos_api::v1::domain_info::{FaultDomain, fault_domain};
        let region = fault_domain::RegionInfo { name: "north".to_owned() };
        let zone = fault_domain::ZoneInfo { name: "n1".to_owned() };
        let domain = DomainInfo { fault_domain: Some(FaultDomain { region, zone }) };
        for (selector, text) in [("REGION", "north"), ("ZONE", "n1")] {
            let json = format!(
                r#"{{"role_constraints": {{"*": {{"groups": [{{"attribute_constraints": [{{
                    "selector": {{"pseudoattribute_type": "{selector}"}},
                    "predicate": {{"text_equals": {{"value": "{text}"}}}}
                }}]}}]}}}}}}"#
            );
            let constraints: OfferConstraints = mesos_api::json::from_slice(json.as_bytes()).unwrap();
            let constraints = Constraints::compile(&constraints, &["*".into()]).unwrap();
            let at = |domain| AgentView { hostname: "h", attributes: &[], domain };
            assert!(constraints.allow("*", at(Some(&domain))), "{selector}");
            assert!(!constraints.allow("*", at(None)), "{selector}");
        }
    }

    #[test]
    fn the_number_of_constraints_is_bounded() {
        let one = r#"{"selector": {"attribute_name": "a"}, "predicate": {"exists": {}}}"#;
        let many = vec![one; 1001].join(",");
        let json = format!(
            r#"{{"role_constraints": {{"*": {{"groups": [{{"attribute_constraints": [{many}]}}]}}}}}}"#
        );
        let constraints: OfferConstraints = mesos_api::json::from_slice(json.as_bytes()).unwrap();
        let error = Constraints::compile(&constraints, &["*".into()]).unwrap_err();
        assert!(matches!(error, ConstraintsError::TooMany { n_constraints: 1001 }), "{error}");
    }

    #[test]
    fn invalid_constraints_are_refused() {
        let exists = r#"{"exists": {}}"#;
        for (selector, predicate, why) in [
            ("{}", exists, "exactly one of"),
            (r#"{"attribute_name": "a", "pseudoattribute_type": "ZONE"}"#, exists, "exactly one of"),
            (r#"{"attribute_name": "a"}"#, "{}", "exactly one predicate"),
            (r#"{"attribute_name": "a"}"#, r#"{"exists": {}, "not_exists": {}}"#, "exactly one predicate"),
            (r#"{"attribute_name": "a"}"#, r#"{"text_matches": {"regex": "("}}"#, "cannot be used"),
            (r#"{"attribute_name": "a"}"#, r#"{"text_matches": {"regex": "a)|(b"}}"#, "cannot be used"),
            (r#"{"attribute_name": "a"}"#, r#"{"text_matches": {"regex": "(.{100}){100}"}}"#, "4096 bytes"),
            (
                r#"{"attribute_name": "a"}"#,
                r#"{"text_matches": {"regex": "a{98}"}}"#,
                "has 101 instructions, more than 100",
            ),
        ] {
            let error = check(selector, predicate).unwrap_err();
            assert!(error.to_string().contains(why), "{error}");
        }
        let empty: OfferConstraints =
            mesos_api::json::from_slice(br#"{"role_constraints": {"*": {}}}"#).unwrap();
        let text = Constraints::compile(&empty, &["*".into()]).unwrap_err().to_string();
        assert!(text.contains("no group"), "{text:?}");
        let text = Constraints::compile(&empty, &["a".into()]).unwrap_err().to_string();
        assert!(text.contains("not contained"), "{text:?}");
    }

    #[test]
    fn perl_classes_are_ascii_and_the_whole_value_has_to_match() {
        let matches = |regex: &str, value: &str| {
            compile(regex, RegexLimits::default()).map(|regex| regex.is_match(value))
        };
        for (regex, value, expected) in [
            (r"r\d+", "r12", true),
            (r"r\d+", "xr12", false),
            (r"[\w-]+", "a_9-b", true),
            (r"\w+", "é", false),
            (r"\D\S\W", "aé ", true),
            (r"[^\d]", "1", false),
            (r"\\d", r"\d", true),
            (r"(\w+\.)*example\.com", "a.b.example.com", true),
            (".", "é", true),
        ] {
            assert_eq!(matches(regex, value), Ok(expected), "{regex} on {value}");
        }
        let tight = RegexLimits { bytes: 4096, instructions: 5 };
        let error = compile("abcdef", tight).unwrap_err().to_string();
        assert!(error.contains("more than 5"), "{error:?}");
        let wide = RegexLimits { bytes: 1 << 20, instructions: 10_000 };
        assert!(compile(".{400}", wide).is_ok());
    }

    #[test]
    fn expressions_that_are_slow_to_parse_are_refused() {
        let compile = |regex: &str| compile(regex, RegexLimits::default());
        for class in [r"[\s\S]", r"\p{Any}", r"[\x00-\x{10FFFF}]", "[a[^b]]", "[a[:^digit:]]"] {
            for regex in [format!("(?i){class}"), format!("a(?i:{class}){{0}}")] {
                assert!(compile(&regex).unwrap_err().to_string().contains("with (?i)"), "{regex}");
            }
        }
        let error = compile(&"a{0}".repeat(2000)).unwrap_err().to_string();
        assert!(error.contains("longer than 4096"), "{error:?}");
        let error = compile(&r"\pL{0}".repeat(40)).unwrap_err().to_string();
        assert!(error.contains("together exceed"), "{error:?}");
        assert!(compile(&format!("{}a{}", "(".repeat(200), ")".repeat(200))).is_err());
        assert!(compile(r"(?i)[\w-]+[^.]\S").unwrap().is_match("Rack-1xy"));
        assert!(compile(r"(?x)a #comment").unwrap().is_match("a"));
    }

    #[test]
    fn the_expressions_of_a_framework_share_a_budget() {
        let compile = |n: usize| {
            let one = r#"{"selector": {"attribute_name": "a"}, "predicate": {"text_matches": {"regex": "r[0-9]"}}}"#;
            let many = vec![one; n].join(",");
            let json = format!(
                r#"{{"role_constraints": {{"*": {{"groups": [{{"attribute_constraints": [{many}]}}]}}}}}}"#
            );
            Constraints::compile(&mesos_api::json::from_slice(json.as_bytes()).unwrap(), &["*".into()])
        };
        assert!(compile(200).is_ok());
        let error = compile(300).unwrap_err().to_string();
        assert!(error.contains("together exceed 32768 bytes"), "{error:?}");
    }
}
