//! The Prometheus text exposition format, in which parts of a metric's name can be labels.

use std::fmt::Write;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use super::{Kind, Sample};

/// Encodes any text as one component of a metric's name. As a [label](super::Metrics::label), it is decoded again.
pub fn segment(text: &str) -> String {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'/').add(b'%');
    utf8_percent_encode(text, ESCAPED).to_string()
}

struct Series<'a> {
    name: String,
    /// Each is `key="value"`.
    labels: Vec<String>,
    sample: &'a Sample,
}

impl<'a> Series<'a> {
    fn matching(sample: &'a Sample, pattern: &str) -> Option<Series<'a>> {
        let (mut parts, mut kept, mut labels) = (sample.name.split('/'), Vec::new(), Vec::new());
        for wanted in pattern.split('/') {
            let part = parts.next()?;
            match wanted.strip_prefix('{').and_then(|it| it.strip_suffix('}')) {
                Some(key) => labels.push(label(key, &percent_decode_str(part).decode_utf8_lossy())),
                None if wanted == part => kept.push(part),
                None => return None,
            }
        }
        kept.extend(parts);
        Some(Series { name: spelled(&kept.join("/")), labels, sample })
    }

    fn of(sample: &'a Sample, patterns: &[&str]) -> Series<'a> {
        let labelled = patterns.iter().find_map(|pattern| Series::matching(sample, pattern));
        labelled.unwrap_or_else(|| Series { name: spelled(&sample.name), labels: Vec::new(), sample })
    }
}

pub(super) fn render(samples: &[Sample], patterns: &[&str]) -> String {
    let mut all: Vec<_> = samples.iter().map(|it| Series::of(it, patterns)).collect();
    all.sort_by(|a, b| (&a.name, &a.labels).cmp(&(&b.name, &b.labels)));
    let mut out = String::with_capacity(all.len() * 64);
    for family in all.chunk_by(|a, b| a.name == b.name) {
        let kind = match family[0].sample.kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
        };
        // Writing to a string does not fail.
        let _ = writeln!(out, "# TYPE {} {kind}", family[0].name);
        for alike in family.chunk_by(|a, b| a.labels == b.labels) {
            for Series { name, labels, sample } in alike {
                let original = (alike.len() > 1).then(|| label("name", &sample.name));
                let labels = labels.iter().cloned().chain(original).collect::<Vec<_>>().join(",");
                let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
                let _ = writeln!(out, "{name}{labels} {}", number(sample.value));
            }
        }
    }
    out
}

fn spelled(name: &str) -> String {
    let prefix = name.starts_with(|c: char| c.is_ascii_digit()).then_some('_');
    prefix
        .into_iter()
        .chain(name.chars().map(|c| if c.is_ascii_alphanumeric() || c == ':' { c } else { '_' }))
        .collect()
}

fn number(value: f64) -> String {
    if value == f64::INFINITY {
        "+Inf".to_owned()
    } else if value == f64::NEG_INFINITY {
        "-Inf".to_owned()
    } else {
        value.to_string()
    }
}

fn label(key: &str, value: &str) -> String {
    format!("{key}=\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(samples: &[(&str, f64)], patterns: &[&str]) -> Vec<String> {
        let samples =
            samples.iter().map(|&(name, value)| Sample { name: name.into(), kind: Kind::Gauge, value });
        render(&samples.collect::<Vec<_>>(), patterns).lines().map(str::to_owned).collect()
    }

    #[test]
    fn names_are_valid_and_stay_distinct() {
        assert_eq!(
            lines(&[("1/up", f64::INFINITY), ("a/b", 1.0), ("a\"b", 2.0)], &[]),
            [
                "# TYPE _1_up gauge",
                "_1_up +Inf",
                "# TYPE a_b gauge",
                r#"a_b{name="a/b"} 1"#,
                r#"a_b{name="a\"b"} 2"#
            ]
        );
    }

    #[test]
    fn a_pattern_turns_components_into_labels() {
        let nested = format!("queues/{}/length", segment("/a/100%"));
        assert_eq!(
            lines(&[(&nested, 1.0), ("queues/mail/length", 2.0), ("queues", 3.0)], &["queues/{queue}"]),
            [
                "# TYPE queues gauge",
                "queues 3",
                "# TYPE queues_length gauge",
                r#"queues_length{queue="/a/100%"} 1"#,
                r#"queues_length{queue="mail"} 2"#
            ]
        );
    }
}
