//! Fair shares. Users have equal shares, and a user's connections divide that user's share, so opening more
//! connections gains nothing. A connection without a user counts like a user.

use std::collections::HashMap;

use super::turns::Queued;
use crate::call::{Call, Origin};

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sender {
    origin: Origin,
    /// See [`Caller::share`](quorate_store::state::Caller::share). It is 0 if there is no user.
    user: u64,
}

impl Sender {
    pub fn of(call: &Call) -> Sender {
        // A burst gives its connection no second share.
        let origin = match call.origin {
            Origin::Burst(connection) => Origin::Client(connection),
            origin => origin,
        };
        Sender { origin, user: call.caller.share() }
    }
}

impl Queued for Sender {
    fn shares_turns_with(self, other: Sender) -> bool {
        self.user != 0 && self.user == other.user
    }
}

/// The requests in progress, by sender.
#[derive(Default)]
pub struct Shares {
    without_user: ByOrigin,
    by_user: HashMap<u64, UserRequests>,
}

#[derive(Default)]
struct UserRequests {
    count: usize,
    by_origin: ByOrigin,
}

#[derive(Default)]
struct ByOrigin(HashMap<Origin, usize>);

impl Shares {
    /// Whether `sender` has fewer requests in progress than its share of `limit`.
    pub fn is_below_share(&self, sender: Sender, limit: usize) -> bool {
        let parties = self.without_user.0.len() + self.by_user.len();
        match (self.by_user.get(&sender.user), self.without_user.0.get(&sender.origin)) {
            (Some(user), _) => {
                let share = limit / parties;
                user.count < share || user.by_origin.is_below_share(sender.origin, share)
            }
            (None, Some(own)) if sender.user == 0 => *own < limit / parties,
            _ => limit > parties,
        }
    }

    /// The number of requests that `sender` has in progress.
    pub fn count_of(&self, sender: Sender) -> usize {
        let by_origin = self.by_user.get(&sender.user).map_or(&self.without_user, |user| &user.by_origin);
        by_origin.0.get(&sender.origin).copied().unwrap_or(0)
    }

    pub fn begin(&mut self, sender: Sender) {
        if sender.user == 0 {
            return self.without_user.begin(sender.origin);
        }
        let user = self.by_user.entry(sender.user).or_default();
        user.count += 1;
        user.by_origin.begin(sender.origin);
    }

    pub fn end(&mut self, sender: Sender) {
        let Some(user) = self.by_user.get_mut(&sender.user) else {
            return self.without_user.end(sender.origin);
        };
        user.count -= 1;
        user.by_origin.end(sender.origin);
        if user.count == 0 {
            self.by_user.remove(&sender.user);
        }
    }
}

impl ByOrigin {
    fn is_below_share(&self, origin: Origin, limit: usize) -> bool {
        let own = self.0.get(&origin).copied().unwrap_or(0);
        own < limit / (self.0.len() + usize::from(own == 0))
    }

    fn begin(&mut self, origin: Origin) {
        *self.0.entry(origin).or_default() += 1;
    }

    fn end(&mut self, origin: Origin) {
        if let Some(own) = self.0.get_mut(&origin) {
            *own -= 1;
            if *own == 0 {
                self.0.remove(&origin);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::{super::Turns, *};

    fn sender(user: u64, connection: u64) -> Sender {
        Sender { origin: Origin::Client(connection), user }
    }

    /// Begins requests until the sender has its share of 120, and returns their number.
    fn fill(shares: &mut Shares, sender: Sender) -> usize {
        std::iter::from_fn(|| shares.is_below_share(sender, 120).then(|| shares.begin(sender))).count()
    }

    #[test]
    fn the_connections_of_one_user_do_not_shrink_the_share_of_another() {
        let mut shares = Shares::default();
        (0..500).for_each(|connection| shares.begin(sender(1, connection)));
        assert_eq!(fill(&mut shares, sender(2, 500)), 60);
        assert_eq!(fill(&mut shares, sender(1, 501)), 0);
        assert_eq!(fill(&mut shares, sender(2, 502)), 30, "a greedy connection does not starve its own user");
        (0..500).for_each(|connection| shares.end(sender(1, connection)));
        assert_eq!(fill(&mut shares, sender(0, 503)), 60);
    }

    #[tokio::test]
    async fn users_take_turns_however_many_connections_they_have() {
        let turns = Turns::new(1);
        let first = turns.next(sender(1, 0)).await;
        let mut waiting =
            [(1, 1), (1, 2), (1, 3), (2, 4)].map(|(user, id)| Box::pin(turns.next(sender(user, id))));
        assert!(waiting.iter_mut().all(|turn| turn.now_or_never().is_none()));
        drop(first);
        for index in [0, 3, 1, 2] {
            assert!((&mut waiting[index]).now_or_never().is_some(), "{index}");
        }
    }
}
