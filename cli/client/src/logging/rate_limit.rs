//! Limits each log call site to ten lines per second. A summary line reports how many were suppressed.

use std::cell::Cell;
use std::collections::HashMap;
use std::fmt::{Debug, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tracing::callsite::Identifier;
use tracing::field::{Field, Value, Visit};
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

const MAX_PER_SECOND: u64 = 10;
/// Maximum characters kept of a suppressed event's message.
const MAX_TEXT: usize = 200;

/// Counts the current second's events per call site.
#[derive(Clone, Default)]
pub(super) struct RateLimit(Arc<Mutex<HashMap<Identifier, Statement>>>);

struct Statement {
    metadata: &'static Metadata<'static>,
    n_events: u64,
    /// The message of the first suppressed event.
    text: String,
}

thread_local! {
    /// Set while this thread logs in `report_omitted`. These events are not limited.
    static REPORTING: Cell<bool> = const { Cell::new(false) };
}

impl RateLimit {
    fn lock(&self) -> MutexGuard<'_, HashMap<Identifier, Statement>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Logs how many events were omitted, and resets the counters. Call this every second.
    pub(super) fn report_omitted(&self) {
        let statements: Vec<Statement> = self.lock().drain().map(|(_, statement)| statement).collect();
        REPORTING.set(true);
        for Statement { metadata, n_events, text } in statements {
            let n_omitted = n_events.saturating_sub(MAX_PER_SECOND);
            let fields = metadata.fields();
            if let Some(message) = fields.field("message").filter(|_| n_omitted > 0) {
                let text = format!("{text} (repeated {n_omitted} times)");
                // Reuse the call site's metadata, so that the same filters apply.
                Event::dispatch(metadata, &fields.value_set(&[(&message, Some(&text as &dyn Value))]));
            }
        }
        REPORTING.set(false);
    }
}

impl<S: Subscriber> Layer<S> for RateLimit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        if REPORTING.get() {
            return true;
        }
        let metadata = event.metadata();
        let new = || Statement { metadata, n_events: 0, text: String::new() };
        let mut statements = self.lock();
        let statement = statements.entry(metadata.callsite()).or_insert_with(new);
        statement.n_events += 1;
        let n_events = statement.n_events;
        drop(statements);
        if n_events == MAX_PER_SECOND + 1 {
            // Do not hold the lock here, because formatting a value may itself log.
            let mut text = String::new();
            event.record(&mut Text(&mut text));
            if let Some(statement) = self.lock().get_mut(&metadata.callsite()) {
                statement.text = text;
            }
        }
        n_events <= MAX_PER_SECOND
    }
}

/// Collects the message of an event.
struct Text<'a>(&'a mut String);

impl Visit for Text<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "message" {
            let _ = write!(self.0, "{value:?}");
            if let Some((end, _)) = self.0.char_indices().nth(MAX_TEXT) {
                self.0.truncate(end);
                self.0.push('…');
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::super::queue::Queue;
    use super::*;

    #[test]
    fn ten_lines_a_second_are_written_and_the_rest_counted() {
        let (queue, rate_limit) = (Arc::new(Queue::default()), RateLimit::default());
        let lines = tracing_subscriber::fmt::layer()
            .with_writer(queue.clone())
            .with_ansi(false)
            .with_target(false)
            .without_time();
        let subscriber = tracing_subscriber::registry().with(rate_limit.clone()).with(lines);
        tracing::subscriber::with_default(subscriber, || {
            for round in 0..2 {
                for n in 0..293 {
                    tracing::warn!(n, "nobody handles this");
                }
                tracing::info!(round, "alone");
                rate_limit.report_omitted();
            }
        });
        let text = queue.text();
        let shown: Vec<_> = text.lines().map(str::trim).collect();
        assert_eq!(shown.len(), 2 * 12, "{text}");
        assert_eq!(shown[9], "WARN nobody handles this n=9");
        assert_eq!(shown[10], "INFO alone round=0");
        assert_eq!(shown[11], "WARN nobody handles this (repeated 283 times)");
        assert_eq!(shown[12], "WARN nobody handles this n=0");
    }
}
