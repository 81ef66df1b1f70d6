//! Rows for machines with scheduled maintenance.

use std::borrow::Cow;

use mesos_api::v1::MachineInfo;
use mesos_api::v1::machine_info::Mode;
use mesos_api::views;
use mesos_auth::Action;

use crate::Snapshot;
use crate::lists::value::{Row, columns, non_empty, time};

#[derive(Clone, Copy)]
pub(crate) struct MachineRow<'a>(&'a MachineInfo);

pub(crate) fn machines(snapshot: &Snapshot) -> impl Iterator<Item = MachineRow<'_>> {
    let sees = snapshot.permissions.allow(Action::GetSchedule, None);
    snapshot.policy.machines().filter(move |_| sees).map(|(_, machine)| MachineRow(machine))
}

impl<'a> MachineRow<'a> {
    pub(crate) fn is_down(&self) -> bool {
        self.0.mode() == Mode::Down
    }

    fn ends(&self) -> Option<f64> {
        let planned = self.0.unavailability.as_ref()?;
        Some((planned.start.nanoseconds + planned.duration.as_ref()?.nanoseconds) as f64 / 1e9)
    }

    pub(crate) fn name(&self) -> &'a str {
        if self.0.id.hostname().is_empty() { self.0.id.ip() } else { self.0.id.hostname() }
    }
}

impl<'a> Row<'a> for MachineRow<'a> {
    const ID: &'static str = "host";
    const ORDER: &'static str = "begins";
    const WORDS: &'static [&'static str] = &["host", "ip"];
    const STATE_NAMES: &'static [&'static str] = &["up", "planned", "down"];

    columns!(row => views::MachineRow<'a> {
        host: Text = non_empty(row.0.id.hostname());
        ip: Text = non_empty(row.0.id.ip());
        state: Text = Cow::from(match row.0.mode() {
            Mode::Up => "up",
            Mode::Draining => "planned",
            Mode::Down => "down",
        });
        begins: Time = time(row.0.unavailability.as_ref().map(|it| it.start.nanoseconds as f64 / 1e9));
        ends: Time = time(row.ends());
    });
}
