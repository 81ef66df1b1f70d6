//! Serves the book. A page keeps the name of its source, so `docs/runbooks.md#a-service-crashes` in a message is also its path on
//! every master.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use libprocess::daemon::DaemonContext;
use libprocess::http::{Method, Response, RouteOptions, StatusCode};
use libprocess::{Context, Process};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd, html};

/// The ID of the process, which is also its path.
pub const ID: &str = "docs";

/// By their paths below `docs/`.
static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));
/// Rendered on the first request, because anyone can ask for them.
static PAGES: LazyLock<BTreeMap<&str, String>> = LazyLock::new(|| {
    FILES.iter().filter(|(name, _)| name.ends_with(".md")).map(|(name, _)| (*name, page(name))).collect()
});
const POLICY: &str = "default-src 'none'; img-src 'self'; style-src 'unsafe-inline'; frame-ancestors 'none'";

/// The process that serves the book to anyone. Spawn it with the ID [`ID`].
pub struct Book;

impl Process for Book {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let options = RouteOptions { catch_all: true, ..RouteOptions::help("The book.").only(Method::GET) };
        ctx.route_shared("/", options, |request| serve(&request.rest.join("/")).into());
    }
}

/// Returns whether the book has a file, by its path below `docs/`.
pub fn has(name: &str) -> bool {
    file(name).is_some()
}

fn file(name: &str) -> Option<&'static [u8]> {
    FILES.iter().find(|(known, _)| *known == name).map(|(_, content)| *content)
}

fn serve(name: &str) -> Response {
    if name.is_empty() {
        return Response::new(StatusCode::FOUND).header("Location", "/docs/README.md");
    }
    let Some(content) = file(name) else {
        return Response::text(StatusCode::NOT_FOUND, "no such page; /docs lists them");
    };
    let (media, body) = match name.rsplit('.').next() {
        Some("md") => ("text/html; charset=utf-8", PAGES.get(name).cloned().unwrap_or_default().into_bytes()),
        Some("png") => ("image/png", content.to_vec()),
        Some("svg") => ("image/svg+xml", content.to_vec()),
        _ => ("text/plain; charset=utf-8", content.to_vec()),
    };
    let response = Response::ok().header("Content-Type", media).header("Content-Security-Policy", POLICY);
    response.header("X-Content-Type-Options", "nosniff").body(body)
}

fn page(name: &str) -> String {
    let (contents, text, style) = (render("SUMMARY.md", false), render(name, true), include_str!("book.css"));
    format!(
        "<!doctype html><html lang=en><meta name=viewport content='width=device-width'><title>{name} · Mesos</title>\
         <style>{style}</style><nav>{contents}</nav><main>{text}</main></html>"
    )
}

/// A link to a file outside the book, such as source code, becomes its text.
fn render(name: &str, has_anchors: bool) -> String {
    let source = String::from_utf8_lossy(file(name).unwrap_or_default());
    let mut events = Vec::from_iter(Parser::new_ext(&source, Options::ENABLE_TABLES));
    let mut is_dropped = false;
    events.retain_mut(|event| match event {
        Event::Start(Tag::Link { dest_url, .. }) => {
            is_dropped = target(name, dest_url).map(|url| *dest_url = url.into()).is_none();
            !is_dropped
        }
        Event::End(TagEnd::Link) => !is_dropped,
        _ => true,
    });
    let mut rest = &mut events[..];
    while let [first, after @ ..] = rest {
        if let Event::Start(Tag::Heading { id, .. }) = first {
            *id = has_anchors.then(|| anchor(after).into());
        }
        rest = after;
    }
    let mut text = String::new();
    html::push_html(&mut text, events.into_iter());
    text
}

/// Returns the URL for a link on the page `from`.
fn target(from: &str, link: &str) -> Option<String> {
    if link.starts_with('#') || link.contains("://") {
        return Some(link.to_owned());
    }
    let (path, fragment) = link.split_at(link.find('#').unwrap_or(link.len()));
    let mut parts = Vec::from_iter(std::iter::once(ID).chain(from.split('/')));
    parts.pop();
    for part in path.split('/') {
        if part == ".." { _ = parts.pop() } else { parts.push(part) }
    }
    let path = parts.join("/").replace("libprocess/README.md", "docs/libprocess.md");
    path.strip_prefix("docs/").is_some_and(has).then(|| format!("/{path}{fragment}"))
}

/// Makes the ID of a heading from the events after its start, as GitHub and mdBook do.
fn anchor(events: &[Event<'_>]) -> String {
    let heading = events.iter().take_while(|it| !matches!(it, Event::End(TagEnd::Heading(_))));
    let text = String::from_iter(heading.filter_map(|it| match it {
        Event::Text(text) | Event::Code(text) => Some(&**text),
        _ => None,
    }));
    text.to_lowercase().replace(' ', "-").replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_link_leads_to_a_file_and_a_heading() {
        let pages = &*PAGES;
        let mut n_links = 0;
        for (name, text) in pages {
            for link in text.split("href=\"/docs/").skip(1).filter_map(|it| it.split('"').next()) {
                let (path, heading) = link.split_once('#').unwrap_or((link, ""));
                let has_heading = heading.is_empty() || pages[path].contains(&format!("id=\"{heading}\""));
                assert!(has(path) && has_heading, "{link} in {name}");
                n_links += 1;
            }
        }
        assert!(n_links > 100, "{n_links}");
    }

    #[test]
    fn links_that_leave_the_book_are_dropped() {
        assert_eq!(target("paper/README.md", "../teams.md#x").as_deref(), Some("/docs/teams.md#x"));
        assert_eq!(target("actors.md", "../libprocess/README.md").as_deref(), Some("/docs/libprocess.md"));
        assert_eq!(target("actors.md", "../Cargo.toml"), None);
        assert_eq!(serve("../Cargo.toml").status, StatusCode::NOT_FOUND);
    }
}
