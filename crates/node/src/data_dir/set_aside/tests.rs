use quorate_types::ClusterId;
use tempfile::tempdir;

use super::*;
use crate::data_dir::{contents::RECOVERED, identity::Identity};

const IDENTITY_FIRST: [&str; 4] = [IDENTITY, "log", "state", "snapshots"];

fn open(path: &Path) -> Result<DataDir, Error> {
    Ok(DataDir::open(&Config::standalone(path), Arc::new(Disks))?)
}

/// Writes a member's files, each of which names the cluster.
fn fill(path: &Path, cluster_id: ClusterId) {
    open(path).unwrap().save_identity(&Identity::new(&Config::standalone(path), cluster_id)).unwrap();
    for name in DATA {
        fs::create_dir(path.join(name)).unwrap();
        fs::write(path.join(name).join("file"), cluster_id.to_string()).unwrap();
    }
}

#[track_caller]
fn assert_holds(path: &Path, cluster_id: ClusterId) {
    assert_eq!(open(path).unwrap().stored_identity().unwrap().unwrap().cluster_id, cluster_id);
    for name in DATA {
        assert_eq!(fs::read_to_string(path.join(name).join("file")).unwrap(), cluster_id.to_string());
    }
}

fn move_some(names: &[&str], from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for name in names {
        fs::rename(from.join(name), to.join(name)).unwrap();
    }
}

#[test]
fn each_removal_keeps_its_data_and_the_last_counts_until_an_operator_acts() {
    let root = tempdir().unwrap();
    let root = root.path();
    for cluster_id in 1..=11 {
        fill(root, cluster_id);
        let dir = open(root).unwrap();
        dir.set_aside(AsideReason::Removal).unwrap();
        assert_eq!(dir.left_cluster(), Ok(Some(cluster_id)));
    }

    let moved_to = set_aside(root).unwrap().unwrap();
    assert_eq!(open(root).unwrap().left_cluster(), Ok(None));
    assert_holds(&moved_to.join("before-removal"), 1);
    assert_holds(&moved_to.join("before-removal-11"), 11);
}

#[test]
fn a_crash_at_any_step_leaves_the_data_in_one_place() {
    for reason in AsideReason::ALL {
        for moved in 0..=IDENTITY_FIRST.len() {
            let root = tempdir().unwrap();
            let root = root.path();
            fill(root, 7);
            move_some(&IDENTITY_FIRST[..moved], root, &root.join(reason.partial_name()));

            if moved == 0 {
                assert_holds(root, 7);
            } else {
                assert_eq!(open(root).unwrap().stored_identity(), Ok(None));
                assert_holds(&root.join(reason.first_name()), 7);
            }
        }
    }
}

#[test]
fn an_interrupted_move_overwrites_nothing() {
    let root = tempdir().unwrap();
    let partial = root.path().join("set-aside.partial");
    fill(root.path(), 8);
    fill(&partial, 7);

    assert!(set_aside(root.path()).unwrap_err().to_string().contains("move one elsewhere"));
    assert_holds(&partial, 7);
}

#[test]
fn a_removal_that_an_earlier_release_has_begun_is_completed() {
    for moved in 0..=DATA.len() {
        let root = tempdir().unwrap();
        let root = root.path();
        fill(root, 7);
        move_some(&DATA[..moved], root, &root.join("before-removal"));

        assert_holds(&open(root).unwrap().set_aside(AsideReason::Removal).unwrap(), 7);
    }
}

#[test]
fn an_interrupted_recovery_is_rolled_back() {
    // Earlier releases moved the data straight to the final name.
    let moving_out =
        (1..=4).flat_map(|old| [("before-recovery.partial", old, 0), ("before-recovery", old, 0)]);
    let moving_in = (1..=3).flat_map(|new| [("before-recovery-2", 4, new), ("before-recovery", 4, new)]);
    for (former, old, new) in moving_out.chain(moving_in) {
        let root = tempdir().unwrap();
        let root = root.path();
        fill(root, 7);
        fill(&root.join(RECOVERED), 8);
        if former != "before-recovery" {
            fill(&root.join("before-recovery"), 6);
        }
        move_some(&IDENTITY_FIRST[..old], root, &root.join(former));
        move_some(&DATA[..new], &root.join(RECOVERED), root);

        assert!(
            open(root)
                .unwrap()
                .stored_identity()
                .unwrap_err()
                .to_string()
                .contains("`quorate recover` again")
        );
        open(root).unwrap().roll_back_replace().unwrap();
        assert_holds(root, 7);
    }
}

#[test]
fn a_mistyped_path_is_left_alone() {
    let root = tempdir().unwrap();
    fs::create_dir(root.path().join("log")).unwrap();

    assert!(set_aside(root.path()).is_err());
    assert!(set_aside(&root.path().join("missing")).is_err());
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
}

#[test]
fn the_data_of_a_running_member_does_not_count_as_set_aside() {
    let root = tempdir().unwrap();
    fill(&root.path().join("1"), 7);

    let running = open(&root.path().join("1")).unwrap();
    assert!(open(root.path()).is_err());
    drop(running);
    assert!(open(root.path()).is_ok());
}
