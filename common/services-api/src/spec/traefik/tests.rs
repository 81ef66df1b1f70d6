use super::*;

fn routes(labels: &[&str]) -> Result<IngressRoutes, LabelError> {
    let mut spec = ServiceSpec::default();
    spec.template.network.stack = true;
    let defaults = ["routers.web.rule=Host(`a.example`)", "services.web.loadbalancer.server.port=80"];
    let all = defaults.iter().chain(labels).map(|it| it.split_once('=').unwrap());
    spec.template.labels =
        all.map(|(key, value)| (format!("traefik.http.{key}"), value.to_owned())).collect();
    spec.ingress_routes(&PathId::try_from("/eng/shop/web".to_owned()).unwrap()).map(Option::unwrap)
}

#[test]
fn labels_become_typed_entries_with_the_names_of_their_stack() {
    let found = routes(&[
        "routers.web.middlewares=Strip@docker, secure@file",
        "routers.web.tls=true",
        "routers.web.tls.certResolver=le",
        "middlewares.strip.stripPrefix.prefixes=/a,/b",
    ])
    .unwrap();
    let router = json!({
        "rule": "Host(`a.example`)", "service": "eng_shop~web", "tls": {"certresolver": "le"},
        "middlewares": ["eng_shop~strip", "secure@file"],
    });
    assert_eq!(found.routes.routers["eng_shop~web"], router);
    assert_eq!(
        found.routes.middlewares["eng_shop~strip"],
        json!({"stripprefix": {"prefixes": ["/a", "/b"]}})
    );
    assert_eq!(found.upstreams["eng_shop~web"], ("http".to_owned(), 80));
}

#[test]
fn no_label_reaches_beyond_its_stack() {
    for label in [
        "routers.web.service=api@internal",
        "routers.web.service=ops_bank~web",
        "routers.web.middlewares=ops_bank~auth@http",
        "routers.web.tls.domains[0].main=bank.example",
        "routers.web.priority=many",
        "routers.other.tls=true",
        "services.web.loadbalancer.server.url=http://198.19.0.9",
        "services.web.loadbalancer.server.scheme=http://198.19.0.9/#",
        "middlewares.x.forwardauth.address=http://198.19.0.9",
        "middlewares.x.basicauth.usersfile=/acme.json",
        "middlewares.x.headers.customrequestheaders.a.b=c",
        "middlewares.x.addprefix.prefix=\u{7f}",
    ] {
        assert!(routes(&[label]).is_err(), "{label}");
    }
}

#[test]
fn no_middleware_stops_or_exhausts_traefik() {
    let (plain, chain) =
        ("middlewares.a.basicauth.users=me:$2y$05$x", "middlewares.b.chain.middlewares=a,c@file");
    assert!(routes(&[plain, chain]).is_ok());
    for label in [
        "middlewares.x.basicauth.realm=Staff",
        "middlewares.x.basicauth.users=me:$2y$31$x",
        "middlewares.a.compress=true",
        "middlewares.x.retry.attempts=0",
        "middlewares.x.headers.framedeny=false",
        "middlewares.x.ipallowlist.sourcerange=10.0.0.0/33",
        "middlewares.x.chain.middlewares=b",
        "middlewares.x.chain.middlewares=of-another-service",
        &format!("routers.web.middlewares={}", ["b"; 17].join(",")),
    ] {
        assert!(routes(&[plain, chain, label]).is_err(), "{label}");
    }
}

#[test]
fn no_replacement_multiplies_a_request() {
    let accepts = |regex: &str, replacement: &str| {
        let label = |field, value| format!("middlewares.x.replacepathregex.{field}={value}");
        routes(&[&label("regex", regex), &label("replacement", replacement)]).is_ok()
    };
    assert!(
        accepts(r"^https?://(www\.)?([^/]+)/(\w*)", "https://${2}/$3") && accepts("^/api(/(.*))?", "/$2")
    );
    for (regex, replacement) in [
        ("^(.*)", "$1${1}"),
        ("^((.*))", "$1$2"),
        ("^(.*)", "$0$1"),
        ("^(?P<a>.*)", "$a$1"),
        ("^|x*", "long"),
        ("^(", ""),
        ("^(.*)", "$1$$1$1$$2"),
        ("^[[a]?((.*))]?", "$1$2"),
    ] {
        assert!(!accepts(regex, replacement), "{regex} {replacement}");
    }
}

#[test]
fn a_rule_matches_only_the_hosts_that_it_names() {
    let rule = Rule::parse(r#"(Host("A.example")||Host(`b.example`))&&!PathPrefix(`/x`)"#).unwrap();
    assert_eq!(rule.text, "(Host(`A.example`) || Host(`b.example`)) && !PathPrefix(`/x`)");
    assert_eq!(Vec::from_iter(rule.hosts), ["a.example", "b.example"]);
    for (text, error) in [
        ("PathPrefix(`/`)", RuleError::AnyHost),
        ("Host(`a`) && Path(`/a`) || Path(`/`)", RuleError::AnyHost),
        ("!Host(`a`)", RuleError::AnyHost),
        ("HostRegexp(`.*`)", RuleError::Matcher),
        ("Host(`a`, `b`)", RuleError::Arguments),
        ("Host(`a`) && PathRegexp(`(`)", RuleError::Value),
        ("Host(`a`) && PathPrefix(`api`)", RuleError::Value),
        ("Host(`*.example`)", RuleError::Host),
        ("Host(`bank.example.`)", RuleError::Host),
        ("Host(`a`) && Path(\"`) || Path(`/\")", RuleError::Syntax),
        ("Host(`a`) // x", RuleError::Syntax),
        (&"(".repeat(100), RuleError::Syntax),
    ] {
        assert_eq!(Rule::parse(text), Err(error), "{text}");
    }
}
