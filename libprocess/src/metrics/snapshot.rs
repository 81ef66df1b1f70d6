//! `Snapshot`: the values of all metrics at one moment.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::ser::{Serialize, SerializeMap, Serializer};

use super::Queued;
use crate::actor::event::Event;
use crate::actor::metric_table::{Metric, MetricTable, Pull};
use crate::actor::upid::Upid;
use crate::future::{Future, Promise};

/// The Prometheus metric type of a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A value that only increases, except when reset.
    Counter,
    /// A value that can increase and decrease.
    Gauge,
}

/// The value of one metric.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The metric's name, for example `master/tasks_running`.
    pub name: Arc<str>,
    /// Whether the metric is a counter or a gauge.
    pub kind: Kind,
    /// The sampled value.
    pub value: f64,
}

/// The values of all metrics, sorted by name. It serializes as a JSON object of names and numbers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Snapshot(pub(super) Vec<Sample>);

impl Snapshot {
    /// Returns the value of the named metric.
    pub fn get(&self, name: &str) -> Option<f64> {
        let index = self.0.binary_search_by(|sample| (*sample.name).cmp(name)).ok()?;
        Some(self.0[index].value)
    }

    /// All values, sorted by name.
    pub fn samples(&self) -> &[Sample] {
        &self.0
    }

    /// Serializes the snapshot as a JSON object. Infinity and NaN are omitted, because JSON cannot represent
    /// them.
    #[cfg(feature = "http")]
    pub fn to_json(&self) -> Vec<u8> {
        // Cannot fail for a map of strings to finite numbers.
        serde_json::to_vec(self).unwrap_or_default()
    }
}

impl Serialize for Snapshot {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for sample in self.0.iter().filter(|sample| sample.value.is_finite()) {
            map.serialize_entry(&*sample.name, &sample.value)?;
        }
        map.end()
    }
}

/// A snapshot that is waiting for processes to report their gauges.
struct Pending {
    samples: Vec<Sample>,
    /// The number of processes that have not reported yet.
    n_missing: usize,
    promise: Option<Promise<Snapshot>>,
}

/// One process's share of a snapshot. Dropping it marks the process as done.
struct Part(Arc<Mutex<Pending>>);

impl Drop for Part {
    fn drop(&mut self) {
        self.0.lock().n_missing -= 1;
        finish(&self.0, false);
    }
}

/// Completes the snapshot if all processes have reported or the timeout has expired.
fn finish(pending: &Mutex<Pending>, time_is_up: bool) {
    let mut pending = pending.lock();
    if pending.n_missing > 0 && !time_is_up {
        return;
    }
    let Some(promise) = pending.promise.take() else { return };
    let mut samples = std::mem::take(&mut pending.samples);
    drop(pending);
    // Nearly sorted: only the samples reported by processes are out of order.
    samples.sort_by(|a, b| a.name.cmp(&b.name));
    promise.set(Snapshot(samples));
}

/// The gauges whose values one process must provide.
#[derive(Default)]
struct ProcessGauges {
    pulls: Vec<(Arc<str>, Pull)>,
    queues: Vec<(Arc<str>, Queued)>,
}

/// Evaluates pull gauges on their owning process.
fn pull_all(upid: &Upid, pulls: Vec<(Arc<str>, Pull)>, part: Part) {
    if pulls.is_empty() {
        return;
    }
    upid.post(Event::Continuation(Box::new(move |process, _| {
        let process = &*process;
        let values: Vec<Sample> = pulls
            .into_iter()
            .map(|(name, pull)| Sample { name, kind: Kind::Gauge, value: pull(process) })
            .collect();
        part.0.lock().samples.extend(values);
    })));
}

pub(super) fn take(table: &MetricTable, timeout: Option<Duration>) -> Future<Snapshot> {
    let now = table.environment.now();
    let mut samples = Vec::new();
    // One call per process, for all its gauges.
    let mut asked: BTreeMap<Upid, ProcessGauges> = BTreeMap::new();
    {
        let entries = table.entries.read();
        samples.reserve(entries.len());
        for (name, entry) in entries.iter() {
            let sample = |kind, value| Sample { name: name.clone(), kind, value };
            let recorder = match &entry.metric {
                Metric::Counter(counter) => {
                    samples.push(sample(Kind::Counter, counter.get() as f64));
                    None
                }
                Metric::Gauge(gauge) => {
                    samples.push(sample(Kind::Gauge, gauge.get()));
                    None
                }
                Metric::Timer(timer) => {
                    samples.extend(timer.last_ms().map(|value| sample(Kind::Gauge, value)));
                    timer.0.windowed.then_some(&timer.0.recorder)
                }
                Metric::Pull(pull) => {
                    if let Some(owner) = &entry.owner {
                        asked.entry(owner.clone()).or_default().pulls.push((name.clone(), pull.clone()));
                    }
                    None
                }
                Metric::Queue(kind) => {
                    if let Some(owner) = &entry.owner {
                        asked.entry(owner.clone()).or_default().queues.push((name.clone(), *kind));
                    }
                    None
                }
            };
            let statistics = recorder.and_then(|recorder| recorder.history.lock().statistics(now));
            for (suffix, value) in statistics.into_iter().flatten() {
                let name = format!("{name}/{suffix}").into();
                samples.push(Sample { name, kind: Kind::Gauge, value });
            }
        }
    }
    let (promise, future) = Promise::new();
    let pending =
        Arc::new(Mutex::new(Pending { samples, n_missing: asked.len() + 1, promise: Some(promise) }));
    // Held until all calls are posted, so that an early reply cannot complete the snapshot.
    let all_asked = Part(pending.clone());
    for (upid, ProcessGauges { pulls, queues }) in asked {
        let part = Part(pending.clone());
        match upid.local().filter(|_| !queues.is_empty()) {
            None => pull_all(&upid, pulls, part),
            // The queue is read first, otherwise the call would count itself.
            Some(_) => {
                let waiting = upid.queue_contents(0);
                let upid = upid.clone();
                waiting.on_complete(move |events| {
                    if let Ok(events) = events {
                        let sample = |(name, kind): (Arc<str>, Queued)| Sample {
                            name,
                            kind: Kind::Gauge,
                            value: kind.count(&events) as f64,
                        };
                        part.0.lock().samples.extend(queues.into_iter().map(sample));
                    }
                    pull_all(&upid, pulls, part);
                });
            }
        }
    }
    drop(all_asked);
    if let Some(timeout) = timeout
        && pending.lock().promise.is_some()
    {
        table.environment.schedule(timeout, None, Box::new(move || finish(&pending, true)));
    }
    future
}

#[cfg(all(test, feature = "http"))]
mod tests {
    use super::*;

    fn sample(name: &str, kind: Kind, value: f64) -> Sample {
        Sample { name: name.into(), kind, value }
    }

    #[test]
    fn json_numbers_have_a_fraction_and_nan_is_omitted() {
        let snapshot = Snapshot(vec![
            sample("a/count", Kind::Counter, 3.0),
            sample("b", Kind::Gauge, f64::NAN),
            sample("c \"quoted\"", Kind::Gauge, 0.25),
        ]);
        let json = String::from_utf8(snapshot.to_json()).unwrap();
        assert_eq!(json, r#"{"a/count":3.0,"c \"quoted\"":0.25}"#);
    }
}
