//! Makes random numbers and blocking work deterministic in code that cannot be given an [`Env`](super::Env),
//! such as third-party libraries. A simulation runs on a single thread and keeps its seed in a thread-local.
//! Other threads are not affected.

use std::cell::Cell;

thread_local! {
    /// The state of the random number generator, if this thread runs a simulation.
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Marks this thread as running a simulation: [`random`] returns numbers derived from `seed`, and
/// [`super::blocking`] runs work immediately, on this thread. `None` removes the mark.
pub fn simulate(seed: Option<u64>) {
    SEED.set(seed);
}

/// Whether this thread runs a simulation.
pub fn is_simulated() -> bool {
    SEED.get().is_some()
}

/// Returns a random number. In a simulation it is determined by the seed.
pub fn random() -> u64 {
    match SEED.get() {
        None => rand::random(),
        Some(seed) => {
            SEED.set(Some(seed.wrapping_add(0x9e37_79b9_7f4a_7c15)));
            mix(seed)
        }
    }
}

/// Returns [`random`], with numbers that differ between processes. A forked child inherits its parent's generator, so
/// all workers of a server would otherwise begin with the same member and the same request ids.
pub(super) fn random_of_process() -> impl Fn() -> u64 + Send + Sync {
    let salt = mix(std::process::id().into());
    move || if is_simulated() { random() } else { random() ^ salt }
}

/// The output function of SplitMix64 (Steele, Lea and Flood, "Fast splittable pseudorandom number
/// generators", OOPSLA 2014, figure 10).
fn mix(seed: u64) -> u64 {
    let z = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
