//! `mesos join`: adds this machine to a managed cluster.

use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::Args;
use mesos_auth::directory::nodes::NodeCredential;
use mesos_auth::directory::nodes::NodeRole::{Agent, Master};
use mesos_detector::HostPort;

use crate::client::percent_encode;
use crate::error::CommandError;
use crate::keys::enroll::{members, send_to_any};
use crate::keys::fetch_authority;
use crate::keys::token::JoinToken;
use crate::output::outln;
use crate::setup::Setup;
use crate::setup::diagnosis::{differing_flags, explain_handshake};
use crate::setup::flags::SetupFlags;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  sudo mesos join TOKEN                      run an agent
  sudo mesos join TOKEN --master             run a master and an agent
  sudo mesos join - < token                  keep the token out of the process list and the shell's history

`mesos init` and `mesos admin nodes token` print tokens. The cluster is verified by the fingerprint in the token, and this
machine's private key never leaves it. If the command fails, correct the cause and run it again.")]
pub(crate) struct JoinFlags {
    /// The join token, or `-` to read it from stdin.
    token: String,
    /// Also run a master. Needs a token for masters. It inherits no flags, so repeat each --master-flag of `mesos init`.
    #[arg(long = "master")]
    master: bool,
    #[command(flatten)]
    setup: SetupFlags,
}

pub(crate) fn run(flags: JoinFlags, mesos: clap::Command) -> anyhow::Result<ExitCode> {
    let text = if flags.token == "-" { std::io::read_to_string(std::io::stdin())? } else { flags.token };
    let token = text.parse::<JoinToken>().map_err(|error| CommandError::Usage(error.to_string()))?;
    let roles: &[_] = if flags.master { &[Master, Agent] } else { &[Agent] };
    let setup = Setup::begin(flags.setup, mesos, roles, &token.masters)?;
    let authority = fetch_authority(&token.masters, Some(&token.fingerprint))?;
    setup.check_authority(Some(&authority))?;
    let keys = setup.layout.keys(roles[0]);
    if flags.master && setup.has_registry() && !keys.has_certificate() {
        let why = format!(
            "`{}` has the registry of an earlier master; move it away",
            setup.layout.work_dir(Master).display()
        );
        bail!(CommandError::Conflict(why));
    }
    keys.write("authority.crt", &authority)?;
    keys.ensure_private_key()?;
    let mut masters = members(&keys.anonymous_client()?, &token.masters)
        .map_err(|error| explain_handshake(error, &token.masters))?;
    if !keys.has_joined() {
        keys.store(&keys.request_certificate(
            &masters,
            NodeCredential::JoinToken(roles[0], token.secret),
            &setup.names,
        )?)?;
        if flags.master { add_master(&setup, &mut masters)? } else { setup.start_agent(&masters)? }
    }
    if flags.master {
        setup.add_local_agent(&masters)?;
        if let Err(error) = warn_of_differing_flags(&setup, &masters) {
            eprintln!("mesos: warning: could not compare the flags of the masters: {error:#}");
        }
    }
    setup.warn();
    Ok(ExitCode::SUCCESS)
}

/// Flags are not copied, because they may name files that exist only on the other machine.
fn warn_of_differing_flags(setup: &Setup, masters: &[HostPort]) -> anyhow::Result<()> {
    let names = differing_flags(&setup.layout.keys(Master).client()?, &setup.master_address()?, masters)?;
    if !names.is_empty() {
        eprintln!(
            "mesos: warning: flags are not inherited, and a failover to this master would change --{}. Set the \
             cluster's values (`mesos api GET_FLAGS`) in `{}`, and restart this master",
            Vec::from_iter(names).join(", --"),
            setup.layout.operator_settings(Master).display()
        );
    }
    Ok(())
}

/// Starts this machine's master, and adds it to the Raft group and to `masters`.
fn add_master(setup: &Setup, masters: &mut Vec<HostPort>) -> anyhow::Result<()> {
    let (keys, own) = (setup.layout.keys(Master), setup.master_address()?);
    if !masters.contains(&own) {
        masters.push(own.clone());
    }
    setup.start_master(masters)?;
    // An interrupted join may have added the master already.
    let path = format!("/master/masters/add?master={}&if_missing=true", percent_encode(&own.to_string()));
    send_to_any(&keys.client()?, masters, "POST", &path, "").with_context(|| {
        format!("could not add {own} to the masters, which must be able to connect to it, and add one master at a time")
    })?;
    keys.mark_joined()?;
    outln!("master {} has joined, at https://{own}", setup.names.hostname);
    if masters.len() == 2 {
        outln!("two masters tolerate no failure; add a third");
    }
    Ok(())
}
