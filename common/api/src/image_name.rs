//! References to images, such as `registry:5000/app:1`. See the OCI Distribution Specification.

/// Returns whether the reference has no digest, and its tag is `latest`, which is the default.
pub fn is_latest(reference: &str) -> bool {
    let name = reference.rsplit('/').next().unwrap_or_default();
    !name.contains('@') && name.split_once(':').is_none_or(|(_, tag)| tag == "latest")
}

/// Returns `NAME:TAG@DIGEST`.
pub fn pinned(reference: &str, digest: &str) -> String {
    format!("{}@{digest}", reference.split('@').next().unwrap_or_default())
}
