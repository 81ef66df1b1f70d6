//! Reports when the files that `mesos init` has written would not start a running master as it runs now.
//!
//! The list of masters is checked as a start checks it. Only a start can check flags, so any change to them is reported until then.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use libprocess::{Context, Process};
use mesos_auth::directory::nodes::NodeRole::Master;
use mesos_master::{Fault, LocalMaster};

use super::layout::Layout;
use super::membership::add_learned;
use crate::keys::NodeKeys;

const INTERVAL: Duration = Duration::from_secs(5);

/// The lines of a file without its comments, or else its modification time. The package's master may not read its own flags.
type Contents = Result<String, SystemTime>;

fn contents(file: &Path) -> Contents {
    match (fs::read_to_string(file), fs::metadata(file).and_then(|it| it.modified())) {
        (Err(_), Ok(modified)) => Err(modified),
        (text, _) => Ok(crate::args::entries(&text.unwrap_or_default()).join("\n")),
    }
}

/// What a master has started with.
pub(crate) struct Start {
    layout: Layout,
    keys: NodeKeys,
    flags: mesos_master::Flags,
    address: SocketAddr,
    files: [(PathBuf, Contents); 3],
}

impl Start {
    /// Reads the files beside `keys`. Blocks.
    pub(crate) fn read(keys: &Path, flags: mesos_master::Flags, address: SocketAddr) -> Option<Start> {
        let layout = Layout::Directory(keys.parent()?.to_owned());
        let files =
            [layout.generated_settings(Master), layout.operator_settings(Master), layout.masters_file()];
        let files = files.map(|it| (it.clone(), contents(&it)));
        Some(Start { layout, keys: NodeKeys::at(keys), flags, address, files })
    }

    /// Describes the first file that would keep the master from starting again. Blocks, also on DNS.
    fn fault(&self) -> Option<String> {
        let mut changed = self.files.iter().filter(|(file, before)| contents(file) != *before);
        changed.find_map(|(file, _)| match *file == self.layout.masters_file() {
            true => self.check_masters(file).err().map(|error| format!("`{}`: {error:#}", file.display())),
            false => Some(format!("`{}` has changed since it started; restart it", file.display())),
        })
    }

    fn check_masters(&self, file: &Path) -> anyhow::Result<()> {
        let text = fs::read_to_string(file)?;
        let listed = crate::args::entries(&text).join(",");
        let mut masters = listed.split(',').map(str::parse).collect::<Result<_, _>>()?;
        add_learned(&mut masters, &self.keys, self.address.port());
        Ok(mesos_master::Flags { masters, ..self.flags.clone() }.check_masters(self.address)?)
    }
}

pub(crate) struct RestartCheck {
    pub(crate) master: LocalMaster,
    pub(crate) start: Arc<Start>,
}

impl Process for RestartCheck {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.check(ctx);
    }
}

impl RestartCheck {
    fn check(&mut self, ctx: &mut Context<Self>) {
        let start = self.start.clone();
        let fault = ctx.try_blocking(move || start.fault());
        ctx.then(fault, |this, fault, ctx| {
            this.master.report(Fault::Settings, fault.ok().flatten());
            ctx.delay(INTERVAL, Self::check);
        });
    }
}
