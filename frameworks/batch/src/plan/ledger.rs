//! What each account has held, by UTC day. Unlike the history of jobs, it reaches back the same time however busy the queue is.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use mesos_api::Timestamp;
use mesos_api::resources::{Name, Quantities};
use mesos_batch_api::AccountedUsage;
use mesos_host::{Entry, LoadError};

use super::Planner;
use super::account::AccountId;

/// The prefix of the store keys. Each entry is one page of an account.
const KEY: &str = "ledger/";
const DAY_MS: u64 = 86_400_000;
const PAGE_DAYS: u64 = 32;
/// An account keeps this many pages, which is over 15 months. They are counted, so that a wrong clock deletes at most two.
const PAGES_MAX: usize = 16;
/// How often running jobs are charged.
pub(super) const CHARGE_INTERVAL_SECS: u64 = 3600;
/// A longer time without a charge is taken for a wrong clock.
const CHARGE_DAYS_MAX: u64 = 7;

/// Milliseconds of CPUs and of GPUs, by days since 1970.
type Page = BTreeMap<u64, [u64; 2]>;

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pages: BTreeMap<AccountId, BTreeMap<u64, Page>>,
    dirty: BTreeSet<(AccountId, u64)>,
}

/// Divides what is `held` during `period` among the days.
fn by_day(held: &Quantities, period: Range<Timestamp>) -> impl Iterator<Item = (u64, [u64; 2])> {
    let (start, end) =
        (period.start.0.max(period.end.0.saturating_sub(CHARGE_DAYS_MAX * DAY_MS)), period.end.0);
    let amounts = [Name::CPUS, Name::GPUS].map(|name| held.get(&name).to_f64());
    let days = (start / DAY_MS..=end / DAY_MS).filter(move |_| start < end && amounts != [0.0; 2]);
    days.map(move |day| {
        let ms = end.min((day + 1) * DAY_MS) - start.max(day * DAY_MS);
        (day, amounts.map(|amount| (amount * ms as f64) as u64))
    })
}

impl Ledger {
    pub(super) fn load(entries: &mut BTreeMap<String, String>) -> Result<Ledger, LoadError> {
        let mut ledger = Ledger::default();
        let pages: BTreeMap<_, _>;
        (pages, *entries) = std::mem::take(entries).into_iter().partition(|(key, _)| key.starts_with(KEY));
        for (key, value) in pages {
            let (account, number, page) =
                serde_json::from_str(&value).map_err(|source| LoadError::Corrupt { key, source })?;
            ledger.pages.entry(account).or_default().insert(number, page);
        }
        Ok(ledger)
    }

    pub(super) fn take_dirty(&mut self) -> Vec<Entry> {
        let entry = |(account, number): (AccountId, u64)| {
            let page = self.pages.get(&account).and_then(|it| it.get(&number));
            let value = page.and_then(|page| serde_json::to_string(&(&account, number, page)).ok());
            (format!("{KEY}{number}/{}/-{}", account.role, account.user), value)
        };
        std::mem::take(&mut self.dirty).into_iter().map(entry).collect()
    }

    pub(super) fn charge(&mut self, account: &AccountId, held: &Quantities, period: Range<Timestamp>) {
        for (day, [cpu_ms, gpu_ms]) in by_day(held, period) {
            let pages = self.pages.entry(account.clone()).or_default();
            let sums = pages.entry(day / PAGE_DAYS).or_default().entry(day).or_default();
            *sums = [sums[0].saturating_add(cpu_ms), sums[1].saturating_add(gpu_ms)];
            self.dirty.insert((account.clone(), day / PAGE_DAYS));
            if pages.len() > PAGES_MAX {
                self.dirty.extend(pages.pop_first().map(|(oldest, _)| (account.clone(), oldest)));
            }
        }
    }
}

impl Planner {
    /// Returns what each user has held in each role on these `days`, which count from 1970.
    pub fn accounting(&self, days: &RangeInclusive<u64>, now: Timestamp) -> Vec<AccountedUsage> {
        let charged = self
            .ledger
            .pages
            .iter()
            .flat_map(|(id, pages)| pages.values().flatten().map(move |(day, it)| (id, *day, *it)));
        let uncharged = self
            .accounts
            .iter()
            .flat_map(|(id, it)| by_day(&it.running, it.usage.at..now).map(move |(day, it)| (id, day, it)));
        let mut rows = BTreeMap::new();
        for (id, _, amounts) in charged.chain(uncharged).filter(|(_, day, _)| days.contains(day)) {
            let new = || AccountedUsage {
                role: id.role.clone(),
                user: id.user.clone(),
                ..AccountedUsage::default()
            };
            let (row, [cpu_hours, gpu_hours]) =
                (rows.entry(id).or_insert_with(new), amounts.map(|ms| ms as f64 / 3_600_000.0));
            row.cpu_hours += cpu_hours;
            row.gpu_hours += gpu_hours;
        }
        rows.into_values().collect()
    }
}
