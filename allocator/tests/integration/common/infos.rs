//! Builds `AgentInfo` and `FrameworkInfo` messages from script arguments.

use super::*;

pub(crate) fn agent_info(hostname: &str, attribute: Option<&str>) -> AgentInfo {
    let attribute = attribute.map(|text| Attribute {
        name: "attribute".to_owned(),
        r#type: value::Type::Text as i32,
        text: Some(value::Text { value: text.to_owned() }),
        ..Attribute::default()
    });
    AgentInfo { hostname: hostname.to_owned(), attributes: Vec::from_iter(attribute), ..AgentInfo::default() }
}

pub(crate) fn domain(region: &str) -> DomainInfo {
    let region = domain_info::fault_domain::RegionInfo { name: region.to_owned() };
    let zone = domain_info::fault_domain::ZoneInfo { name: "z".to_owned() };
    DomainInfo { fault_domain: Some(domain_info::FaultDomain { region, zone }) }
}

pub(crate) fn agent_capabilities(old: bool) -> Vec<agent_info::Capability> {
    use agent_info::capability::Type;
    let types = if old { &[][..] } else { &[Type::MultiRole, Type::HierarchicalRole] };
    types.iter().map(|it| agent_info::Capability { r#type: Some(*it as i32) }).collect()
}

/// Parses a framework's options from the arguments of its statement.
pub(super) fn framework_options(words: &[&str], info: &FrameworkInfo) -> FrameworkOptions {
    let option = |name: &str| words.iter().find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
    let suppressed_roles = names(option("suppressed").unwrap_or_default());
    let Some(wanted) = option("where") else {
        return FrameworkOptions { suppressed_roles, ..FrameworkOptions::default() };
    };
    let roles = match &info.roles[..] {
        [] => vec![info.role().to_owned()],
        roles => roles.to_vec(),
    };
    let (kind, text) = match wanted.strip_prefix('!') {
        Some(text) => ("text_not_equals", text),
        None => ("text_equals", wanted),
    };
    let constraint = format!(
        r#"{{"selector": {{"attribute_name": "attribute"}}, "predicate": {{"{kind}": {{"value": "{text}"}}}}}}"#
    );
    let groups = format!(r#"{{"groups": [{{"attribute_constraints": [{constraint}]}}]}}"#);
    let constraints = format!(r#"{{"role_constraints": {{"{}": {groups}}}}}"#, roles[0]);
    let constraints: OfferConstraints = mesos_api::json::from_slice(constraints.as_bytes()).unwrap();
    let constraints = Constraints::compile(&constraints, &roles).unwrap().into();
    FrameworkOptions { suppressed_roles, constraints }
}

pub(crate) fn framework_info(words: &[&str]) -> FrameworkInfo {
    use framework_info::capability::Type;
    let option = |name: &str| words.iter().find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
    let roles = option("role").unwrap_or("*");
    let mut types = Vec::new();
    for capability in option("caps").unwrap_or_default().split(',').filter(|it| !it.is_empty()) {
        types.push(match capability {
            "gpu" => Type::GpuResources,
            "revocable" => Type::RevocableResources,
            "shared" => Type::SharedResources,
            "region" => Type::RegionAware,
            "refined" => Type::ReservationRefinement,
            other => panic!("unknown capability `{other}`"),
        });
    }
    let mut info = FrameworkInfo { name: words[1].to_owned(), ..FrameworkInfo::default() };
    if words.contains(&"old") {
        #[expect(deprecated, reason = "old frameworks use it")]
        {
            info.role = Some(roles.to_owned());
        }
    } else {
        types.push(Type::MultiRole);
        info.roles = roles.split(',').map(str::to_owned).collect();
    }
    let capability = |it: &Type| framework_info::Capability { r#type: Some(*it as i32) };
    info.capabilities = types.iter().map(capability).collect();
    if let Some(sets) = option("min") {
        let sets = parse_min_allocatable_resources(sets).unwrap();
        let scalar = |amount: f64| value::Scalar { value: amount };
        let quantities = |set: &mesos_api::resources::Quantities| offer_filters::ResourceQuantities {
            quantities: set.iter().map(|(name, it)| (name.to_string(), scalar(it.to_f64()))).collect(),
        };
        let filters = OfferFilters {
            min_allocatable_resources: Some(offer_filters::MinAllocatableResources {
                quantities: sets.iter().map(quantities).collect(),
            }),
        };
        info.offer_filters = roles.split(',').map(|role| (role.to_owned(), filters.clone())).collect();
    }
    info
}
