//! Translates a Docker container's `parameters`, which are `docker run` options, into Engine API fields.

use serde_json::{Map, Value, json};

/// How an option's value is converted into a field.
#[derive(Clone, Copy)]
enum ValueFormat {
    Text,
    Flag,
    Number,
    /// A size such as `64m`.
    Bytes,
    /// Appended to a list.
    Entry,
    /// The only element of a list.
    Single,
    /// `KEY=VALUE`, inserted into an object.
    Pair,
    /// `PATH:OPTIONS`, inserted into an object.
    Tmpfs,
    /// `NAME=SOFT:HARD`
    Ulimit,
    /// `HOST:CONTAINER:PERMISSIONS`
    Device,
    /// A number of CPUs.
    Cpus,
    /// `PORT/PROTOCOL`
    Expose,
}

use ValueFormat::*;

/// The supported options, each with the JSON pointer of its field.
const OPTIONS: [(&str, ValueFormat, &str); 57] = [
    ("add-host", Entry, "/HostConfig/ExtraHosts"),
    ("blkio-weight", Number, "/HostConfig/BlkioWeight"),
    ("cap-add", Entry, "/HostConfig/CapAdd"),
    ("cap-drop", Entry, "/HostConfig/CapDrop"),
    ("cgroup-parent", Text, "/HostConfig/CgroupParent"),
    ("cgroupns", Text, "/HostConfig/CgroupnsMode"),
    ("cpu-period", Number, "/HostConfig/CpuPeriod"),
    ("cpu-quota", Number, "/HostConfig/CpuQuota"),
    ("cpu-shares", Number, "/HostConfig/CpuShares"),
    ("cpus", Cpus, "/HostConfig/NanoCpus"),
    ("cpuset-cpus", Text, "/HostConfig/CpusetCpus"),
    ("cpuset-mems", Text, "/HostConfig/CpusetMems"),
    ("device", Device, "/HostConfig/Devices"),
    ("device-cgroup-rule", Entry, "/HostConfig/DeviceCgroupRules"),
    ("dns", Entry, "/HostConfig/Dns"),
    ("dns-opt", Entry, "/HostConfig/DnsOptions"),
    ("dns-option", Entry, "/HostConfig/DnsOptions"),
    ("dns-search", Entry, "/HostConfig/DnsSearch"),
    ("domainname", Text, "/Domainname"),
    ("entrypoint", Single, "/Entrypoint"),
    ("env", Entry, "/Env"),
    ("expose", Expose, "/ExposedPorts"),
    ("group-add", Entry, "/HostConfig/GroupAdd"),
    ("hostname", Text, "/Hostname"),
    ("init", Flag, "/HostConfig/Init"),
    ("ipc", Text, "/HostConfig/IpcMode"),
    ("label", Pair, "/Labels"),
    ("log-driver", Text, "/HostConfig/LogConfig/Type"),
    ("log-opt", Pair, "/HostConfig/LogConfig/Config"),
    ("mac-address", Text, "/MacAddress"),
    ("memory", Bytes, "/HostConfig/Memory"),
    ("memory-reservation", Bytes, "/HostConfig/MemoryReservation"),
    ("memory-swap", Bytes, "/HostConfig/MemorySwap"),
    ("memory-swappiness", Number, "/HostConfig/MemorySwappiness"),
    ("net", Text, "/HostConfig/NetworkMode"),
    ("network", Text, "/HostConfig/NetworkMode"),
    ("oom-kill-disable", Flag, "/HostConfig/OomKillDisable"),
    ("oom-score-adj", Number, "/HostConfig/OomScoreAdj"),
    ("pid", Text, "/HostConfig/PidMode"),
    ("pids-limit", Number, "/HostConfig/PidsLimit"),
    ("privileged", Flag, "/HostConfig/Privileged"),
    ("read-only", Flag, "/HostConfig/ReadonlyRootfs"),
    ("runtime", Text, "/HostConfig/Runtime"),
    ("security-opt", Entry, "/HostConfig/SecurityOpt"),
    ("shm-size", Bytes, "/HostConfig/ShmSize"),
    ("stop-signal", Text, "/StopSignal"),
    ("storage-opt", Pair, "/HostConfig/StorageOpt"),
    ("sysctl", Pair, "/HostConfig/Sysctls"),
    ("tmpfs", Tmpfs, "/HostConfig/Tmpfs"),
    ("ulimit", Ulimit, "/HostConfig/Ulimits"),
    ("user", Text, "/User"),
    ("userns", Text, "/HostConfig/UsernsMode"),
    ("uts", Text, "/HostConfig/UTSMode"),
    ("volume", Entry, "/HostConfig/Binds"),
    ("volume-driver", Text, "/HostConfig/VolumeDriver"),
    ("volumes-from", Entry, "/HostConfig/VolumesFrom"),
    ("workdir", Text, "/WorkingDir"),
];

/// An entry of `DockerInfo.parameters` is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ParameterError {
    /// This key is not a supported option of `docker run`.
    #[error("there is no parameter `{}` for Docker containers, only {}", libprocess::quoted(.0), OPTIONS.map(|(name, ..)| name).join(", "))]
    Unknown(String),
    /// The value does not have the format of its option.
    #[error("invalid value {} for parameter `{key}`: expected {expected}", libprocess::quoted(.value))]
    InvalidValue {
        /// The option, without leading dashes.
        key: String,
        /// The rejected value.
        value: String,
        /// The accepted format, such as "a number".
        expected: &'static str,
    },
}

