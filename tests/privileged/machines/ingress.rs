//! The stack in `docs/https.md` serves two teams, with certificates from Pebble, and loses no request in an upgrade.
//!
//! Needs Debian's `pebble`, and `traefik` in `PATH`, as from `micromamba create -n traefik -c conda-forge traefik`.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use mesos_testkit::{Daemon, Network, SOON, TestImage, capture, eventually_is, output_of, script};
use serde_json::json;

use crate::teams::Site;
use crate::{in_tests, until};

/// A web app that answers with its version and its client's address.
fn app(host: &str, version: &str) -> String {
    let serve = format!(
        "mkdir -p /srv/cgi-bin; cd /srv; echo > health; printf '#!/bin/sh\\necho; echo {version} $$HTTP_X_FORWARDED_FOR' > cgi-bin/who; chmod +x cgi-bin/who; httpd -f"
    );
    let labels = [
        format!("traefik.http.routers.web.rule=Host(`{host}`)"),
        "traefik.http.routers.web.middlewares=cgi,zip,marks".to_owned(),
        "traefik.http.middlewares.cgi.addprefix.prefix=/cgi-bin".to_owned(),
        "traefik.http.middlewares.zip.compress=true".to_owned(),
        "traefik.http.middlewares.marks.headers.customResponseHeaders.X-Powered-By=".to_owned(),
        "traefik.http.middlewares.marks.headers.stsSeconds=60".to_owned(),
        "traefik.http.services.web.loadbalancer.server.port=80".to_owned(),
    ];
    let check = json!({"test": ["CMD", "/bin/busybox", "wget", "-qO-", "127.0.0.1/health"], "interval": "1s", "start_period": "1m"});
    let web = json!({"image": "box:1", "command": [serve], "labels": labels, "healthcheck": check, "init": true, "deploy": {"replicas": 2}});
    json!({"services": {"web": web}}).to_string()
}

#[test]
#[ignore = "needs root: cargo xtask machines ingress::"]
fn two_teams_share_port_443() {
    let site = Site::start();
    let (own, dir) = (Network::CLIENT, site.dir.path());
    let in_dir = |text: &str| output_of(script(text).current_dir(dir));
    // This host runs Pebble, so it has to accept connections.
    in_dir("nft delete table ip laptop");

    let traefik = in_dir("command -v traefik");
    // The shell brings the loader, which ldd(1) does not list for Traefik.
    let mut image = TestImage::with(&[&traefik, "/bin/sh"]);
    image.config["config"]["Cmd"] = json!([traefik]);
    image.save(&dir.join("traefik:3.tar"));
    in_dir(&format!(
        "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out pebble.pem -subj /CN=pebble -addext subjectAltName=IP:{own}"
    ));
    let settings = json!({"pebble": {
        "listenAddress": ":14000", "managementListenAddress": ":15000", "certificate": "pebble.pem", "privateKey": "key.pem",
        "httpPort": 80, "tlsPort": 443,
    }});
    site.write("pebble.json", &settings.to_string());
    let start = |line: &str| {
        let words = Vec::from_iter(line.split(' '));
        let variables = [("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0")];
        Daemon::start(
            Command::new(words[0]).args(&words[1..]).envs(variables).current_dir(dir).stdout(Stdio::null()),
        )
    };
    let _dns =
        start("pebble-challtestsrv -defaultIPv4=10.0.0.1 -defaultIPv6= -http01= -https01= -tlsalpn01=");
    let _pebble = start("pebble -config=pebble.json -dnsserver=127.0.0.1:8053");
    until("Pebble answers", || {
        capture(script("curl -fsk https://127.0.0.1:15000/roots/0 -o root.pem").current_dir(dir)).code
            == Some(0)
    });

    let guide = std::fs::read_to_string(in_tests("../docs/https.md")).expect("the guide");
    let stack = guide.split("```yaml\n").nth(1).and_then(|it| it.split("```").next()).expect("a stack");
    let with_pebble = json!({"services": {"traefik": {
        "environment": {
            "TRAEFIK_CERTIFICATESRESOLVERS_LETSENCRYPT_ACME_CASERVER": format!("https://{own}:14000/dir"),
            "LEGO_CA_CERTIFICATES": "/pebble.pem",
        },
        "volumes": ["./pebble.pem:/pebble.pem:ro"],
    }}});
    let (member, admin) = (site.cluster.member(), site.cluster.admin());
    assert!(site.try_deploy(&member, "ingress", stack).stderr.contains("only a cluster admin"));
    site.cluster.add_team("infra");
    let files = [site.write("ingress.yaml", stack), site.write("pebble.yaml", &with_pebble.to_string())];
    output_of(admin.command().args(["deploy", "--yes", "--stack=infra/ingress"]).args(files));

    site.cluster.add_team("ops");
    let other = site.cluster.add_person("olga", "ops", "member");
    site.deploy(&member, "shop", &app("shop.example.com", "shop-1"));
    site.deploy(&other, "shop", &app("wiki.example.com", "wiki-1"));
    let theft = site.try_deploy(&other, "thief", &app("Shop.example.com", "thief"));
    assert!(theft.stderr.contains("belongs to another team"), "{theft:?}");

    let get = |host: &str| {
        let curl =
            format!("curl -fsS -m30 --cacert root.pem --resolve {host}:443:10.0.0.1 https://{host}/who 2>&1");
        capture(script(&curl).current_dir(dir)).stdout.trim().to_owned()
    };
    for (host, version) in [("shop.example.com", "shop-1"), ("wiki.example.com", "wiki-1")] {
        eventually_is(SOON, "it has a certificate, and sees its client", format!("{version} {own}"), || {
            get(host)
        });
    }
    let is_done = AtomicBool::new(false);
    let answers = std::thread::scope(|scope| {
        let send = || {
            Vec::from_iter(std::iter::from_fn(|| {
                (!is_done.load(Ordering::Relaxed)).then(|| get("shop.example.com"))
            }))
        };
        let sender = scope.spawn(send);
        let upgrade = site.try_deploy(&member, "shop", &app("shop.example.com", "shop-2"));
        is_done.store(true, Ordering::Relaxed);
        assert_eq!(upgrade.code, Some(0), "{upgrade:?}");
        sender.join().expect("the sender ends")
    });
    let lost = Vec::from_iter(answers.iter().filter(|it| !it.starts_with("shop-")));
    println!("{} of {} requests lost", lost.len(), answers.len());
    assert!(lost.is_empty() && answers.len() > 10, "{lost:?}");
    assert_eq!(get("shop.example.com"), format!("shop-2 {own}"));
}
