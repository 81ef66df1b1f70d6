//! The web page: ES modules and style sheets, compressed into the program. There is no build step but this crate's.
//!
//! `assets/vendor/` holds Preact, htm and xterm.js as they were published; `vendor.sh` updates them. To work on the page, start a
//! master with `--webui_dir=ui/assets`, edit, and reload.

use std::io::Read;

mod files {
    include!(concat!(env!("OUT_DIR"), "/files.rs"));
}

/// What the page may load: nothing from other hosts, and no code but its files. It opens WebSockets to the other masters. The
/// terminal makes style sheets of its own.
pub const POLICY: &str = "default-src 'self'; style-src 'self' 'unsafe-inline'; connect-src 'self' ws: wss:; frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

/// The name of the folder in the URLs of the files. It changes with every file, so that browsers keep them for ever.
pub fn version() -> &'static str {
    files::VERSION
}

/// A file of the page, compressed with gzip.
pub fn file(name: &str) -> Option<&'static [u8]> {
    files::FILES.iter().find(|(known, _)| *known == name).map(|(_, content)| *content)
}

/// The media type of a file, by its name.
pub fn media(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js" | "mjs") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "application/octet-stream",
    }
}

/// Unpacks a file, for clients that do not understand gzip.
pub fn unpacked(packed: &[u8]) -> Vec<u8> {
    let mut content = Vec::new();
    // Never fails: the build packed it.
    let _ = flate2::read::GzDecoder::new(packed).read_to_end(&mut content);
    content
}

/// Fills in where the page finds its files.
pub fn index(html: &str, version: &str) -> String {
    html.replace("{assets}", &format!("assets/{version}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The files that a browser loads for the first page, found from `index.html` on.
    fn first_load() -> Vec<&'static str> {
        let mut found = vec!["index.html"];
        let mut next = 0;
        while let Some(name) = found.get(next).copied() {
            next += 1;
            let content = String::from_utf8(unpacked(file(name).unwrap())).unwrap();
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
    fn the_page_loads_fast() {
        let files = first_load();
        let size: usize = files.iter().map(|name| file(name).unwrap().len()).sum();
        assert!(files.contains(&"vendor/preact.mjs") && files.contains(&"ui.css"), "{files:?}");
        assert!(files.len() <= 15, "{} files: {files:?}", files.len());
        assert!(size <= 60_000, "{size} bytes");
        let all: usize = files::FILES.iter().map(|(_, content)| content.len()).sum();
        assert!(all <= 250_000, "{all} bytes");
    }

    #[test]
    fn files_are_found_by_name() {
        let page = String::from_utf8(unpacked(file("index.html").unwrap())).unwrap();
        let page = index(&page, version());
        assert!(page.contains(&format!("assets/{}/app.js", version())) && !page.contains("{assets}"));
        assert_eq!(file("../Cargo.toml"), None);
    }
}
