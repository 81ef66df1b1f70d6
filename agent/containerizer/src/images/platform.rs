//! Chooses the image for the host from a multi-platform index. See `image-index.md` of the OCI Image Format
//! Specification.

use serde::Deserialize;

#[derive(Debug, Clone, Deserialize)]
pub(super) struct Platform {
    architecture: String,
    os: String,
    variant: Option<String>,
}

impl Platform {
    /// Returns `None` if the host cannot run this platform. Lower ranks are preferred.
    pub(super) fn rank(&self) -> Option<usize> {
        let architecture = match self.architecture.as_str() {
            "x86_64" | "x86-64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let variant = self.variant.as_deref().unwrap_or_default().trim_start_matches('v');
        let rank = host_variants().iter().position(|it| *it == variant);
        rank.filter(|_| self.os == "linux" && architecture == crate::plan::architecture())
    }
}

/// Returns the variants that the CPU supports. As in Docker, the baseline is preferred.
#[cfg(target_arch = "x86_64")]
fn host_variants() -> Vec<&'static str> {
    use std::arch::is_x86_feature_detected as has;
    let levels = [
        ("", true),
        ("1", true),
        ("2", has!("sse4.2") && has!("popcnt")),
        ("3", has!("avx2") && has!("bmi2") && has!("fma")),
        ("4", has!("avx512bw") && has!("avx512dq") && has!("avx512vl")),
    ];
    levels.into_iter().map_while(|(name, is_supported)| is_supported.then_some(name)).collect()
}

#[cfg(not(target_arch = "x86_64"))]
fn host_variants() -> Vec<&'static str> {
    vec!["", "8", "8.0"]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::images::manifest::Manifest;
    use crate::plan::architecture;

    #[test]
    fn the_baseline_variant_is_preferred_and_an_unsupported_one_is_never_chosen() {
        let choose = |platforms: &[(&str, &str)]| {
            let entries = platforms.iter().map(|(os, variant)| {
                let platform = json!({"os": os, "architecture": architecture(), "variant": variant});
                json!({"digest": format!("{os}/{variant}"), "platform": platform})
            });
            let index = json!({"manifests": entries.collect::<Vec<_>>()});
            serde_json::from_value::<Manifest>(index).unwrap().for_host_platform().map(|it| it.digest.clone())
        };
        assert_eq!(choose(&[("windows", ""), ("linux", "v3"), ("linux", "")]).unwrap(), "linux/");
        assert_eq!(choose(&[("unknown", ""), ("linux", "v99")]), None);
    }
}
