//! Completes a container's config from its image and its parent container.
//!
//! An image's users are the image's. In a team they are mapped to the team's subordinate IDs. Elsewhere they are the host's
//! IDs, so the master must trust the image. Any other container, such as a batch job, keeps its host user.

use std::fs;

use mesos_api::team_ids::TeamIds;
use nix::unistd::geteuid;

use super::settings::ContainerizerSettings;
use crate::host::environment::DEFAULT_PATH;
use crate::host::users::{groups_of, look_up};
use crate::images::{AccountError, LAYERS, UserDatabase};
use crate::plan::{Account, ContainerConfig, ImageSemantics};
use crate::sandbox::{SandboxError, owner_of};

/// Sets the container's account, and a session's environment. Blocks.
pub(crate) fn resolve(
    settings: &ContainerizerSettings,
    mut config: ContainerConfig,
) -> Result<ContainerConfig, SandboxError> {
    let is_session = config.stdio.is_some();
    if let Some(image) = &config.image {
        if settings.image_semantics == ImageSemantics::Docker || config.options().image_user.is_some() {
            let store = settings.images.store.join("layers");
            let layers: Vec<_> = image.layers.iter().map(|name| store.join(name)).collect();
            config.account = Some(account(&config, &image.runtime.user, &UserDatabase::read(&layers)?)?);
        }
    } else if let Some(parent) = &config.parent {
        // A parent that is authorized as root may run as its image's user instead.
        let has_same_user = config.user == parent.user && config.command.user() != "root";
        // No host user may enter a team's image.
        if parent.team_ids().is_some() || has_same_user || is_session && config.command.user.is_none() {
            config.account.clone_from(&parent.account);
            config.user = parent.user.clone().or(config.user);
        }
        if is_session {
            config.environment = parent.environment.clone().into_iter().chain(config.environment).collect();
            if let Some(user) = config.options().image_user {
                let account = session_account(settings, &config, &user)?;
                config.environment.insert("HOME".to_owned(), account.home.clone());
                config.account = Some(account);
            }
        }
    }
    if is_session {
        config.environment.entry("PATH".to_owned()).or_insert_with(|| DEFAULT_PATH.to_owned());
    }
    Ok(config)
}

/// Resolves the `user` that a session asks for. In a team's user namespace, every user is the team's to become.
fn session_account(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    user: &str,
) -> Result<Account, SandboxError> {
    let team_ids = config.parent.as_ref().and_then(|task| task.team_ids());
    let (Some(task), Some(_)) = (&config.id.parent, team_ids) else {
        return Err(AccountError::FixedUser.into());
    };
    let names = fs::read_to_string(settings.layout.provisioned(task).join(LAYERS));
    let names = names.map_err(|error| AccountError::Read("list of layers", error))?;
    let store = settings.images.store.join("layers");
    let layers = Vec::from_iter(names.lines().map(|name| store.join(name)));
    let account = Account { team_ids, ..UserDatabase::read(&layers)?.resolve(user)? };
    check_mapped(&account)?;
    Ok(account)
}

fn check_mapped(account: &Account) -> Result<(), AccountError> {
    let highest = account.groups.iter().copied().fold(account.uid, u32::max);
    if account.team_ids.is_some() && highest >= TeamIds::COUNT {
        return Err(AccountError::Unmapped(highest));
    }
    Ok(())
}

fn account(
    config: &ContainerConfig,
    of_image: &str,
    database: &UserDatabase,
) -> Result<Account, SandboxError> {
    let options = config.options();
    let mut account = match options.image_user.as_deref() {
        Some(_) if config.team_ids.is_none() => return Err(AccountError::NoTeam.into()),
        // An agent without root has a user namespace for every image.
        Some(named) => {
            let spec = if named.is_empty() { of_image } else { named };
            Account { team_ids: config.image_ids(), ..database.resolve(spec)? }
        }
        None => host_account(config, of_image, database)?,
    };
    if !options.security.groups.is_empty() {
        if account.team_ids.is_none() && !config.trusts_image_users && geteuid().is_root() {
            return Err(AccountError::HostGroups.into());
        }
        for name in &options.security.groups {
            account.groups.push(database.group(name)?);
        }
    }
    check_mapped(&account)?;
    Ok(account)
}

fn host_account(
    config: &ContainerConfig,
    of_image: &str,
    database: &UserDatabase,
) -> Result<Account, SandboxError> {
    // A root agent with `--switch_user=false` ignores the command's user.
    let is_named = !config.command.user().is_empty() && (config.user.is_some() || !geteuid().is_root());
    let spec = if is_named { config.command.user() } else { of_image };
    let (user, is_imposed) = match owner_of(config) {
        Ok(Some(user)) if !(is_named && config.trusts_image_users) => {
            let is_imposed = !database.resolve(of_image).is_ok_and(|it| it.uid == user.uid.as_raw());
            (user, is_imposed)
        }
        Err(error) if !(is_named && config.trusts_image_users) => return Err(error),
        _ => match database.resolve(spec) {
            Err(unknown @ AccountError::UnknownUser(_)) if is_named => {
                (look_up(spec).map_err(|_| unknown)?, false)
            }
            resolved => return Ok(resolved?),
        },
    };
    let groups = groups_of(&user)?.into_iter().map(|gid| gid.as_raw()).collect();
    let uid = user.uid.as_raw();
    Ok(Account { uid, gid: user.gid.as_raw(), groups, home: database.home(uid), is_imposed, team_ids: None })
}

#[cfg(test)]
mod tests {
    use mesos_api::process_options::ProcessOptions;
    use mesos_api::v1::CommandInfo;

    use super::*;

    #[test]
    fn an_image_defines_a_named_user_only_if_the_master_trusts_it() {
        let layer = tempfile::tempdir().unwrap();
        std::fs::create_dir(layer.path().join("etc")).unwrap();
        std::fs::write(layer.path().join("etc/passwd"), "daemon:x:0:0\nonly-in-image:x:0:0").unwrap();
        let database = UserDatabase::read(&[layer.path().to_owned()]).unwrap();
        for name in ["daemon", "only-in-image", "0", "0:0"] {
            for (is_named, trusts_image_users) in [(true, true), (true, false), (false, true), (false, false)]
            {
                let command =
                    CommandInfo { user: is_named.then(|| name.to_owned()), ..CommandInfo::default() };
                let config = ContainerConfig {
                    command,
                    user: Some(name.to_owned()),
                    trusts_image_users,
                    ..Default::default()
                };
                let is_root = account(&config, "root", &database).is_ok_and(|it| it.uid == 0);
                assert_eq!(is_root, is_named && trusts_image_users, "{name}");
            }
        }
    }

    #[test]
    fn only_a_team_can_name_a_user_of_its_image() {
        let mut config = ContainerConfig { user: Some("daemon".to_owned()), ..Default::default() };
        ProcessOptions { image_user: Some("root".to_owned()), ..Default::default() }
            .store_in(&mut config.command);
        let refusal = account(&config, "", &UserDatabase::read(&[]).unwrap());
        assert!(matches!(refusal, Err(SandboxError::Account(AccountError::NoTeam))));
    }
}
