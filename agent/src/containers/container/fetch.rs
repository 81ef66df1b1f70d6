//! A container waits for its images, and for the files that its command names.

use std::sync::Arc;

use libprocess::{Abandoned, Context, Future};

use super::{Container, State, launch_failed};
use crate::containers::docker::is_for_docker;
use crate::containers::images::{Pulled, image_of};
use crate::containers::launch::{self, SandboxError};
use crate::containers::{ContainerConfig, wait_status};

impl Container {
    /// Begins when the images of the container and of its volumes are there.
    pub(super) fn pull(&mut self, ctx: &mut Context<Self>) {
        let container = self.config.container.as_ref().filter(|it| !is_for_docker(Some(it)));
        let of_volumes = container.into_iter().flat_map(|it| &it.volumes).filter_map(|it| it.image.as_ref());
        let wanted: Vec<_> = of_volumes.chain(image_of(self.config.container.as_ref())).cloned().collect();
        let Some(images) = self.helpers.images.as_ref().filter(|_| !wanted.is_empty()) else {
            return self.begin(ctx);
        };
        let pulled = wanted.into_iter().map(|image| {
            let config = self.config.clone();
            let errors = Box::new(move || launch::errors_of(&config).ok());
            images.dispatch(move |images, ctx| images.get(image, errors, ctx)).flatten()
        });
        ctx.then(Future::all(pulled), Self::pulled);
    }

    fn pulled(&mut self, images: Result<Vec<Pulled>, Abandoned>, ctx: &mut Context<Self>) {
        if !matches!(self.state, State::Queued) {
            return;
        }
        match images.map(|images| images.into_iter().collect::<Result<Vec<_>, _>>()) {
            Ok(Ok(mut volume_images)) => {
                let image = image_of(self.config.container.as_ref()).and_then(|_| volume_images.pop());
                self.config = Arc::new(ContainerConfig { image, volume_images, ..(*self.config).clone() });
                self.begin(ctx);
            }
            Ok(Err(why)) => {
                self.failure = Some(launch_failed(why));
                self.end(None, ctx);
            }
            Err(Abandoned) => ctx.terminate_self(),
        }
    }

    /// Waits for the files that other containers want, too, then fetches.
    pub(super) fn look_in_cache(&mut self, ctx: &mut Context<Self>) {
        let cached = self.config.command.uris.iter().map(|uri| match &self.helpers.cache {
            Some(cache) if uri.cache.unwrap_or(false) => {
                let (config, uri) = (self.config.clone(), uri.value.clone());
                cache.dispatch(move |cache, ctx| cache.get(config, uri, ctx)).flatten()
            }
            _ => Future::ready(None),
        });
        let cached = Future::all(cached);
        ctx.then(cached, |container, cached, ctx| {
            if !matches!(container.state, State::Waiting(_)) || container.destroying {
                return;
            }
            container.cached = cached.unwrap_or_default();
            let paths: Vec<_> =
                container.cached.iter().map(|file| file.as_ref().map(|it| it.path.clone())).collect();
            container.starts_fetcher = true;
            let started = container
                .starting(ctx, move |settings, config, _| launch::fetch(settings, config, &paths, None));
            ctx.then(started, Self::fetching);
        });
    }

    fn fetching(&mut self, started: Result<Result<u32, SandboxError>, Abandoned>, ctx: &mut Context<Self>) {
        self.starts_fetcher = false;
        match started {
            Ok(Ok(pid)) => {
                let exit = ctx.reap(pid);
                ctx.then(exit, move |container, status, ctx| {
                    container.settings.tracker.collected(&container.config.id, pid);
                    container.fetched(status.ok().flatten(), ctx);
                });
            }
            Ok(Err(error)) => self.fail(&error.into(), ctx),
            Err(Abandoned) => return ctx.terminate_self(),
        }
        if let Some(status) = self.exited.take() {
            self.end(status, ctx);
        } else if self.destroying {
            self.kill(ctx);
        }
    }

    fn fetched(&mut self, status: Option<i32>, ctx: &mut Context<Self>) {
        self.cached.clear();
        if !matches!(self.state, State::Waiting(_)) || self.destroying {
            return;
        }
        let has_succeeded = status == Some(0);
        if let Some(cache) = &self.helpers.cache {
            cache.call(move |cache, _| cache.count(has_succeeded));
        }
        if has_succeeded {
            return self.go(ctx);
        }
        let ended = status.map_or_else(|| "ended".to_owned(), wait_status::describe);
        let why = format!("fetching its URIs failed: the fetcher {ended}; the sandbox's stderr says why");
        self.failure = Some(launch_failed(why));
        self.kill(ctx);
    }
}
