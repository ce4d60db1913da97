//! A member's view of its cluster, and changes to the cluster.

use crate::{CallOptions, ChangedMembers, Error, Member, MemberChange, Node, NodeId, Status};
use quorate_common::task::in_task;

impl Node {
    /// This member's role, position and disk usage. Works without a leader.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// let status = node.status().await;
    /// println!("{} with {} keys at revision {}", status.role.name(), status.keys, status.header.revision);
    /// # Ok(()) }
    /// ```
    pub async fn status(&self) -> Status {
        let node = self.inner.clone();
        in_task(Box::pin(async move { node.status().await })).await
    }

    /// The members of the cluster, as seen by this member. A member that does not serve clients has an empty
    /// `client_addr`. After a few seconds without a quorum, no member counts as the leader.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// if let Some(leader) = node.members().iter().find(|member| member.is_leader) {
    ///     println!("the leader is member {} at {}", leader.id, leader.client_addr);
    /// }
    /// # Ok(()) }
    /// ```
    pub fn members(&self) -> Vec<Member> {
        self.inner.members_with_live_leader()
    }

    /// Waits until [`Node::members`] differs from `known`, and returns the new list. It changes when a member joins or
    /// leaves, and when the Raft leader changes.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// let mut members = Vec::new();
    /// loop {
    ///     members = node.members_changed(&members).await?;
    ///     println!("the leader is {:?}", members.iter().find(|member| member.is_leader));
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails when this member stops.
    pub async fn members_changed(&self, known: &[Member]) -> Result<Vec<Member>, Error> {
        self.inner.members_changed(known).await
    }

    /// Whether the voters are changing, as far as this member knows. Until the change is complete, every
    /// decision needs a majority of the old voters and a majority of the new ones.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// if node.is_in_joint_consensus() {
    ///     println!("postpone maintenance: the voters are changing");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn is_in_joint_consensus(&self) -> bool {
        self.inner.is_in_joint_consensus()
    }

    /// Changes the cluster's membership or leader. Every member accepts this call. The answer lists the
    /// members after the change. Other members may show the change slightly later.
    ///
    /// The change is refused unless a majority of the resulting voters is reachable and caught up. A
    /// running member can be given only a peer address at which it answers. `force` skips these checks,
    /// at the risk of leaving the cluster unable to commit anything.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// use quorate::{CallOptions, MemberChange};
    /// node.change_members(MemberChange::Remove(3), false, CallOptions::default()).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::ChangeRefused`], [`Error::MemberNotFound`], [`Error::Invalid`], [`Error::NoSpace`]. After an
    /// error with [`Error::maybe_committed`], the change may still take effect: list the members to find out.
    pub async fn change_members(
        &self,
        change: MemberChange,
        force: bool,
        options: CallOptions,
    ) -> Result<ChangedMembers, Error> {
        self.embedded.change_members(change, force, options).await
    }

    /// Hands leadership to a reachable voter, and returns the id of the new leader. It prefers a voter that
    /// has caught up, is healthy and has enough disk space.
    /// Requests that need a leader are retried internally during the transfer, so callers normally see only a
    /// delay. This member remains a voter and may be elected again.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// use quorate::Error;
    ///
    /// match node.transfer_leadership().await {
    ///     Ok(leader) => println!("member {leader} is now the leader"),
    ///     Err(Error::NotLeader { .. }) => println!("this member was not the leader"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::NoQuorum`] if no other voter is reachable, or [`Error::Invalid`] if there is no other voter;
    /// in both cases this member remains the leader. [`Error::NotLeader`] if it was not the leader.
    /// [`Error::NoLeader`] if no leader is known after `election_timeout_max` or one second, whichever is
    /// longer; the members then elect one.
    pub async fn transfer_leadership(&self) -> Result<NodeId, Error> {
        self.embedded.once(|node| node.transfer_leadership()).await
    }

    /// Returns whether this member has gone several election timeouts without confirmation from a
    /// quorum. Its watches stay open, but may lag behind what the other members have committed.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// if node.is_out_of_touch() {
    ///     println!("watches on this member may lag behind the cluster");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn is_out_of_touch(&self) -> bool {
        self.inner.is_out_of_touch()
    }

    /// Completes when this member is [out of touch](Node::is_out_of_touch).
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node, mut cache: Vec<quorate::KeyValue>)
    /// # -> Result<(), quorate::Error> {
    /// node.wait_until_out_of_touch().await;
    /// // The watch that updates the cache may no longer receive changes.
    /// cache.clear();
    /// # Ok(()) }
    /// ```
    pub async fn wait_until_out_of_touch(&self) {
        self.inner.wait_until_out_of_touch().await
    }

    /// Completes when the member closes all its watches because it is shutting down or has failed.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// let closed = node.watches_closed();
    /// tokio::spawn(async move {
    ///     closed.await;
    ///     println!("watches must move to another member");
    /// });
    /// # Ok(()) }
    /// ```
    pub fn watches_closed(&self) -> impl Future<Output = ()> + Send + 'static {
        self.inner.watches_closed()
    }
}
