//! The commands `member`, `transfer-leader` and `upgrade`.

use std::process::ExitCode;

use quorate_types::{MemberChange, NewMember};

use super::{
    Context, Failure,
    args::{MemberAddrArg, MemberCommand, OutputForm},
    cluster, note,
};

pub(super) async fn run(context: &mut Context<'_>, command: MemberCommand) -> Result<ExitCode, Failure> {
    let new = |MemberAddrArg { peer_addr, client_addr }| NewMember {
        peer_addr,
        client_addr,
        ..NewMember::default()
    };
    match command {
        MemberCommand::List => cluster::members(context).await,
        MemberCommand::Add { addresses, learner } => {
            change(context, MemberChange::Add(NewMember { is_replica: learner, ..new(addresses) }), false)
                .await
        }
        MemberCommand::Replace { id, addresses } => {
            change(context, MemberChange::Add(NewMember { replaces: id, ..new(addresses) }), false).await
        }
        MemberCommand::Promote { id, force } => change(context, MemberChange::Promote(id), force).await,
        MemberCommand::Demote { id, force } => change(context, MemberChange::Demote(id), force).await,
        MemberCommand::Remove { id, force } => change(context, MemberChange::Remove(id), force).await,
        MemberCommand::Update { id, addresses: MemberAddrArg { peer_addr, client_addr }, force } => {
            change(context, MemberChange::Update { id, peer_addr, client_addr }, force).await
        }
    }
}

/// Makes a membership change, and prints the resulting members.
pub(super) async fn change(
    context: &mut Context<'_>,
    change: MemberChange,
    force: bool,
) -> Result<ExitCode, Failure> {
    let (answer, rejoins) =
        context.client.change_members_noting_rejoin(change.clone(), force, context.options()).await?;
    cluster::print_members(context, answer.header, answer.members)?;
    if let Some(address) = rejoins {
        note(format_args!(
            "warning: {address} is among the `peers`, so that replica will join again if it is started, as by a \
             supervisor. Stop it for good, remove it again if `quorate members` still shows it, and then take it out \
             of `peers` (docs/replicas.md#shrink)"
        ));
    }
    if let MemberChange::Add(member) = change
        && context.global.output != OutputForm::Json
    {
        note(format_args!(
            "start member {} now: quorate serve --join HOST:PEER_PORT --advertise-peer {} …",
            answer.id, member.peer_addr
        ));
    }
    Ok(ExitCode::SUCCESS)
}
