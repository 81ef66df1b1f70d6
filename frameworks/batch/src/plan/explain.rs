//! Tells why a job waits, and for how long.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use mesos_api::roles::{ancestors, lineage, top_level};
use mesos_batch_api::{JobId, JobSpec, Reason, hostlist};

use super::account::{AccountId, Class};
use super::node::Node;
use super::pass::{Booking, Obstacle};
use super::shape::Shape;
use super::shares::Shares;
use super::{Demand, Planner};

/// Why a job that is eligible has not started.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Explanation {
    /// Never [`Reason::None`].
    pub reason: Reason,
    /// Details for people. May be empty.
    pub message: String,
    /// The place in the current order of priority, from 1.
    pub position: Option<u64>,
    /// Known for the first jobs, if the jobs before them have time limits.
    pub expected_start: Option<Timestamp>,
}

/// By parent role, the highest priority of a child. `None` is the parent of the top-level roles.
type TopPriorities<'a> = BTreeMap<Option<&'a str>, i32>;

/// What the explanations of many jobs share. Computed at most once for each pass.
#[derive(Debug, Default)]
pub(super) struct Summary {
    /// See [`Planner::jobs_in_front`].
    in_front: Vec<JobId>,
    /// The number of waiting jobs in accounts with a higher priority.
    n_ahead: BTreeMap<AccountId, usize>,
    /// For each account behind jobs of a role with a higher priority, a text that says so.
    outranked: BTreeMap<AccountId, String>,
    /// By the key of the class.
    obstacles: BTreeMap<AccountId, BTreeMap<String, (Reason, String)>>,
}

impl Planner {
    /// Explains a job as of the last [`plan`](Planner::plan). Returns `None` if the job has no demand.
    pub fn explain(&self, id: JobId, now: Timestamp) -> Option<Explanation> {
        let demand = self.demands.get(&id)?;
        let summary = self.summary.get_or_init(|| self.summarize(now));
        let bookings = &self.outlook.bookings;
        let booking = bookings.iter().find(|it| it.ticket.job == id);
        let obstacle = summary.obstacles.get(&demand.class.account).and_then(|it| it.get(&demand.class.key));
        let (reason, message) = match (booking, obstacle, bookings.first()) {
            (None, Some(obstacle), _) => obstacle.clone(),
            (.., Some(first)) if first.ticket.job == id => (Reason::Resources, self.describe_booking(first)),
            _ => {
                (Reason::Priority, summary.outranked.get(&demand.class.account).cloned().unwrap_or_default())
            }
        };
        let expected_start = booking.filter(|it| it.is_predictable).map(|it| it.start.max(now));
        Some(Explanation { reason, message, position: self.position(demand, summary), expected_start })
    }

    fn position(&self, demand: &Demand, summary: &Summary) -> Option<u64> {
        let n_ahead = |it: &Demand| {
            let id = &it.class.account;
            Some((summary.n_ahead.get(id)? + self.accounts.get(id)?.n_before(it.ticket)) as u64)
        };
        if let Some(index) = summary.in_front.iter().position(|job| *job == demand.ticket.job) {
            return Some(index as u64 + 1);
        }
        let own = n_ahead(demand)?;
        let in_front = summary.in_front.iter().filter_map(|job| n_ahead(self.demands.get(job)?));
        Some(own + 1 + in_front.filter(|it| *it > own).count() as u64)
    }

    fn summarize(&self, now: Timestamp) -> Summary {
        let shares = Shares::new(self);
        let mut accounts: Vec<_> = self.accounts.iter().filter(|(_, it)| !it.waiting.is_empty()).collect();
        accounts.sort_by_cached_key(|(id, it)| (shares.rank(self, id, now), it.waiting.front().copied()));
        let in_front = self.jobs_in_front().filter(|job| self.demands.contains_key(job)).collect();
        let (mut summary, mut n_ahead) = (Summary { in_front, ..Summary::default() }, 0);
        let mut ahead = TopPriorities::new();
        for (id, account) in accounts {
            summary.n_ahead.insert(id.clone(), n_ahead);
            n_ahead += account.waiting.len();
            summary.outranked.extend(self.describe_priority(&id.role, &ahead).map(|why| (id.clone(), why)));
            // Only a job with a booking holds up others.
            if self
                .outlook
                .bookings
                .iter()
                .any(|it| self.demands.get(&it.ticket.job).is_some_and(|it| it.class.account == *id))
            {
                for (_, parent, priority) in self.priorities(&id.role) {
                    ahead.entry(parent).and_modify(|top| *top = priority.max(*top)).or_insert(priority);
                }
            }
        }
        for (class, obstacle) in &self.outlook.obstacles {
            let described = match obstacle {
                Obstacle::Nodes => self.describe_nodes(class, now),
                Obstacle::Quota => (Reason::Quota, self.describe_quota(&shares, &class.account.role)),
                Obstacle::NothingIdle => match self.describe_nodes(class, now) {
                    (Reason::Resources, _) => {
                        (Reason::Resources, "it is preemptible, and too little is idle".to_owned())
                    }
                    unavailable => unavailable,
                },
                Obstacle::TeamLimit => {
                    let team = top_level(&class.account.role);
                    let left = Shares::with_preemptible(self).left_of_limits(self, team);
                    (
                        Reason::Quota,
                        format!("the limit of role {team} also binds preemptible jobs, and leaves {left}"),
                    )
                }
                Obstacle::UserLimit => {
                    let user = &class.account.user;
                    (Reason::Quota, format!("the jobs of {user} may hold at most {}", self.user_limits(user)))
                }
            };
            summary.obstacles.entry(class.account.clone()).or_default().insert(class.key.clone(), described);
        }
        summary
    }

