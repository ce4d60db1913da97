//! Leaves out the faults that a run cannot inject, so that others get their time.

use quorate_commands::Failure;

use crate::torture::{
    Menu, Nemesis, Options, Store, can_overlap,
    cluster::{ImageDisk, SmallDisk},
};

/// The faults that need a second member, or may need one to recover.
const NEED_PEERS: [Nemesis; 5] =
    [Nemesis::Partition, Nemesis::OneWay, Nemesis::Slow, Nemesis::Corrupt, Nemesis::Members];

/// The faults that need to know nothing about a server.
const OF_ANY_SERVER: [Nemesis; 10] = [
    Nemesis::Kill,
    Nemesis::KillAll,
    Nemesis::Restart,
    Nemesis::RollingRestart,
    Nemesis::Pause,
    Nemesis::Partition,
    Nemesis::OneWay,
    Nemesis::Client,
    Nemesis::Partial,
    Nemesis::PowerCut,
];

/// Fails if the user has `named` a fault that does not apply, or if no fault is left.
pub(super) fn restrict(options: &mut Options, named: &[String]) -> Result<(), Failure> {
    let before = names(options);
    let refuse_named = |after: Vec<&str>, why: &str| {
        let is_refused = |name: &&String| before.contains(&name.as_str()) && !after.contains(&name.as_str());
        named.iter().find(is_refused).map_or(Ok(()), |name| Err(Failure::usage(format!("{name} {why}"))))
    };

    if options.servers.is_some() {
        // A correct store need not promise to survive damaged files, so `all` leaves them out.
        let damages = named.iter().any(|name| name == Nemesis::Corrupt.name());
        options
            .nemeses
            .retain(|nemesis| OF_ANY_SERVER.contains(nemesis) || (damages && *nemesis == Nemesis::Corrupt));
        let possible = OF_ANY_SERVER.map(Nemesis::name).join(", ");
        let why = format!("does not apply to --serve: choose from {possible}, corrupt");
        refuse_named(names(options), &why)?;
    }

    if options.servers.is_none() || options.nodes < 3 {
        options.nemeses.retain(|nemesis| *nemesis != Nemesis::Partial);
        refuse_named(names(options), "needs --serve with three or more --nodes")?;
    }

    if options.store == Store::Quorate {
        options.nemeses.retain(|nemesis| *nemesis != Nemesis::CatchUp);
        let why = "applies only to etcd: Quorate's members already need a snapshot after a partition";
        refuse_named(names(options), why)?;
    }

    if options.with_auth {
        options.nemeses.retain(|nemesis| *nemesis != Nemesis::DefragKill);
        refuse_named(names(options), "cannot be combined with --auth: leave one out")?;
    }

    if options.nodes == 1 {
        if options.script.is_some() {
            return Err(Failure::usage("--script needs --nodes 3 or 5"));
        }

        // A server of the user's gets its files back instead.
        let is_spared = |nemesis: &Nemesis| *nemesis == Nemesis::Corrupt && options.servers.is_some();
        options.nemeses.retain(|nemesis| !NEED_PEERS.contains(nemesis) || is_spared(nemesis));
        options.nemeses.retain(|nemesis| *nemesis != Nemesis::CatchUp && !nemesis.is_drill());
        let why =
            if options.servers.is_some() { "needs two or more --nodes" } else { "needs --nodes 3 or 5" };
        refuse_named(names(options), why)?;
    }

    leave_out_privileged(options)?;

    let menu = Menu::new(&options.nemeses);
    if options.timing.overlaps && !can_overlap(&menu, options.user_faults.faults.len()) {
        return Err(Failure::usage(
            "--overlap needs a fault of the network and one of another kind, as in --nemesis partition,kill",
        ));
    }
    Ok(())
}

fn names(options: &Options) -> Vec<&'static str> {
    options.nemeses.iter().map(|nemesis| nemesis.name()).collect()
}

/// Removes the faults that this process lacks the rights to inject.
fn leave_out_privileged(options: &mut Options) -> Result<(), Failure> {
    let mut reasons = Vec::new();
    if options.nemeses.contains(&Nemesis::DiskFull) && !SmallDisk::can_mount() {
        options.nemeses.retain(|nemesis| *nemesis != Nemesis::DiskFull);
        reasons.push("disk-full needs root, to mount a small disk");
    }

    if options.nemeses.contains(&Nemesis::PowerCut) && !ImageDisk::is_possible() {
        options.nemeses.retain(|nemesis| *nemesis != Nemesis::PowerCut);
        reasons.push("power-cut needs root and mkfs.ext4, to mount a disk image");
    }
    if reasons.is_empty() {
        return Ok(());
    }

    if names(options).is_empty() && options.client.is_none() {
        return Err(Failure::usage(format!("{}: run as root, or choose another fault", reasons.join("; "))));
    }
    let skipped = reasons.iter().map(|why| format!("skipped a fault: {why}"));
    options.skipped = Some(options.skipped.take().into_iter().chain(skipped).collect::<Vec<_>>().join("; "));
    Ok(())
}
