//! Packs and uploads the mounts that are too large for a spec.

use std::collections::BTreeMap;

use anyhow::Context;
use mesos_batch_shipping::batch::{BATCH_MEDIA_TYPE, Batch};
use mesos_batch_shipping::mount::{MountFiles, Packed};
use mesos_batch_shipping::protocol::{Reply, Request, hex};
use mesos_batch_shipping::{ShipError, Transport};
use mesos_compose::Stack;
use mesos_services_api::spec::MountArchive;

use crate::client::Client;
use crate::commands::jobs::session::QueueSession;
use crate::commands::submit::{call_until_available, progress};

/// The different archives of a stack.
pub(super) struct Archives(BTreeMap<MountFiles, Packed>);

impl Archives {
    /// Reads the files, and gives the stack's specs their digests.
    pub(super) fn pack(stack: &mut Stack) -> anyhow::Result<Archives> {
        let mut all = BTreeMap::new();
        for ((id, target), files) in std::mem::take(&mut stack.archives) {
            let mount = stack.services.get_mut(&id).and_then(|spec| spec.template.files.get_mut(&target));
            // A later mount may have taken the target.
            let Some(archive) = mount.and_then(|mount| mount.archive.as_mut()) else { continue };
            let packed = match all.get(&files) {
                Some(packed) => Packed::clone(packed),
                None => files.pack()?,
            };
            *archive = digests(&packed);
            all.insert(files, packed);
        }
        Ok(Archives(all))
    }

    /// Reads the files of one mount.
    pub(super) fn of(files: MountFiles) -> anyhow::Result<(Archives, MountArchive)> {
        let packed = files.pack()?;
        let archive = digests(&packed);
        Ok((Archives([(files, packed)].into()), archive))
    }

    /// Also uploads the archives of unchanged services, which repairs a cluster that was restored without them.
    pub(super) fn upload(&self, client: &Client, stack: &str) -> anyhow::Result<()> {
        let group = stack.trim_start_matches('/').split('/').next().unwrap_or_default();
        let transport = MountRoute(QueueSession::of(client).with_timeout(crate::poll::OUTAGE_TIMEOUT));
        for (files, packed) in &self.0 {
            files.upload(packed, &transport, group, &progress("uploading")).with_context(|| {
                format!("nothing was changed, because `{}` could not be uploaded", files.root.display())
            })?;
        }
        Ok(())
    }
}

fn digests(packed: &Packed) -> MountArchive {
    MountArchive { index: hex(&packed.index()), sha256: hex(&packed.sha256()) }
}

struct MountRoute(QueueSession);

impl Transport for MountRoute {
    fn call(&self, requests: &[Request]) -> Result<Vec<Reply>, ShipError> {
        let MountRoute(queue) = self;
        call_until_available(queue, || {
            let response = queue.api.post_bytes("mounts", BATCH_MEDIA_TYPE, &Batch::encode(0, requests))?;
            Ok(Batch::decode(&response).context("the masters have sent an invalid reply")?.items)
        })
    }

    fn n_lanes(&self) -> usize {
        self.0.n_lanes()
    }
}