/// Applies the option `--key=value` to the body of a create request.
pub(super) fn apply(description: &mut Value, key: &str, value: &str) -> Result<(), ParameterError> {
    let key = key.trim_start_matches('-');
    let invalid =
        |expected| ParameterError::InvalidValue { key: key.to_owned(), value: value.to_owned(), expected };
    let Some((_, form, pointer)) = OPTIONS.iter().find(|(name, ..)| *name == key) else {
        return Err(ParameterError::Unknown(key.to_owned()));
    };
    let pair = |by: char| value.split_once(by).unwrap_or((value, ""));
    let number = |text: &str| text.parse::<i64>().ok();
    let field = field(description, pointer);
    match form {
        Text => *field = json!(value),
        Single => *field = json!([value]),
        Flag => *field = json!(flag(value).ok_or_else(|| invalid("true or false"))?),
        Number => *field = json!(number(value).ok_or_else(|| invalid("a number"))?),
        Bytes => *field = json!(bytes(value).ok_or_else(|| invalid("a size such as 64m"))?),
        Cpus => {
            let cpus = value.parse::<f64>().ok().filter(|cpus| cpus.is_finite());
            *field = json!((cpus.ok_or_else(|| invalid("a number"))? * 1e9) as i64);
        }
        Entry => push(field, json!(value)),
        Ulimit => {
            let (name, limits) = pair('=');
            let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
            let limits = number(soft).zip(number(hard));
            let (soft, hard) = limits.ok_or_else(|| invalid("a limit such as nofile=1024:2048"))?;
            push(field, json!({ "Name": name, "Soft": soft, "Hard": hard }));
        }
        Device => {
            let mut parts = value.split(':');
            let host = parts.next().unwrap_or_default();
            let (inside, rights) = (parts.next().unwrap_or(host), parts.next().unwrap_or("rwm"));
            push(
                field,
                json!({ "PathOnHost": host, "PathInContainer": inside, "CgroupPermissions": rights }),
            );
        }
        Pair => insert(field, pair('='), |value| json!(value)),
        Tmpfs => insert(field, pair(':'), |value| json!(value)),
        Expose => {
            let port = if value.contains('/') { value.to_owned() } else { format!("{value}/tcp") };
            insert(field, (&port, ""), |_| json!({}));
        }
    }
    Ok(())
}

/// Returns the field at the JSON pointer `pointer`, creating intermediate objects.
fn field<'a>(description: &'a mut Value, pointer: &str) -> &'a mut Value {
    pointer.split('/').skip(1).fold(description, |value, name| {
        if !value.is_object() {
            *value = Value::Object(Map::new());
        }
        &mut value[name]
    })
}

fn push(field: &mut Value, entry: Value) {
    match field {
        Value::Array(entries) => entries.push(entry),
        field => *field = json!([entry]),
    }
}

fn insert(field: &mut Value, (key, value): (&str, &str), of: impl Fn(&str) -> Value) {
    if !field.is_object() {
        *field = json!({});
    }
    field[key] = of(value);
}

fn flag(text: &str) -> Option<bool> {
    match text {
        "" | "1" => Some(true),
        "0" => Some(false),
        text => text.parse().ok(),
    }
}

/// Parses a size with an optional Docker unit suffix into bytes.
fn bytes(text: &str) -> Option<i64> {
    let text = text.to_ascii_lowercase();
    let text = text.strip_suffix('b').unwrap_or(&text);
    let units = [('k', 10), ('m', 20), ('g', 30), ('t', 40)];
    let unit = units.iter().find_map(|(unit, power)| Some((text.strip_suffix(*unit)?, *power)));
    let (number, power) = unit.unwrap_or((text, 0));
    let number: f64 = number.parse().ok().filter(|number: &f64| number.is_finite())?;
    Some((number * 2_f64.powi(power)) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_become_fields() {
        let mut description = json!({ "Env": ["A=1"], "HostConfig": { "NetworkMode": "host" } });
        for (key, value) in [
            ("env", "B=2"),
            ("--net", "calico"),
            ("memory", "1.5g"),
            ("memory-swap", "-1"),
            ("cpus", "0.5"),
            ("ulimit", "nofile=10:20"),
            ("device", "/dev/fuse"),
            ("label", "team=a=b"),
            ("log-opt", "max-size=10m"),
            ("log-driver", "json-file"),
            ("tmpfs", "/run:size=1m"),
            ("expose", "80"),
            ("entrypoint", "/run.sh"),
            ("init", "true"),
        ] {
            apply(&mut description, key, value).unwrap();
        }
        let expected = json!({
            "Env": ["A=1", "B=2"],
            "Entrypoint": ["/run.sh"],
            "ExposedPorts": { "80/tcp": {} },
            "Labels": { "team": "a=b" },
            "HostConfig": {
                "NetworkMode": "calico",
                "Memory": 1_610_612_736_u64,
                "MemorySwap": -1,
                "NanoCpus": 500_000_000,
                "Ulimits": [{ "Name": "nofile", "Soft": 10, "Hard": 20 }],
                "Devices": [{ "PathOnHost": "/dev/fuse", "PathInContainer": "/dev/fuse", "CgroupPermissions": "rwm" }],
                "LogConfig": { "Type": "json-file", "Config": { "max-size": "10m" } },
                "Tmpfs": { "/run": "size=1m" },
                "Init": true,
            },
        });
        assert_eq!(description, expected);
        let error = apply(&mut description, "restart", "always").unwrap_err();
        assert!(matches!(&error, ParameterError::Unknown(key) if key == "restart"), "{error}");
        let error = apply(&mut description, "memory", "much").unwrap_err();
        assert!(matches!(&error, ParameterError::InvalidValue { key, .. } if key == "memory"), "{error}");
    }
}
