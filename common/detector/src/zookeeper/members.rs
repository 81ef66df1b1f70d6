//! The masters registered under a znode. Each has one sequential child, and the lowest sequence number leads.

use libprocess::Upid;
use serde::Deserialize;

use crate::Leader;

/// The name prefix of master znodes since Mesos 0.24.
const LABEL: &str = "json.info";

/// A child znode that represents a master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The znode's name, without its parent path.
    pub name: String,
    /// The sequence number assigned by ZooKeeper.
    pub sequence: u64,
}

/// Why a znode does not describe a master.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum MemberError {
    #[error("`{name}` is not a master of Mesos 0.24 or later")]
    UnknownLabel { name: String },
    #[error("`{name}` is not a MasterInfo: {error}")]
    InvalidJson { name: String, error: serde_json::Error },
    #[error("`{name}` has no valid pid")]
    InvalidPid { name: String },
}

impl Member {
    /// Reads how this master describes itself.
    ///
    /// # Errors
    /// If the znode has another label, or `data` is not a `MasterInfo` in JSON with a valid pid.
    pub fn read(&self, data: &[u8]) -> Result<Leader, MemberError> {
        #[derive(Deserialize)]
        struct Info {
            id: String,
            pid: Option<String>,
            hostname: Option<String>,
        }
        if self.name.rsplit_once('_').map(|(label, _)| label) != Some(LABEL) {
            return Err(MemberError::UnknownLabel { name: self.name.clone() });
        }
        let info: Info = serde_json::from_slice(data)
            .map_err(|error| MemberError::InvalidJson { name: self.name.clone(), error })?;
        let pid = info.pid.as_deref().and_then(Upid::parse_ip).filter(|pid| !pid.id().is_empty());
        let pid = pid.ok_or_else(|| MemberError::InvalidPid { name: self.name.clone() })?;
        let hostname = info.hostname.unwrap_or_else(|| pid.address().ip().to_string());
        Ok(Leader { pid, id: info.id, hostname })
    }
}

/// Returns the masters among `children`, leader first. Skips children without a sequence number, such as
/// `log_replicas`.
pub fn members(children: Vec<String>) -> Vec<Member> {
    let member = |name: String| {
        let sequence = name.rsplit('_').next()?.parse().ok()?;
        Some(Member { name, sequence })
    };
    let mut members: Vec<_> = children.into_iter().filter_map(member).collect();
    members.sort_by_key(|member| member.sequence);
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_number_leads() {
        let children =
            ["log_replicas", "json.info_0000000012", "json.info_0000000007"].map(str::to_owned).to_vec();
        let members = members(children);
        let sequences: Vec<_> = members.iter().map(|member| member.sequence).collect();
        assert_eq!(sequences, [7, 12]);
        let data = br#"{"hostname":"m1","id":"a-b","ip":83886090,"pid":"master@10.0.0.5:5050","port":5050,"version":"1.11.0"}"#;
        let leader = members[0].read(data).unwrap();
        assert_eq!(
            (leader.pid.to_string().as_str(), &*leader.id, &*leader.hostname),
            ("master@10.0.0.5:5050", "a-b", "m1")
        );
    }

    #[test]
    fn invalid_member_error_names_the_znode() {
        let member = |name: &str| Member { name: name.into(), sequence: 1 };
        let error = member("json.info_0000000001").read(b"master@1.2.3.4:5").unwrap_err();
        assert!(error.to_string().contains("json.info_0000000001"), "{error}");
        assert!(member("info_0000000001").read(b"").is_err());
        assert!(member("json.info_0000000001").read(br#"{"id":"a","pid":"master@m1:5"}"#).is_err());
    }
}
