//! Pulls an image into the store: from an archive, or from a mirror or the registry.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::sync::Arc;

use mesos_api::error::with_causes;
use mesos_checkpoint::Write;

use super::address;
use super::digest::{hash, hash_of};
use super::error::PullError;
use super::progress::Progress;
use super::reference::Reference;
use super::registry::ImageRegistry;
use super::store::{FORMAT, ImageRecord, Store, layer_names};
use crate::host::paths::make_private;
use crate::plan::Image;

impl Store {
    /// Pulls an image into the store, blocking until done. The credentials in `accounts` take precedence over
    /// the agent's.
    pub(super) fn pull(
        &self,
        reference: &Reference,
        accounts: Option<&str>,
        progress: &Progress,
    ) -> Result<Arc<Image>, PullError> {
        let failed = |source| PullError::Store { image: reference.to_string(), source };
        let store = &self.settings.store;
        progress.state().has_started = true;
        for part in ["layers", "images"] {
            make_private(&store.join(part)).map_err(failed)?;
        }
        let staging = self.staging().and_then(tempfile::tempdir_in).map_err(failed)?;
        let image = if self.settings.registry.starts_with('/') {
            let (blobs, config) = self.archive(reference, staging.path(), progress)?;
            let digests: io::Result<Vec<_>> =
                blobs.iter().map(|blob| hash(blob).map(|hex| format!("sha256:{hex}"))).collect();
            let digests = digests.map_err(failed)?;
            let names = layer_names(self.tenant, reference, &digests)?;
            let runtime = config.config.unwrap_or_default();
            let digest =
                format!("sha256:{}", hash_of(serde_json::json!([digests, runtime]).to_string().as_bytes()));
            if reference.digest.as_ref().is_some_and(|wanted| *wanted != digest) {
                return Err(PullError::OtherDigest { image: reference.to_string(), found: digest });
            }
            let image = self.in_use.add(Image { layers: names, runtime, digest });
            self.add_layers(reference, &image.layers, staging.path(), progress, |n| {
                File::open(&blobs[n]).map_err(failed)
            })?;
            image
        } else {
            let pull = |address: &str| {
                // Use a fresh directory, because a failed attempt may leave a partial layer.
                let own = tempfile::tempdir_in(staging.path()).map_err(failed)?;
                ImageRegistry::new(self, address, reference, accounts, progress).pull(own.path())
            };
            let mirrors = address::mirrors(&self.settings, reference);
            let mirrored = mirrors.iter().find_map(|it| match pull(it) {
                Err(why) if !why.is_out_of_space() => {
                    progress.log(&with_causes(&why));
                    None
                }
                pulled => Some(pulled),
            });
            mirrored.unwrap_or_else(|| pull(&address::of(&self.settings, reference)))?
        };
        let record = ImageRecord { format: FORMAT, image: Image::clone(&image) };
        let text = serde_json::to_vec(&record).map_err(|error| failed(error.into()))?;
        // Under its digest, the image is found after the tag has moved, and while the registry is down.
        let pinned = Reference { digest: Some(image.digest.clone()), ..reference.clone() };
        for path in BTreeSet::from([self.image(reference), self.image(&pinned)]) {
            let index = Write::Replace { path, bytes: text.clone() };
            index.durable().perform().map_err(|error| failed(io::Error::other(error)))?;
        }
        Ok(image)
    }
}
