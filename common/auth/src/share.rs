//! The limit of one team on a table that all teams share: it may hold at most as much as remains free.
//!
//! A team alone thus gets half of the table, and each further greedy team leaves half of the rest. This needs
//! no setting, and wastes little if there are many small teams. See Choudhury and Hahne, "Dynamic queue length thresholds for
//! shared-memory packet switches", IEEE/ACM Transactions on Networking 6(2), 1998.

/// How much of a table is in use, in the table's own unit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    /// What the team holds.
    pub own: u64,
    /// What all teams hold, including this one.
    pub used: u64,
    /// The size of the table.
    pub capacity: u64,
}

/// A team would hold more than its [`Share`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{holder}` would hold {wanted} of the cluster's {capacity} {what}, but nobody may hold more than {bound}; delete something"
)]
pub struct ShareExceeded {
    holder: String,
    what: &'static str,
    wanted: u64,
    capacity: u64,
    bound: &'static str,
}

impl ShareExceeded {
    /// Says that the holder is a member, whose bound is their team's room.
    #[must_use]
    pub fn within_team(self) -> ShareExceeded {
        ShareExceeded { bound: "remains for their team", ..self }
    }
}

impl Share {
    /// Checks that `holder` may add `more` of `what`, such as `service ports`.
    ///
    /// # Errors
    ///
    /// Fails if `more` is not 0, and the holder would then have more than is free.
    pub fn check(self, more: u64, holder: &str, what: &'static str) -> Result<(), ShareExceeded> {
        let Share { own, used, capacity } = self;
        let wanted = own.saturating_add(more);
        if more == 0 || wanted <= capacity.saturating_sub(used.saturating_add(more)) {
            return Ok(());
        }
        Err(ShareExceeded { holder: holder.to_owned(), what, wanted, capacity, bound: "remains free" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_greedy_team_leaves_half_of_the_rest() {
        let mut used = 0;
        for expected in [500, 250, 125] {
            let fits = |own: &u64| {
                Share { own: *own, used: used + own, capacity: 1000 }.check(1, "eng", "groups").is_ok()
            };
            assert_eq!((0..).take_while(fits).count(), expected);
            used += expected as u64;
        }
    }
}
