//! Frameworks: adding, changing and removing them.

use expect_test::expect;

use crate::common::check;

#[test]
fn a_removed_framework_frees_what_it_held() {
    check(
        "framework f role=r | agent a1 cpus:1;mem:100 | run
         remove_framework f | roles | framework g role=r | run
         remove_framework f",
        expect![[r#"
            f <- a1 cpus:1; mem:100
            g <- a1 cpus:1; mem:100
            error: framework f is not known to the allocator; add it first
        "#]],
    );
}

#[test]
fn inactive_framework_and_its_role_get_no_offers() {
    check(
        "framework f role=r inactive | framework g role=s | agent a1 cpus:1;mem:100 | run
         activate f | agent a2 cpus:1;mem:100 | run",
        expect![[r#"
            g <- a1 cpus:1; mem:100
            f <- a2 cpus:1; mem:100
        "#]],
    );
}

#[test]
fn framework_is_tracked_in_unsubscribed_role_while_it_holds_resources() {
    check(
        "framework f role=a | agent a1 cpus:1;mem:100 | run
         update_framework f role=b | roles | share a
         agent a2 cpus:1;mem:100 | run
         recover f a1 | roles",
        expect![[r#"
            f <- a1 cpus:1; mem:100
            a: 0 refused
            b: 0 refused
            a 1.0000
            f <- a2 cpus:1; mem:100
            b: 0 refused
        "#]],
    );
}

#[test]
fn resources_of_an_unknown_framework_are_not_offered_and_count_once_it_is_added() {
    check(
        "agent a1 cpus:4;mem:400 used=f,r,cpus:3;mem:300 | framework g role=s | run
         framework f role=r | share r | share s
         recover f a1 cpus:1 | cycle",
        expect![[r#"
            g <- a1 cpus:1; mem:100
            r 0.7500
            s 0.2500
            g <- a1 cpus:1
        "#]],
    );
}

#[test]
fn resources_of_a_framework_that_never_reregistered_can_be_recovered() {
    check(
        "agent a1 cpus:4;mem:400 used=f,r,cpus:3;mem:300 | framework g role=s | run
         recover f a1 cpus:2 | cycle | recover f a1 | cycle",
        expect![[r#"
            g <- a1 cpus:1; mem:100
            g <- a1 cpus:2
            g <- a1 cpus:1; mem:300
        "#]],
    );
}

#[test]
fn invalid_calls_are_refused_and_change_nothing() {
    check(
        "framework f role=r | framework f role=r | framework x/y role=r | framework g role=a//b | agent a1 cpus:1;mem:100
         agent a1 cpus:1 | run | update_framework f role=. | remove_agent a2 | revive g
         weight r 0 | weight r -1 | weight r NaN | weight r/ 2
         decline f a1 5 cpus:2",
        expect![[r#"
            error: framework f was already added; update it instead
            error: `x/y` cannot be a framework id: it must not be empty or `.`, nor contain `/`
            error: `a//b` is not a role: components between `/` must not be empty or `.`, and it must not be too long
            error: agent a1 was already added; update it instead
            f <- a1 cpus:1; mem:100
            error: `.` is not a role: components between `/` must not be empty or `.`, and it must not be too long
            error: agent a2 is not known to the allocator; add it first
            error: framework g is not known to the allocator; add it first
            error: weight 0 of role `r` must be a positive finite number
            error: weight -1 of role `r` must be a positive finite number
            error: weight NaN of role `r` must be a positive finite number
            error: `r/` is not a role: components between `/` must not be empty or `.`, and it must not be too long
            error: framework f does not hold `cpus(allocated: r):2` in role `r` on agent a1
        "#]],
    );
}

#[test]
fn roles_too_long_or_too_deep_are_refused() {
    let deep = "a/".repeat(100) + "a";
    let long = "a".repeat(2000);
    check(
        &format!("framework f role={deep} | framework g role={long} | quota {long} g=cpus:1 | roles"),
        expect![[r#"
            error: `a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/` is not a role: components between `/` must not be empty or `.`, and it must not be too long
            error: `aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa` is not a role: components between `/` must not be empty or `.`, and it must not be too long
            error: `aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa` is not a role: components between `/` must not be empty or `.`, and it must not be too long
        "#]],
    );
}
