//! Tells the operator which sources of nsswitch.conf(5) the static binary ignores.

/// Logs a warning if this is the static binary, and the machine has users, groups or hosts that it cannot see.
pub(crate) fn warn_if_ignored() {
    if !mesos_agent::linkage::is_static() {
        return;
    }
    // Without the file, glibc uses only files and DNS.
    let ignored = ignored(&std::fs::read_to_string("/etc/nsswitch.conf").unwrap_or_default()).join(", ");
    if !ignored.is_empty() {
        tracing::warn!(
            ignored,
            "the static binary finds users, groups and hosts only in /etc and DNS; to use the other sources in \
             /etc/nsswitch.conf, install the .deb or .rpm package"
        );
    }
}

/// Returns `DATABASE:SOURCE` for each source that needs a shared library.
fn ignored(nsswitch: &str) -> Vec<String> {
    let lines = nsswitch.lines().filter_map(|line| line.split('#').next()?.trim().split_once(':'));
    // Actions such as `[NOTFOUND=return]` are not sources.
    let is_ignored = |word: &&str| !["files", "dns"].contains(word) && !word.contains(['[', '=', ']']);
    lines
        .filter(|(database, _)| ["passwd", "group", "hosts"].contains(database))
        .flat_map(|(database, words)| {
            words.split_whitespace().filter(is_ignored).map(move |source| format!("{database}:{source}"))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn sources_other_than_files_and_dns_are_ignored() {
        let nsswitch =
            "# group: ldap\npasswd: files sss # nis\nhosts: mdns4 [NOTFOUND=return] dns\nrpc: db\n";
        assert_eq!(super::ignored(nsswitch), ["passwd:sss", "hosts:mdns4"]);
    }
}
