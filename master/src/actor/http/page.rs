//! Serves the web UI, from the embedded assets or, for development, from `--webui_dir`.

use std::path::{Component, Path, PathBuf};
use std::sync::LazyLock;

use libprocess::Context;
use libprocess::daemon::DaemonContext;
use libprocess::http::{Answer, Method, Request, Response, RouteOptions, StatusCode};

use crate::actor::Master;

/// Takes the place of the version in asset URLs when serving from `--webui_dir`.
const EDITED: &str = "edited";

static INDEX: LazyLock<String> = LazyLock::new(|| {
    let page = mesos_ui::decompress(mesos_ui::file("index.html").unwrap_or_default());
    mesos_ui::index(&String::from_utf8_lossy(&page), mesos_ui::version())
});

/// Installs the web UI routes. Standbys serve them too, because the UI finds the leader itself.
pub(crate) fn install(dir: Option<PathBuf>, ctx: &mut Context<Master>) {
    let help = |summary| RouteOptions::help(summary).only(Method::GET);
    let (page, files) = (help("The web UI."), help("The static assets of the web UI."));
    match dir {
        None => {
            ctx.route_shared("/", page, |_| index(&INDEX).into());
            ctx.route_shared("/assets", files, asset);
        }
        Some(dir) => {
            let read = move |_: &mut Master, request: Request, ctx: &mut Context<Master>| -> Answer {
                let dir = dir.clone();
                ctx.try_blocking(move || serve_from_dir(&dir, &request.rest)).into()
            };
            ctx.route_with("/", page, read.clone());
            ctx.route_with("/assets", files, read);
        }
    }
}

fn index(page: &str) -> Response {
    with_security_headers(Response::ok(), "index.html")
        .header("Cache-Control", "no-cache")
        .body(page.to_owned())
}

fn with_security_headers(response: Response, name: &str) -> Response {
    response
        .header("Content-Type", mesos_ui::media(name))
        .header("Content-Security-Policy", mesos_ui::POLICY)
        .header("X-Content-Type-Options", "nosniff")
        .header("Referrer-Policy", "no-referrer")
}

fn asset(request: Request) -> Answer {
    let Some((version, name)) = request.rest.split_first() else {
        return Response::new(StatusCode::NOT_FOUND).into();
    };
    let name = name.join("/");
    // A different version means that the page came from another master and would not work with these assets.
    let Some(packed) = mesos_ui::file(&name).filter(|_| version == mesos_ui::version()) else {
        return Response::new(StatusCode::NOT_FOUND).into();
    };
    let response = with_security_headers(Response::ok(), &name)
        .header("Cache-Control", "public, max-age=31536000, immutable");
    let unpacks = request.header("Accept-Encoding").is_some_and(|it| it.contains("gzip"));
    match unpacks {
        true => response.header("Content-Encoding", "gzip").body(packed).into(),
        false => response.body(mesos_ui::decompress(packed)).into(),
    }
}

/// Serves a file from `dir`. An empty name means `index.html`.
fn serve_from_dir(dir: &Path, rest: &[String]) -> Response {
    let name = rest.get(1..).unwrap_or_default().join("/");
    let name = if name.is_empty() { "index.html" } else { &name };
    let is_below = Path::new(name).components().all(|part| matches!(part, Component::Normal(_)));
    // Checked before any file access, so that the response does not reveal whether a path outside `dir` exists.
    if !is_below {
        return Response::new(StatusCode::NOT_FOUND);
    }
    let content = match std::fs::read(dir.join(name)) {
        Ok(content) => content,
        Err(error) => {
            return Response::text(StatusCode::NOT_FOUND, format!("{name} in --webui_dir: {error}"));
        }
    };
    if name == "index.html" {
        return index(&mesos_ui::index(&String::from_utf8_lossy(&content), EDITED));
    }
    with_security_headers(Response::ok(), name).header("Cache-Control", "no-store").body(content)
}

#[cfg(test)]
mod tests {
    use libprocess::http::Body;

    use super::*;

    #[test]
    fn a_path_outside_the_directory_is_rejected_before_it_is_read() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("ui");
        std::fs::create_dir(&dir).unwrap();
        std::fs::write(dir.join("app.js"), "inside").unwrap();
        std::fs::write(root.path().join("secret"), "outside").unwrap();
        let get = |name: &str| {
            let response = serve_from_dir(&dir, &[EDITED.to_owned(), name.to_owned()]);
            let body = match &response.body {
                Body::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
                _ => String::new(),
            };
            (response.status, body)
        };
        assert_eq!(get("app.js"), (StatusCode::OK, "inside".to_owned()));
        // An attempt to read a missing file or a directory would put the I/O error into the body.
        let absolute = root.path().join("missing");
        for name in ["../secret", "../missing", "..", absolute.to_str().unwrap()] {
            assert_eq!(get(name), (StatusCode::NOT_FOUND, String::new()), "{name}");
        }
    }
}
