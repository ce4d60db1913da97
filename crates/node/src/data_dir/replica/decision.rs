//! Decides what a replica without data does, from the answers of its peers. Nothing here has side effects.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use quorate_raft::wire::IdentifyReply;
use quorate_types::{ClusterId, mutant::Mutant};

/// What a replica knows after it has called each of its peers.
pub struct Survey<'a> {
    pub own: &'a String,
    /// The sorted addresses of all replicas.
    pub peers: &'a [String],
    /// How many of them this replica would bootstrap as voters.
    pub founders: u32,
    /// The cluster that has given this replica an id. The replica has not run Raft with it yet.
    pub enrolled_in: Option<ClusterId>,
    /// The answer of each other replica, or why there is none.
    pub answers: BTreeMap<String, Result<IdentifyReply, String>>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Bootstrap a cluster of all peers.
    Bootstrap,
    /// Ask the members at these addresses for an id.
    Join(Vec<String>),
    /// Start with the id that the cluster has assigned.
    Resume,
    Wait(Reason),
}

/// Why a replica waits.
#[derive(Debug, PartialEq, Eq)]
pub enum Reason {
    /// These replicas do not answer, for these causes. They may have data.
    Silent(Vec<String>),
    /// These replicas would not bootstrap the same cluster.
    OtherList(Vec<String>),
    /// The replica with the first address bootstraps the cluster.
    NotFirst(String),
    /// None of these members has this replica in its list.
    Unlisted(Vec<String>),
    /// The replicas belong to different clusters.
    SeveralClusters(BTreeSet<ClusterId>),
}

