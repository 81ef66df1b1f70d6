//! Turns references to the book into links to the master, which serves it.

use std::sync::OnceLock;

use mesos_detector::HostPort;

static MASTER: OnceLock<HostPort> = OnceLock::new();

/// Sets the master that links lead to, unless one is set.
pub(crate) fn served_by(master: &HostPort) {
    MASTER.get_or_init(|| master.clone());
}

/// Prefixes each `docs/PAGE.md` in `text` with the master's URL.
pub(crate) fn with_links(text: &str) -> String {
    MASTER.get().map_or_else(
        || text.to_owned(),
        |master| linked(text, &format!("{}://{master}", crate::http::scheme())),
    )
}

fn linked(text: &str, url: &str) -> String {
    let is_page = |word: &str| {
        word.strip_prefix("docs/")
            .and_then(|it| it.split_once(".md"))
            .is_some_and(|(name, _)| mesos_book::has(&format!("{name}.md")))
    };
    text.split_inclusive([' ', '(', '\n'])
        .map(|word| if is_page(word) { format!("{url}/{word}") } else { word.to_owned() })
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_pages_of_the_book_become_links() {
        assert_eq!(
            super::linked("docs/mine.md, my/docs/teams.md (docs/teams.md#x)", "http://m"),
            "docs/mine.md, my/docs/teams.md (http://m/docs/teams.md#x)"
        );
    }
}
