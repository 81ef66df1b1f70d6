//! The masters that are announced at a path: one child each, the one with the lowest number leads.

use libprocess::Upid;
use serde::Deserialize;

use crate::Leader;

/// The label of the children that describe masters, since Mesos 0.24.
const LABEL: &str = "json.info";

/// A child that stands for a master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The name of the child.
    pub name: String,
    /// The number that ZooKeeper has given it.
    pub sequence: u64,
}

impl Member {
    /// Reads how this master describes itself.
    ///
    /// # Errors
    /// For people, if it does not.
    pub fn read(&self, data: &[u8]) -> Result<Leader, String> {
        #[derive(Deserialize)]
        struct Info {
            id: String,
            pid: Option<String>,
            hostname: Option<String>,
        }
        if self.name.rsplit_once('_').map(|(label, _)| label) != Some(LABEL) {
            return Err(format!("`{}` is no master of Mesos 0.24 or later", self.name));
        }
        let info: Info = serde_json::from_slice(data)
            .map_err(|error| format!("`{}` is no MasterInfo: {error}", self.name))?;
        let pid = info.pid.as_deref().and_then(Upid::parse_ip).filter(|pid| !pid.id().is_empty());
        let pid = pid.ok_or_else(|| format!("`{}` has no valid pid", self.name))?;
        let hostname = info.hostname.unwrap_or_else(|| pid.address().ip().to_string());
        Ok(Leader { pid, id: info.id, hostname })
    }
}

/// The masters among the children of a path, the leader first. Other children, such as `log_replicas`, are left out.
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
    fn what_describes_no_master_is_an_error_with_its_name() {
        let member = |name: &str| Member { name: name.into(), sequence: 1 };
        let error = member("json.info_0000000001").read(b"master@1.2.3.4:5").unwrap_err();
        assert!(error.contains("json.info_0000000001"), "{error}");
        assert!(member("info_0000000001").read(b"").is_err());
        assert!(member("json.info_0000000001").read(br#"{"id":"a","pid":"master@m1:5"}"#).is_err());
    }
}
