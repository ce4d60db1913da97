//! A member that stops at the end of a scope.

use std::ops::Deref;

use quorate_types::Error;
use tokio::runtime::Handle;

use super::{Node, unattended};

/// A [`Node`] that shuts down in the background when this value is dropped, as after an early `?`. A later
/// [`Node::start`] waits for that.
///
/// ```no_run
/// # async fn example() -> Result<(), quorate::Error> {
/// let node = quorate::Node::start(quorate::Config::standalone("data")).await?.scoped();
/// node.put("greeting", "hello").await?;
/// node.shutdown().await
/// # }
/// ```
#[derive(Debug)]
#[must_use = "the member shuts down when this is dropped: write `let _name =`, not `let _ =`"]
pub struct ScopedNode {
    /// `None` only while this value is being dropped.
    node: Option<Node>,
    runtime: Handle,
}

impl Node {
    /// Ties the member's life to the returned value, whatever clones of the `Node` exist.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn scoped(self) -> ScopedNode {
        ScopedNode { node: Some(self), runtime: Handle::current() }
    }
}

impl ScopedNode {
    /// Lets the member run on after the scope.
    pub(super) fn unscoped(mut self) -> Node {
        let node = Node::clone(&self);
        self.node = None;
        node
    }

    /// Shuts the member down now. Call this before the process exits, which would cut a background shutdown short.
    ///
    /// # Errors
    /// The same as for [`Node::shutdown`].
    pub async fn shutdown(mut self) -> Result<(), Error> {
        let outcome = Node::shutdown(&self).await;
        self.node = None;
        outcome
    }
}

impl Deref for ScopedNode {
    type Target = Node;

    fn deref(&self) -> &Node {
        self.node.as_ref().expect("the node is taken only at the end")
    }
}

impl Drop for ScopedNode {
    fn drop(&mut self) {
        let Some(node) = self.node.take() else { return };
        let shutdown = async move {
            if let Err(error) = node.shutdown().await {
                tracing::warn!(%error, "a member did not shut down cleanly");
            }
        };
        unattended::spawn(shutdown, &self.runtime);
    }
}
