//! The limits of the static binary, which cannot load shared libraries. See `docs/install.md`.
//!
//! `main` restricts NSS to files and DNS, and code that would call dlopen(3) must check `is_static` first.

pub use mesos_process_tree::is_static;

/// Returns a suffix for the error about an unknown user. It is empty unless this program is statically linked.
pub fn unknown_user_hint() -> &'static str {
    if is_static() {
        "; the static binary reads only /etc/passwd, so users from LDAP or SSSD need the .deb or .rpm package"
    } else {
        ""
    }
}
