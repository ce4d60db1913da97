//! Log events whose targets do not depend on how the member is divided into crates.
//!
//! Operators filter the log by target, as in `quorate::raft=debug`. The macros of `tracing` would use the module's
//! path, `quorate_raft::…`, which that filter does not match. The member's crates therefore use these macros, and do
//! not depend on `tracing`.

pub use tracing;
pub use tracing::field::display;

/// Turns the module path `quorate_NAME…` into `quorate::NAME…`. `BYTES` is the length of the result.
pub const fn target_of<const BYTES: usize>(module: &str) -> [u8; BYTES] {
    let mut target = [0; BYTES];
    let (prefix, rest) = target.split_at_mut("quorate::".len());
    prefix.copy_from_slice(b"quorate::");
    rest.copy_from_slice(module.split_at("quorate_".len()).1.as_bytes());
    target
}

/// The target of the calling module's events.
#[macro_export]
macro_rules! target {
    () => {{
        const BYTES: [u8; module_path!().len() + 1] = $crate::events::target_of(module_path!());
        const TARGET: &str = match str::from_utf8(&BYTES) {
            Ok(target) => target,
            Err(_) => module_path!(),
        };
        TARGET
    }};
}

/// Logs an event, like [`tracing::error!`].
#[macro_export]
macro_rules! error {
    ($($event:tt)+) => {
        $crate::events::tracing::event!(target: $crate::target!(), $crate::events::tracing::Level::ERROR, { $($event)+ })
    };
}

/// Logs an event, like [`tracing::warn!`].
#[macro_export]
macro_rules! warn {
    ($($event:tt)+) => {
        $crate::events::tracing::event!(target: $crate::target!(), $crate::events::tracing::Level::WARN, { $($event)+ })
    };
}

/// Logs an event, like [`tracing::info!`].
#[macro_export]
macro_rules! info {
    ($($event:tt)+) => {
        $crate::events::tracing::event!(target: $crate::target!(), $crate::events::tracing::Level::INFO, { $($event)+ })
    };
}

/// Logs an event, like [`tracing::debug!`].
#[macro_export]
macro_rules! debug {
    ($($event:tt)+) => {
        $crate::events::tracing::event!(target: $crate::target!(), $crate::events::tracing::Level::DEBUG, { $($event)+ })
    };
}

/// Whether the calling module's [`debug!`](crate::debug) events are logged.
#[macro_export]
macro_rules! debug_enabled {
    () => {
        $crate::events::tracing::enabled!(target: $crate::target!(), $crate::events::tracing::Level::DEBUG)
    };
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_target_names_the_crate_as_a_module_of_quorate() {
        assert_eq!(target!(), "quorate::telemetry::events::tests");
    }
}
