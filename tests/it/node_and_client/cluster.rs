//! `change_members`.

use quorate::{Error, MemberChange, NewMember};

use super::start;
use crate::{
    node_and_client::member::{assert_refused, error, options},
    support::ports,
};

#[tokio::test]
async fn a_member_is_added_and_removed() -> Result<(), Error> {
    let (store, member) = start().await;
    let change = |change| store.change_members(change, false, options());
    let new = |peer_addr| NewMember { peer_addr, client_addr: String::new(), is_replica: true, replaces: 0 };
    assert_refused(change(MemberChange::Add(new("no port".into()))).await, "invalid", "no port");
    assert_eq!(error(change(MemberChange::Remove(7)).await), Error::MemberNotFound(7));
    let id = change(MemberChange::Add(new(ports::free_addr()))).await?.id;
    assert!(member.node.members().iter().any(|member| member.id == id && member.is_replica));
    change(MemberChange::Remove(id)).await?;
    assert_eq!(member.node.members().len(), 1);
    Ok(())
}
