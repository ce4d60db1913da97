//! The administration of users and roles by the embedding program.

use futures::FutureExt;
use quorate_client::api::{AsyncResult, AuthApi};
use quorate_types::{AuthChange, AuthStatus, CallOptions, Consistency, Role, User};

use super::Node;

impl AuthApi for Node {
    fn change_auth(&self, change: AuthChange, options: CallOptions) -> impl AsyncResult<()> {
        self.embedded.call(options, move |node, options| node.change_auth(change.clone(), options).boxed())
    }

    fn auth_status(&self, options: CallOptions) -> impl AsyncResult<AuthStatus> {
        self.embedded.read(Consistency::default(), options, |node, options| node.auth_status(options).boxed())
    }

    fn user(&self, name: &str, options: CallOptions) -> impl AsyncResult<User> {
        let name = name.to_owned();
        self.embedded.read(Consistency::default(), options, move |node, options| {
            let name = name.clone();
            async move { node.user(&name, options).await }.boxed()
        })
    }

    fn users(&self, options: CallOptions) -> impl AsyncResult<Vec<String>> {
        self.embedded.read(Consistency::default(), options, |node, options| node.users(options).boxed())
    }

    fn role(&self, name: &str, options: CallOptions) -> impl AsyncResult<Role> {
        let name = name.to_owned();
        self.embedded.read(Consistency::default(), options, move |node, options| {
            let name = name.clone();
            async move { node.role(&name, options).await }.boxed()
        })
    }

    fn roles(&self, options: CallOptions) -> impl AsyncResult<Vec<String>> {
        self.embedded.read(Consistency::default(), options, |node, options| node.roles(options).boxed())
    }
}
