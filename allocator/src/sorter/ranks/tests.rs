use mesos_api::resources::Name;

use super::*;
use crate::sorter::{Amounts, SorterKind};

/// Adds active clients that hold some of 100 cpus, and prints their ranks.
fn check(kind: SorterKind, clients: &[(&'static str, u128)], expected: expect_test::Expect) {
    let mut pool = Pool::default();
    let cpus = pool.name(&Name::CPUS);
    let amounts = |amount| {
        let mut amounts = Amounts::default();
        amounts.add_one(cpus, amount * 1000);
        amounts
    };
    pool.grow(&amounts(100));
    let mut sorter = Sorter::new(kind);
    sorter.set_weight("ops", 2.0);
    for &(path, held) in clients {
        assert!(sorter.add(path, path));
        sorter.activate(path);
        sorter.allocated(path, &amounts(held));
    }
    sorter.deactivate("ops/idle");
    let mut out = String::new();
    for (client, _) in clients {
        out.push_str(&format!("{client}:"));
        for rank in sorter.ranks(client, &pool).unwrap() {
            let order = match (rank.position, rank.chance) {
                (Some(position), None) => format!("no. {position}"),
                (None, Some(chance)) => format!("{chance:.2}"),
                (None, None) => "not active".to_owned(),
                (Some(_), Some(_)) => unreachable!(),
            };
            let Standing { path, weighted_share, weight, n_allocations, n_active, .. } = rank;
            let dominant = rank.dominant.map_or(0.0, |(_, fraction)| fraction);
            out.push_str(&format!(
                " [{path} {order} of {n_active}, {dominant:.2}/{weight}={weighted_share:.2}, {n_allocations}x]"
            ));
        }
        out.push('\n');
    }
    assert_eq!(sorter.ranks("nobody", &pool), None);
    expected.assert_eq(&out);
}

const CLIENTS: [(&str, u128); 6] =
    [("eng/ml", 15), ("eng-x", 20), ("ops", 10), ("ops/db", 0), ("ops/web", 10), ("ops/idle", 30)];

#[test]
fn by_share_each_rank_has_a_position() {
    check(
        SorterKind::Drf,
        &CLIENTS,
        expect_test::expect![[r#"
        eng/ml: [eng/ml no. 1 of 1, 0.15/1=0.15, 1x] [eng no. 1 of 3, 0.15/1=0.15, 1x]
        eng-x: [eng-x no. 2 of 3, 0.20/1=0.20, 1x]
        ops: [ops/. no. 2 of 3, 0.10/1=0.10, 1x] [ops no. 3 of 3, 0.50/2=0.25, 4x]
        ops/db: [ops/db no. 1 of 3, 0.00/1=0.00, 1x] [ops no. 3 of 3, 0.50/2=0.25, 4x]
        ops/web: [ops/web no. 3 of 3, 0.10/1=0.10, 1x] [ops no. 3 of 3, 0.50/2=0.25, 4x]
        ops/idle: [ops/idle not active of 3, 0.30/1=0.30, 1x] [ops no. 3 of 3, 0.50/2=0.25, 4x]
    "#]],
    );
}

#[test]
fn by_lottery_each_rank_has_a_chance() {
    check(
        SorterKind::Random,
        &CLIENTS,
        expect_test::expect![[r#"
            eng/ml: [eng/ml 1.00 of 1, 0.15/1=0.15, 1x] [eng 0.25 of 3, 0.15/1=0.15, 1x]
            eng-x: [eng-x 0.25 of 3, 0.20/1=0.20, 1x]
            ops: [ops/. 0.33 of 3, 0.10/1=0.10, 1x] [ops 0.50 of 3, 0.50/2=0.25, 4x]
            ops/db: [ops/db 0.33 of 3, 0.00/1=0.00, 1x] [ops 0.50 of 3, 0.50/2=0.25, 4x]
            ops/web: [ops/web 0.33 of 3, 0.10/1=0.10, 1x] [ops 0.50 of 3, 0.50/2=0.25, 4x]
            ops/idle: [ops/idle not active of 3, 0.30/1=0.30, 1x] [ops 0.50 of 3, 0.50/2=0.25, 4x]
        "#]],
    );
}
