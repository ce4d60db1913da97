//! Situations that take too many mistakes for a search to reach them from a healthy cluster.

use crate::{Search, mistakes::Mistake, world::Cut};

fn is_cut(mistake: &Mistake) -> bool {
    matches!(mistake, Mistake::Cut(_))
}

fn is_crash(mistake: &Mistake) -> bool {
    matches!(mistake, Mistake::Crash(_))
}

fn is_cut_or_crash(mistake: &Mistake) -> bool {
    is_cut(mistake) || is_crash(mistake)
}

/// Three machines each ran the program alone once, and then get the same list.
pub fn old_data() -> Search {
    Search::new(3, 3, 1).after((0..3).map(Mistake::RunAlone)).only(is_cut)
}

/// All replicas are given one service name.
pub fn shared_name() -> Search {
    let mut search = Search::new(3, 3, 1).only(is_cut_or_crash);
    for (host, machine) in search.first.machines.iter_mut().enumerate() {
        (machine.list, machine.shares_name) = ([host].into(), true);
    }
    search
}

/// One replica is recovered while the other two are down.
pub fn recovery() -> Search {
    Search::running(3, 3, 1).after([Mistake::Crash(1), Mistake::Crash(2), Mistake::Recover(0)]).only(is_crash)
}

/// A sole replica is replaced by another machine, and its supervisor restarts it.
pub fn removal() -> Search {
    Search::running(1, 2, 1).after([Mistake::Replace { old: 0, new: 1 }]).only(is_crash)
}

/// A copy of a member starts at an address that one member lists.
pub fn copy() -> Search {
    let listed = Search::running(3, 4, 1).after([Mistake::EditList(0, (0..4).collect())]).settled();
    listed.after([Mistake::Clone { from: 2, to: 3 }]).only(is_cut)
}

/// A staging environment starts from copies of two volumes.
pub fn staging() -> Search {
    let copies = [Mistake::Stage { from: 0, to: 3 }, Mistake::Stage { from: 1, to: 4 }];
    Search::running(3, 5, 2).after(copies).only(|it| matches!(it, Mistake::Crash(0..3)))
}

/// A staging clone of a sole replica has grown while production was down. Production then lists three more machines, and the
/// clone's new member runs on one of them.
pub fn listed_staging() -> Search {
    let lists = [(0, [].into()), (1, [1, 2].into()), (2, [1, 2].into())];
    let cloned = Search::running(1, 5, 1).after([Mistake::Stage { from: 0, to: 1 }]);
    let mut search = cloned.after(lists.map(|(host, list)| Mistake::EditList(host, list)));
    search.first.machines[2].is_staging = true;

    search.settled().after([Mistake::EditList(0, [0, 2, 3, 4].into())]).only(is_crash)
}

/// One of three replicas gets the volume of another cluster.
pub fn wrong_volume() -> Search {
    Search::running(3, 3, 1).after([Mistake::RunAlone(2)]).only(is_cut_or_crash)
}

/// A sole replica lists two more, and both have data from an earlier run.
pub fn growth() -> Search {
    let lists = (0..3).map(|host| Mistake::EditList(host, (0..3).collect()));
    let grown = Search::running(1, 3, 1).after(lists.clone().take(1)).settled();
    grown.after(lists.skip(1).chain([Mistake::RunAlone(1), Mistake::RunAlone(2)])).only(is_crash)
}

/// A sole replica is cloned in order to grow.
pub fn copy_of_a_sole_replica() -> Search {
    Search::running(1, 2, 1).after([Mistake::EditList(0, [0, 1].into()), Mistake::Clone { from: 0, to: 1 }])
}

/// Three replicas grow onto a machine that has run a restore drill.
pub fn drill() -> Search {
    Search::running(3, 4, 1).after([Mistake::Drill([3].into())]).settled().relisted(4).only(is_cut_or_crash)
}

/// A restore drill has run on two machines. Three replicas grow onto both, and only the first is emptied.
pub fn drill_of_two() -> Search {
    grown_onto_drill(Search::running(3, 5, 1).after([Mistake::Drill([3, 4].into())]))
}

/// Like [`drill_of_two`], but the drill has also rehearsed a recovery.
pub fn recovered_drill() -> Search {
    let drill = Search::running(3, 5, 1).after([Mistake::Drill([3, 4].into())]).settled();
    grown_onto_drill(drill.after([Mistake::LoseDisk(3), Mistake::Recover(4)]))
}

/// Stops the drill, and grows onto its first machine. The second is about to start with the drill's data.
fn grown_onto_drill(drill: Search) -> Search {
    let stopped = drill.settled().after([Mistake::LoseDisk(3), Mistake::EditList(4, [].into())]);
    let with_all = |host| Mistake::EditList(host, (0..5).collect());
    stopped.after((0..4).map(with_all)).settled().after([with_all(4)]).only(is_crash)
}