    /// Returns each level of a role's path, with its parent and its priority.
    fn priorities<'a>(&self, role: &'a str) -> impl Iterator<Item = (&'a str, Option<&'a str>, i32)> {
        lineage(role)
            .map(|level| (level, ancestors(level).next(), self.roles.get(level).map_or(0, |it| it.priority)))
    }

    /// Does not name the other role, which the job's owner may not be allowed to view.
    fn describe_priority<'a>(&self, role: &'a str, ahead: &TopPriorities<'a>) -> Option<String> {
        self.priorities(role).find_map(|(level, parent, own)| {
            let top = ahead.get(&parent).filter(|top| **top > own)?;
            Some(format!("role {level} has priority {own}, and jobs of a role with priority {top} go first"))
        })
    }

    /// Returns a warning if quotas would keep a job waiting even if it were the only job.
    pub fn quota_warning(&self, spec: &JobSpec) -> Option<String> {
        if !self.has_quotas() || spec.is_preemptible() {
            return None;
        }
        let (shares, shape) = (Shares::new(self), Shape::new(spec));
        let (role, nodes) = (&spec.role, self.nodes.values().filter(|it| shape.admits(it)));
        let mut parts = shape.divide(shape.largest_parts(nodes, role))?;
        let fits = shape.shrink_to(&mut parts, &shares.limits(self, top_level(role)), role);
        (!fits).then(|| {
            format!("the job exceeds its quota, and will wait: {}", self.describe_quota(&shares, role))
        })
    }

    fn describe_quota(&self, shares: &Shares, role: &str) -> String {
        let role = top_level(role);
        let text = format!("quotas leave the jobs of role {role} at most {}", shares.limits(self, role));
        if self.roles.iter().any(|(other, it)| other != role && !it.guarantees.is_empty()) {
            text + "; the guarantees of other roles are kept free even while unused"
        } else {
            text
        }
    }

    fn describe_booking(&self, booking: &Booking) -> String {
        let hosts = hostlist::fold(
            booking.parts.iter().filter_map(|it| self.nodes.get(&it.agent_id)).map(Node::host),
        );
        if booking.start == self.outlook.at {
            format!("it is waiting for the master to allocate {hosts}")
        } else if booking.is_predictable {
            format!("it has a reservation on {hosts}")
        } else {
            format!("it has a reservation on {hosts}, after work without a time limit")
        }
    }

    fn describe_nodes(&self, class: &Class, now: Timestamp) -> (Reason, String) {
        let (shape, role) = (&class.shape, &class.account.role);
        let fits = |is_usable: &dyn Fn(&Node) -> bool| self.fits_on(shape, role, is_usable);
        let is_available = |node: &Node| node.is_available(&shape.period(now));
        let (reason, message) = if self.nodes.is_empty() {
            (Reason::ReqNodeNotAvail, "the cluster has no agents")
        } else if let Err(error) = self.check_fit(shape, role) {
            return (Reason::ReqNodeNotAvail, error.to_string());
        } else if !fits(&is_available) {
            (
                Reason::ReqNodeNotAvail,
                "nodes that it needs are down, draining, or due for maintenance within its time limit",
            )
        } else if !fits(&|it| is_available(it) && !self.offers.is_withheld(it.id(), role, now)) {
            let why = "nodes that it needs are free, but the master does not allocate them to its role";
            return (Reason::Resources, format!("{why}; see `mesos why 'role:{role}'`"));
        } else {
            (
                Reason::Resources,
                "it does not fit beside services and other long-running tasks, so later jobs go ahead",
            )
        };
        (reason, message.to_owned())
    }
}
