//! Resolves users and groups in an image's own `/etc/passwd` and `/etc/group`. See passwd(5) and group(5).

use std::io::{self, Read};
use std::path::PathBuf;

use libprocess::quoted;

use super::stack::LayerStack;
use crate::plan::Account;

const FILE_BYTES_MAX: u64 = 10 << 20;

/// A user cannot be resolved in an image.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccountError {
    #[error("a team's image has the users and groups up to 65535, so it cannot run with the ID {0}")]
    Unmapped(u32),
    #[error("`image_user` needs a team's task")]
    NoTeam,
    #[error("a session can have another user only in a team's image, which has users of its own")]
    FixedUser,
    #[error("supplementary groups need an image that defines its users")]
    HostGroups,
    #[error("cannot read the image's {0}")]
    Read(&'static str, #[source] io::Error),
    #[error("there is no user `{}` in the image's /etc/passwd", quoted(.0))]
    UnknownUser(String),
    #[error("there is no group `{}` in the image's /etc/group", quoted(.0))]
    UnknownGroup(String),
}

/// The contents of an image's `/etc/passwd` and `/etc/group`.
pub(crate) struct UserDatabase {
    passwd: String,
    group: String,
}

struct PasswdEntry<'a> {
    name: &'a str,
    uid: u32,
    gid: u32,
    home: &'a str,
}

impl UserDatabase {
    /// Reads the files from unpacked layers, lowest first. A missing file is empty.
    pub(crate) fn read(layers: &[PathBuf]) -> Result<UserDatabase, AccountError> {
        let stack = LayerStack::new(layers.to_vec());
        let read =
            |path: &'static str| read_text(&stack, path).map_err(|error| AccountError::Read(path, error));
        Ok(UserDatabase { passwd: read("/etc/passwd")?, group: read("/etc/group")? })
    }

    /// Resolves `USER` or `USER:GROUP`, each a name or a number. An empty user is root. A number needs no entry,
    /// and never matches a name, so that an image cannot map `1000` to root.
    pub(crate) fn resolve(&self, spec: &str) -> Result<Account, AccountError> {
        let (user, group) = spec.split_once(':').unwrap_or((spec, ""));
        let number = if user.is_empty() { Some(0) } else { id(user) };
        let entry = self.users().find(|it| number.map_or(it.name == user, |uid| it.uid == uid));
        let entry = entry.as_ref();
        let uid = entry.map(|it| it.uid).or(number).or((user == "root").then_some(0));
        let uid = uid.ok_or_else(|| AccountError::UnknownUser(user.to_owned()))?;
        let gid = if group.is_empty() { entry.map_or(0, |it| it.gid) } else { self.group(group)? };
        let mut groups = vec![gid];
        if let Some(entry) = entry.filter(|_| group.is_empty()) {
            let joined = records(&self.group).filter(|it| it[3].split(',').any(|name| name == entry.name));
            groups.extend(joined.filter_map(|it| id(it[2])));
        }
        groups.sort_unstable();
        groups.dedup();
        Ok(Account { uid, gid, groups, home: self.home(uid), is_imposed: false, team_ids: None })
    }

    /// Resolves a group's name or number.
    pub(crate) fn group(&self, name: &str) -> Result<u32, AccountError> {
        let found = id(name).or_else(|| id(records(&self.group).find(|it| it[0] == name)?[2]));
        found.ok_or_else(|| AccountError::UnknownGroup(name.to_owned()))
    }

    /// Returns the home directory of a UID, or `/` if it has none.
    pub(crate) fn home(&self, uid: u32) -> String {
        self.users().find(|it| it.uid == uid && !it.home.is_empty()).map_or("/", |it| it.home).to_owned()
    }

    /// Returns `/etc/passwd` with an entry for `account`, or `None` if the image has that entry or no such file.
    pub(crate) fn passwd_with(&self, account: &Account) -> Option<String> {
        let Account { uid, gid, .. } = account;
        let is_missing = !self.passwd.is_empty() && self.users().all(|it| it.uid != *uid);
        is_missing.then(|| format!("{}\nmesos-{uid}:*:{uid}:{gid}::/:/bin/sh\n", self.passwd.trim_end()))
    }

    fn users(&self) -> impl Iterator<Item = PasswdEntry<'_>> {
        records(&self.passwd).filter_map(|[name, _, uid, gid, _, home]| {
            Some(PasswdEntry { name, uid: id(uid)?, gid: id(gid)?, home })
        })
    }
}

fn read_text(stack: &LayerStack, path: &str) -> io::Result<String> {
    let mut bytes = Vec::new();
    if let Some(mut file) = stack.open(path.as_ref())? {
        if file.metadata()?.len() > FILE_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        file.read_to_end(&mut bytes)?;
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Splits each line into its first fields. Missing fields are empty.
fn records(text: &str) -> impl Iterator<Item = [&str; 6]> {
    text.lines().map(str::trim).filter(|line| !line.starts_with('#')).map(|line| {
        let mut fields = line.split(':');
        std::array::from_fn(|_| fields.next().unwrap_or_default())
    })
}

/// Parses a UID or GID in Docker's range. To chown(2), the largest 32-bit number means "unchanged".
fn id(text: &str) -> Option<u32> {
    text.parse::<i32>().ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_user_is_added_to_passwd() {
        let database = UserDatabase { passwd: "app:x:70:71".into(), group: String::new() };
        let with = |spec| database.passwd_with(&database.resolve(spec).unwrap());
        assert_eq!(with("5:6").unwrap(), "app:x:70:71\nmesos-5:*:5:6::/:/bin/sh\n");
        assert_eq!(with("70"), None);
    }

    #[test]
    fn users_and_groups_resolve_as_under_docker() {
        let database = UserDatabase {
            passwd: "#x:x:0:0::/x\nroot:x:0:0::/root:/bin/sh\n\napp:x:70:71::/app\n1000:x:0:0\nbad:x:-1:0"
                .into(),
            group: "wheel:x:10:root\nssl:x:80:other,app\nweb:x:90:apple".into(),
        };
        for (spec, expected) in [
            ("", "0 0 [0, 10] /root"),
            ("app", "70 71 [71, 80] /app"),
            ("70", "70 71 [71, 80] /app"),
            ("app:web", "70 90 [90] /app"),
            ("1000", "1000 0 [0] /"),
            ("5:6", "5 6 [6] /"),
            (":6", "0 6 [6] /root"),
        ] {
            let Account { uid, gid, groups, home, .. } = database.resolve(spec).unwrap();
            assert_eq!(format!("{uid} {gid} {groups:?} {home}"), expected, "{spec}");
        }
        for spec in ["nobody", "bad", "4294967295", "4294967296", "-1", "app:none", "app:4294967295"] {
            assert!(database.resolve(spec).is_err(), "{spec}");
        }
    }
}