/// The first of a drill's two machines is rolled back, and gets a list that also has the sole replica of production.
pub fn rolled_back_drill() -> Search {
    let mut search = Search::running(1, 3, 0).after([Mistake::Drill([1, 2].into())]);
    search.first.start(1);
    for _ in 0..2 {
        search.first.round(1, search.rules);
    }

    let grown = search.after([Mistake::Snapshot(1)]).settled();
    grown.rolled_back([1]).after([Mistake::EditList(1, (0..3).collect())])
}

/// A backup is restored on one replica of a running cluster.
pub fn refused_restore() -> Search {
    Search::running(3, 3, 2).after([Mistake::Restore(0)]).only(is_cut_or_crash)
}

/// A backup is restored on all three replicas.
pub fn restore_on_all() -> Search {
    Search::running(3, 3, 2).after([Mistake::RestoreAll]).only(is_cut_or_crash)
}

/// A restore is refused because of a sole replica, which another listed machine may then replace.
pub fn refused_restore_and_a_spare() -> Search {
    let restored = [Mistake::Restore(1), Mistake::EditList(1, (0..3).collect())];
    let refused = Search::running(1, 3, 2).after(restored).settled();
    refused.only(|it| is_cut_or_crash(it) || matches!(it, Mistake::Replace { .. }))
}

/// A cluster has grown from one replica to three, and the first one goes back to a snapshot from before that.
pub fn rolled_back_founder() -> Search {
    let grown = Search::running(1, 3, 2).after([Mistake::Snapshot(0)]).relisted(3).settled();
    grown.rolled_back([0]).only(is_cut_or_crash)
}

/// The same, while a fourth replica is about to join either side.
pub fn rolled_back_founder_with_spare() -> Search {
    let grown = Search::running(1, 4, 1).after([Mistake::Snapshot(0)]).relisted(3).settled();
    grown.rolled_back([0]).relisted(4).only(is_cut)
}

/// The first of two replicas goes back to a snapshot from when it was alone. The other may then be removed.
pub fn rolled_back_founder_of_two() -> Search {
    let grown = Search::running(1, 2, 2).after([Mistake::Snapshot(0)]).relisted(2).settled();
    grown.rolled_back([0]).only(|it| matches!(it, Mistake::Remove(_)) || is_cut_or_crash(it))
}

/// A sole replica is replaced twice. Its snapshot then boots, and can grow to two ids that the cluster has removed.
pub fn fork_of_removed_members() -> Search {
    let first = [Mistake::Snapshot(0), Mistake::Replace { old: 0, new: 1 }];
    let second = [Mistake::Replace { old: 1, new: 2 }];
    let replaced = Search::running(1, 3, 1).after(first).settled().after(second).settled();
    replaced.rolled_back([0]).relisted(3).only(is_cut)
}

/// A cluster has grown from three replicas to five, and two go back to snapshots in which they were a majority.
pub fn rolled_back_minority() -> Search {
    let grown = Search::running(3, 5, 1).after([0, 1].map(Mistake::Snapshot)).relisted(5).settled();
    grown.rolled_back([0, 1]).only(is_cut)
}

/// Staging runs on copies of two volumes, and has removed the third member. A name of production may lead there.
pub fn misdirected_name() -> Search {
    let apart = Mistake::Cut(Cut { side: [0, 1, 2].into(), rejects: false });
    let copies = [Mistake::Stage { from: 0, to: 3 }, Mistake::Stage { from: 1, to: 4 }];
    let mut search = Search::running(3, 5, 2).after([apart]).after(copies).settled();
    search.first.commit(3, search.rules, |store| _ = store.members.remove(&3));
    search.only(|it| matches!(it, Mistake::Misdirect { .. } | Mistake::Crash(0..3)))
}

/// Two of three replicas go back to snapshots, and remove the third, which has the only copy of some writes.
pub fn removed_survivor() -> Search {
    let apart = Mistake::Cut(Cut { side: [0].into(), rejects: false });
    let written = Search::running(3, 3, 1).after([1, 2].map(Mistake::Snapshot)).settled();
    let mut search = written.rolled_back([1, 2]).after([apart]).settled();
    search.first.commit(1, search.rules, |store| _ = store.members.remove(&1));
    search
}

/// Five replicas have shrunk to three, which still list all five. An unrelated store runs at a freed address.
pub fn stranger() -> Search {
    let shrunk = Search::running(5, 5, 1).after([4, 3].map(Mistake::Remove));
    let freed = shrunk.after([Mistake::LoseDisk(4), Mistake::EditList(4, [].into())]);
    freed.after([Mistake::RunAlone(3), Mistake::EditList(3, [3].into())]).only(is_cut_or_crash)
}