impl Survey<'_> {
    pub fn next_step(&self) -> Step {
        let members = self.replicas(|reply| reply.initialized);
        let clusters: BTreeSet<_> =
            self.replies().filter(|it| it.initialized).map(|it| it.cluster_id).collect();
        if self.enrolled_in.is_some_and(|own| clusters.contains(&own)) {
            return Step::Resume;
        }
        if clusters.len() > 1 {
            return Step::Wait(Reason::SeveralClusters(clusters));
        }
        let is_minority = members.len() * 2 < self.peers.len() && self.silent().is_empty();
        if members.is_empty() || (Mutant::LossHidden.is_on() && is_minority) {
            return self.without_cluster();
        }
        // If no member listed this replica, the listed ones could lose their disks and bootstrap a second cluster. And
        // a mistyped address could lead it into a foreign cluster.
        match self.replies().any(|reply| reply.initialized && reply.peers.contains(self.own)) {
            true => Step::Join(members),
            false => Step::Wait(Reason::Unlisted(members)),
        }
    }

    /// A cluster is new only if every listed replica says that it has no data, and that it has the same list.
    fn without_cluster(&self) -> Step {
        let silent = self.silent();
        if !silent.is_empty() && !Mutant::SilenceIsEmpty.is_on() {
            return Step::Wait(Reason::Silent(silent));
        }
        let others = self.replicas(|reply| {
            !reply.is_vacant || reply.peers != self.peers || reply.founders != self.founders
        });
        if !others.is_empty() && !Mutant::LossHidden.is_on() {
            return Step::Wait(Reason::OtherList(others));
        }
        match self.peers.first().filter(|first| *first != self.own) {
            Some(first) => Step::Wait(Reason::NotFirst(first.clone())),
            None => Step::Bootstrap,
        }
    }

    fn replies(&self) -> impl Iterator<Item = &IdentifyReply> {
        self.answers.values().flatten()
    }

    /// Returns the addresses of the replicas whose answer is `selected`.
    pub fn replicas(&self, selected: impl Fn(&IdentifyReply) -> bool) -> Vec<String> {
        let answers = self.answers.iter().filter(|(_, answer)| answer.as_ref().is_ok_and(&selected));
        answers.map(|(address, _)| address.clone()).collect()
    }

    fn silent(&self) -> Vec<String> {
        self.answers.values().filter_map(|answer| answer.as_ref().err().cloned()).collect()
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Silent(causes) => {
                write!(f, "a new cluster needs an answer from every replica: {}", causes.join("; "))
            }
            Reason::OtherList(replicas) => {
                write!(
                    f,
                    "a new cluster needs the same `peers` and `voters_max` on all replicas: {} differs",
                    replicas.join(", ")
                )
            }
            Reason::NotFirst(first) => write!(f, "{first} has not bootstrapped the cluster yet: see its log"),
            Reason::Unlisted(members) => write!(
                f,
                "no member has this replica in its `peers` yet: restart {} with the new list",
                members.join(" or ")
            ),
            Reason::SeveralClusters(ids) => write!(
                f,
                "the replicas belong to different clusters {ids:?}: stop those with outdated data, and empty their \
                 data directories"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Describes the step of the replica `own`. Replicas have one letter each. An answer is `-` for silence, or a list
    /// followed by the replica's cluster, if it has data.
    fn step(own: &str, enrolled_in: Option<ClusterId>, answers: [&str; 2]) -> String {
        let letters = |text: &str| text.matches(char::is_alphabetic).map(String::from).collect::<Vec<_>>();
        let (own, peers) = (own.to_owned(), letters("abc"));
        let answer = |(address, text): (&String, &str)| {
            let cluster_id = text.trim_start_matches(char::is_alphabetic).parse().unwrap_or(0);
            let (initialized, peers) = (cluster_id != 0, letters(text));
            let is_vacant = !initialized && !peers.is_empty();
            let reply =
                IdentifyReply { cluster_id, initialized, is_vacant, peers, ..IdentifyReply::default() };
            (address.clone(), if text == "-" { Err(address.clone()) } else { Ok(reply) })
        };
        let answers = peers.iter().filter(|address| **address != own).zip(answers).map(answer).collect();
        format!("{:?}", Survey { own: &own, peers: &peers, founders: 0, enrolled_in, answers }.next_step())
            .replace('"', "")
    }

    #[test]
    fn a_cluster_is_new_only_if_all_replicas_are_empty_and_agree() {
        assert_eq!(step("a", None, ["abc", "abc"]), "Bootstrap");
        assert_eq!(step("a", Some(7), ["abc", "abc"]), "Bootstrap", "an interrupted attempt is repeated");
        assert_eq!(step("b", None, ["abc", "abc"]), "Wait(NotFirst(a))");
        assert_eq!(step("a", None, ["abc", "-"]), "Wait(Silent([c]))");
        assert_eq!(step("a", None, ["abcde", "abc"]), "Wait(OtherList([b]))");
        assert_eq!(step("a", None, ["abc", ""]), "Wait(OtherList([c]))");
    }

    #[test]
    fn one_replica_with_data_is_the_cluster() {
        assert_eq!(step("a", None, ["abc", "abc7"]), "Join([c])");
        assert_eq!(step("a", None, ["-", "abc7"]), "Join([c])");
        assert_eq!(step("b", Some(7), ["-", "abc7"]), "Resume");
        assert_eq!(step("b", Some(8), ["-", "abc7"]), "Join([c])");
        assert_eq!(step("a", None, ["abc7", "abc8"]), "Wait(SeveralClusters({7, 8}))");
    }

    #[test]
    fn a_replica_joins_once_a_member_lists_it() {
        assert_eq!(step("c", None, ["ab7", "ab7"]), "Wait(Unlisted([a, b]))");
        assert_eq!(step("c", None, ["a7", "abc"]), "Wait(Unlisted([a]))");
        assert_eq!(step("c", None, ["ab7", "abc7"]), "Join([a, b])");
        assert_eq!(
            step("c", None, ["7", "-"]),
            "Wait(Unlisted([a]))",
            "a member without a list admits nobody"
        );
    }
}
