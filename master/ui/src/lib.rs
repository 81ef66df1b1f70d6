//! The web UI: ES modules and style sheets, compressed and embedded in the binary. There is no JavaScript
//! build step.
//!
//! `assets/vendor/` holds unmodified releases of Preact, htm and xterm.js; `vendor.sh` updates them. To
//! develop the UI, start a master with `--webui_dir=master/ui/assets`, edit the files and reload.
//!
//! `assets/pages/` has a module for each route, and `assets/work/` has what the pages of stacks, services and
//! jobs share.

use std::io::Read;

mod files {
    include!(concat!(env!("OUT_DIR"), "/files.rs"));
}

/// The Content Security Policy: no third-party resources and no inline scripts. WebSockets are allowed for
/// connecting to other masters, and inline styles for the terminal.
pub const POLICY: &str = "default-src 'self'; style-src 'self' 'unsafe-inline'; connect-src 'self' ws: wss:; frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

/// Returns the content hash used in asset URLs. It changes whenever any asset does, so browsers can cache
/// assets indefinitely.
pub fn version() -> &'static str {
    files::VERSION
}

/// Returns a gzip-compressed asset by name.
pub fn file(name: &str) -> Option<&'static [u8]> {
    files::FILES.iter().find(|(known, _)| *known == name).map(|(_, content)| *content)
}

/// Returns an asset's media type, based on its extension.
pub fn media(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js" | "mjs") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "application/octet-stream",
    }
}

/// Decompresses an asset for clients that do not accept gzip.
pub fn decompress(packed: &[u8]) -> Vec<u8> {
    let mut content = Vec::new();
    // Cannot fail, because the build script compressed the data.
    let _ = flate2::read::GzDecoder::new(packed).read_to_end(&mut content);
    content
}

/// Substitutes the versioned asset path for `{assets}` in `html`.
pub fn index(html: &str, version: &str) -> String {
    html.replace("{assets}", &format!("assets/{version}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the assets that a browser fetches on first load, following references from `index.html`.
    fn first_load() -> Vec<&'static str> {
        let mut found = vec!["index.html"];
        let mut next = 0;
        while let Some(name) = found.get(next).copied() {
            next += 1;
            let content = String::from_utf8(decompress(file(name).unwrap())).unwrap();
            let folder = name.rsplit_once('/').map_or("", |(folder, _)| folder);
            let loads =
                content.lines().filter(|line| line.starts_with("import ") || line.contains("{assets}/"));
            for quoted in loads.flat_map(|line| line.split(['\'', '"'])) {
                let path = match (quoted.strip_prefix("{assets}/"), quoted.strip_prefix("./")) {
                    (Some(path), _) => path.to_owned(),
                    (None, Some(path)) if folder.is_empty() => path.to_owned(),
                    (None, Some(path)) => format!("{folder}/{path}"),
                    (None, None) => quoted.trim_start_matches("../").to_owned(),
                };
                let known = files::FILES.iter().map(|(known, _)| *known).find(|known| *known == path);
                found.extend(known.filter(|known| !found.contains(known)));
            }
        }
        found
    }

    #[test]
    fn web_ui_loads_fast() {
        let files = first_load();
        let size: usize = files.iter().map(|name| file(name).unwrap().len()).sum();
        assert!(files.contains(&"vendor/preact.mjs"), "{files:?}");
        assert!(files.contains(&"ui.css"), "{files:?}");
        assert!(files.len() <= 15, "{} files: {files:?}", files.len());
        assert!(size <= 60_000, "{size} bytes");
        let all: usize = files::FILES.iter().map(|(_, content)| content.len()).sum();
        assert!(all <= 250_000, "{all} bytes");
    }

    #[test]
    fn files_are_found_by_name() {
        let page = String::from_utf8(decompress(file("index.html").unwrap())).unwrap();
        let page = index(&page, version());
        assert!(page.contains(&format!("assets/{}/app.js", version())), "{page:?}");
        assert!(!page.contains("{assets}"), "{page:?}");
        assert_eq!(file("../Cargo.toml"), None);
    }
}
