//! The arguments of `member`.

use clap::Subcommand;
use quorate_types::input::Address;

use crate::help;

/// Subcommands of `member`.
#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// List the cluster's members, as reported by one of them.
    #[command(after_help = help::MEMBERS)]
    List,
    /// Announce a new member. `serve --join` does this too, so it is rarely needed.
    #[command(after_help = help::MEMBER)]
    Add {
        /// Addresses of the new member.
        #[arg(value_name = "PEER[,CLIENT]", value_parser = member_addr)]
        addresses: MemberAddrArg,
        /// Add the member as a read replica, without a vote.
        #[arg(long)]
        learner: bool,
    },
    /// Announce a new member that replaces another one as soon as it has caught up.
    #[command(after_help = help::MEMBER)]
    Replace {
        /// Id of the member to replace.
        #[arg(value_name = "OLD")]
        id: u64,
        /// Addresses of the new member. It can reuse the old member's addresses.
        #[arg(value_name = "PEER[,CLIENT]", value_parser = member_addr)]
        addresses: MemberAddrArg,
    },
    /// Promote a read replica to voter.
    #[command(after_help = help::MEMBER)]
    Promote {
        /// Id of the member.
        #[arg(value_name = "ID")]
        id: u64,
        /// Promote it even if it lags behind. The cluster may be unavailable until the member catches up.
        #[arg(long)]
        force: bool,
    },
    /// Turn a voter into a read replica.
    #[command(after_help = help::MEMBER)]
    Demote {
        /// Id of the member.
        #[arg(value_name = "ID")]
        id: u64,
        /// Demote it even without a reachable majority of the other voters. The cluster may become
        /// unavailable.
        #[arg(long)]
        force: bool,
    },
    /// Remove a member. It stops, and its id is never used again.
    #[command(after_help = help::MEMBER)]
    Remove {
        /// Id of the member.
        #[arg(value_name = "ID")]
        id: u64,
        /// Remove it even without a reachable majority of the other voters. The cluster may become
        /// unavailable.
        #[arg(long)]
        force: bool,
    },
    /// Change the addresses of a member that cannot announce them itself.
    #[command(after_help = help::MEMBER)]
    Update {
        /// Id of the member.
        #[arg(value_name = "ID")]
        id: u64,
        /// New addresses of the member.
        #[arg(value_name = "PEER[,CLIENT]", value_parser = member_addr)]
        addresses: MemberAddrArg,
        /// Change them even if the safety check fails. The cluster may become unavailable.
        #[arg(long)]
        force: bool,
    },
}

/// The addresses of a member.
#[derive(Clone, Debug)]
pub struct MemberAddrArg {
    pub peer_addr: String,
    pub client_addr: String,
}

/// Parses `PEER[,CLIENT]`. The cluster checks the addresses.
fn member_addr(text: &str) -> Result<MemberAddrArg, String> {
    match Address::split_list(text).collect::<Vec<_>>()[..] {
        [peer] if !text.trim_start().starts_with(',') => {
            Ok(MemberAddrArg { peer_addr: peer.into(), client_addr: String::new() })
        }
        [peer, client] => Ok(MemberAddrArg { peer_addr: peer.into(), client_addr: client.into() }),
        _ => Err("expected PEER[,CLIENT], e.g. 10.0.0.4:7501,10.0.0.4:7401".to_owned()),
    }
}
