//! Offer filters, their expiry and their removal.

use expect_test::expect;

use crate::common::check;

#[test]
fn a_declined_agent_is_not_offered_for_as_long_as_asked() {
    check(
        "agent a1 cpus:4;mem:4000 | framework f role=r | run
         decline f a1 60 | cycle
         advance 60000 | cycle
         advance 1 | cycle",
        expect![[r#"
            f <- a1 cpus:4; mem:4000
            nothing
            nothing
            f <- a1 cpus:4; mem:4000
        "#]],
    );
}

#[test]
fn more_than_was_declined_is_offered_at_once() {
    check(
        "agent a1 cpus:4;mem:4000 | framework f role=r | run
         decline f a1 60 | run | cycle
         total a1 cpus:5;mem:4000 | run",
        expect![[r#"
            f <- a1 cpus:4; mem:4000
            not due
            nothing
            f <- a1 cpus:5; mem:4000
        "#]],
    );
}

#[test]
fn less_than_was_declined_stays_declined() {
    check(
        "agent a1 cpus:4;mem:4000 | framework f role=r | run
         decline f a1 60
         framework g role=s | run
         recover g a1 cpus:2;mem:4000 | suppress g
         cycle
         recover g a1 | cycle
         advance 60001 | cycle",
        expect![[r#"
            f <- a1 cpus:4; mem:4000
            g <- a1 cpus:4; mem:4000
            nothing
            nothing
            f <- a1 cpus:4; mem:4000
        "#]],
    );
}

#[test]
fn filter_lasts_at_least_one_interval_unless_zero() {
    check(
        "agent a1 cpus:4;mem:4000 | framework f role=r | run
         decline f a1 0.1 | advance 999 | cycle | advance 2 | cycle
         decline f a1 0 | cycle",
        expect![[r#"
            f <- a1 cpus:4; mem:4000
            nothing
            f <- a1 cpus:4; mem:4000
            f <- a1 cpus:4; mem:4000
        "#]],
    );
}

#[test]
fn filter_duration_defaults_to_five_seconds_and_is_capped_at_a_year() {
    check(
        "agent a1 cpus:4;mem:4000 | framework f role=r | run
         decline f a1 -1 | advance 5000 | cycle | advance 1 | cycle
         decline f a1 NaN | advance 5000 | cycle | advance 1 | cycle
         decline f a1 1e300 | advance 31536000000 | cycle | advance 1 | cycle
         decline f a1 inf | advance 31536000000 | cycle | advance 1 | cycle",
        expect![[r#"
            f <- a1 cpus:4; mem:4000
            nothing
            f <- a1 cpus:4; mem:4000
            nothing
            f <- a1 cpus:4; mem:4000
            nothing
            f <- a1 cpus:4; mem:4000
            nothing
            f <- a1 cpus:4; mem:4000
        "#]],
    );
}

#[test]
fn several_filters_on_one_agent_coexist() {
    check(
        "agent a1 cpus:4;mem:4000 | framework f role=r | run
         decline f a1 10 cpus:4 | cycle
         decline f a1 100 mem:4000 | cycle
         recover f a1 cpus:4 | cycle
         advance 10001 | cycle
         recover f a1 mem:4000 | cycle",
        expect![[r#"
            f <- a1 cpus:4; mem:4000
            nothing
            f <- a1 cpus:4; mem:4000
            nothing
            f <- a1 cpus:4
            nothing
        "#]],
    );
}

#[test]
fn larger_but_shorter_filter_does_not_replace_a_longer_one() {
    check(
        "agent a1 cpus:4;mem:4000 | framework f role=r | run
         decline f a1 100 cpus:4 | recover f a1 | cycle
         decline f a1 3 | advance 3001 | cycle
         recover f a1 cpus:4 | cycle
         advance 97000 | cycle",
        expect![[r#"
            f <- a1 cpus:4; mem:4000
            f <- a1 cpus:4; mem:4000
            f <- a1 cpus:4; mem:4000
            nothing
            f <- a1 cpus:4
        "#]],
    );
}

#[test]
fn a_framework_that_got_nothing_of_a_part_is_offered_the_whole_agent() {
    check(
        "agent a1 cpus(z):2;cpus:3;mem:100
         framework s1 role=a | framework s2 role=a | framework z1 role=z | run
         decline s1 a1 60 | cycle",
        expect![[r#"
            s1 <- a1 cpus:3; mem:100
            z1 <- a1 cpus(reservations: [(STATIC,z)]):2
            s2 <- a1 cpus:3; mem:100
        "#]],
    );
}

#[test]
fn finished_task_installs_no_filter() {
    check(
        "agent a1 cpus:4;mem:4000 | framework f role=r | run | recover f a1 | cycle",
        expect![[r#"
            f <- a1 cpus:4; mem:4000
            f <- a1 cpus:4; mem:4000
        "#]],
    );
}

#[test]
fn filter_applies_to_one_framework_and_role() {
    check(
        "agent a1 cpus:4;mem:4000 | framework f role=a,b | run
         decline f a1 60 | cycle
         decline f a1 60 | framework g role=a | run | roles",
        expect![[r#"
            f as a <- a1 cpus:4; mem:4000
            f as b <- a1 cpus:4; mem:4000
            g <- a1 cpus:4; mem:4000
            a: 1 refused
            b: 1 refused
        "#]],
    );
}

#[test]
fn changed_attributes_drop_filters_on_that_agent_only() {
    check(
        "framework f role=r | agent a1 cpus:1;mem:100 | agent a2 cpus:1;mem:100 | run
         decline f a1 60 | decline f a2 60 | cycle
         attribute a2 ssd | run | cycle",
        expect![[r#"
            f <- a1 cpus:1; mem:100
            f <- a2 cpus:1; mem:100
            nothing
            f <- a2 cpus:1; mem:100
            nothing
        "#]],
    );
}

#[test]
fn deactivating_a_framework_drops_its_filters() {
    check(
        "framework f role=r | agent a1 cpus:1;mem:100 | run
         decline f a1 60 | deactivate f | cycle | activate f | run",
        expect![[r#"
            f <- a1 cpus:1; mem:100
            nothing
            f <- a1 cpus:1; mem:100
        "#]],
    );
}

#[test]
fn suppressed_roles_get_nothing_until_revived() {
    check(
        "framework f role=a,b suppressed=a | agent a1 cpus:1;mem:100 | run
         suppress f b | agent a2 cpus:1;mem:100 | run
         revive f a | run
         suppress f | agent a3 cpus:1;mem:100 | run | revive f | run",
        expect![[r#"
            f as b <- a1 cpus:1; mem:100
            nothing
            f as a <- a2 cpus:1; mem:100
            nothing
            f as a <- a3 cpus:1; mem:100
        "#]],
    );
}

#[test]
fn suppress_keeps_filters_and_revive_drops_them() {
    check(
        "framework f role=r | agent a1 cpus:1;mem:100 | run
         decline f a1 60 | suppress f | roles | revive f | roles | run",
        expect![[r#"
            f <- a1 cpus:1; mem:100
            r: 1 refused
            r: 0 refused
            f <- a1 cpus:1; mem:100
        "#]],
    );
}

#[test]
fn reviving_one_role_keeps_filters_in_other_roles() {
    check(
        "framework f role=a,b | agent a1 cpus:1;mem:100 | run
         decline f a1 60 | cycle | decline f a1 60
         revive f b | run | roles",
        expect![[r#"
            f as a <- a1 cpus:1; mem:100
            f as b <- a1 cpus:1; mem:100
            f as b <- a1 cpus:1; mem:100
            a: 1 refused
            b: 0 refused
        "#]],
    );
}

#[test]
fn unsuppressing_by_update_drops_filters_and_waits_for_the_interval() {
    check(
        "framework f role=r | agent a1 cpus:1;mem:100 | run
         decline f a1 60 | update_framework f role=r suppressed=r | cycle
         update_framework f role=r | run | cycle",
        expect![[r#"
            f <- a1 cpus:1; mem:100
            nothing
            not due
            f <- a1 cpus:1; mem:100
        "#]],
    );
}

#[test]
fn leaving_a_role_drops_its_filters() {
    check(
        "framework f role=a | agent a1 cpus:1;mem:100 | run | decline f a1 60 | cycle
         update_framework f role=b suppressed=b | update_framework f role=a | cycle",
        expect![[r#"
            f <- a1 cpus:1; mem:100
            nothing
            f <- a1 cpus:1; mem:100
        "#]],
    );
}
