//! Machines with planned maintenance.

use api::v1::MachineInfo;
use api::v1::machine_info::Mode;
use auth::Action;

use crate::http::lists::value::{Row, Value};
use crate::http::views::Snapshot;

#[derive(Clone, Copy)]
pub(crate) struct MachineRow<'a>(&'a MachineInfo);

pub(crate) fn machines(snapshot: &Snapshot) -> impl Iterator<Item = MachineRow<'_>> {
    let sees = snapshot.rights.allow(Action::GetSchedule, None);
    snapshot.policy.machines().filter(move |_| sees).map(|(_, machine)| MachineRow(machine))
}

impl<'a> MachineRow<'a> {
    pub(crate) fn is_down(&self) -> bool {
        self.0.mode() == Mode::Down
    }

    pub(crate) fn name(&self) -> &'a str {
        if self.0.id.hostname().is_empty() { self.0.id.ip() } else { self.0.id.hostname() }
    }
}

impl<'a> Row<'a> for MachineRow<'a> {
    const COLUMNS: &'static [&'static str] = &["host", "ip", "state", "begins", "ends"];
    const ID: &'static str = "host";
    const ORDER: &'static str = "begins";
    const WORDS: &'static [&'static str] = &["host", "ip"];
    const STATE_NAMES: &'static [&'static str] = &["up", "planned", "down"];

    fn value(&self, column: &str) -> Value<'a> {
        let secs = |nanoseconds: i64| nanoseconds as f64 / 1e9;
        let planned = self.0.unavailability.as_ref();
        match column {
            "host" => Value::filled(self.0.id.hostname()),
            "ip" => Value::filled(self.0.id.ip()),
            "state" => Value::text(match self.0.mode() {
                Mode::Up => "up",
                Mode::Draining => "planned",
                Mode::Down => "down",
            }),
            "begins" => Value::time(planned.map(|it| secs(it.start.nanoseconds))),
            "ends" => {
                let lasts = planned.and_then(|it| it.duration.as_ref());
                let ends =
                    planned.zip(lasts).map(|(it, lasts)| secs(it.start.nanoseconds + lasts.nanoseconds));
                Value::time(ends)
            }
            _ => Value::Absent,
        }
    }
}
