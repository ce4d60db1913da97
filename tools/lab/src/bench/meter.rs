//! Reads the resource usage of processes. Values that cannot be read are `None`.

use std::time::Duration;

use quorate_platform::{Process, disk_flushes, own_cpu_time};

use super::BenchError;

/// Measures this process and the given server processes.
pub(super) struct Meter {
    pids: Vec<u32>,
}

/// Resource usage at one moment. All values but `resident` are totals since the start of a process
/// or the machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Sample {
    /// User and system time of all servers.
    pub server_cpu: Option<Duration>,
    /// User and system time of this process.
    pub own_cpu: Duration,
    /// Bytes that the servers have written to disk.
    pub written_bytes: Option<u64>,
    /// Disk flushes on this machine, across all disks and processes.
    pub flushes: Option<u64>,
    /// Resident memory of each server in bytes.
    pub resident: Vec<u64>,
}

impl Meter {
    /// # Errors
    /// `Invalid` if a process does not exist.
    pub fn new(pids: &[u32]) -> Result<Meter, BenchError> {
        match pids.iter().find(|pid| Process::find(**pid).is_none()) {
            Some(pid) => {
                Err(BenchError::Invalid(format!("--server-pids: there is no process {pid} on this machine")))
            }
            None => Ok(Meter { pids: pids.to_vec() }),
        }
    }

    pub fn sample(&self) -> Sample {
        let resident = |pid: &u32| Process::find(*pid)?.resident_bytes();
        Sample {
            own_cpu: own_cpu_time(),
            server_cpu: self.sum(|server| Some(server.cpu_time)),
            written_bytes: self.sum(Process::written_bytes),
            flushes: self.pids.first().and_then(|_| disk_flushes()),
            resident: self.pids.iter().map(|pid| resident(pid).unwrap_or(0)).collect(),
        }
    }

    /// Returns the sum over all servers. `None` if there are no servers or any value cannot be
    /// read.
    fn sum<T: std::iter::Sum>(&self, value: impl Fn(&Process) -> Option<T>) -> Option<T> {
        self.pids.first()?;
        self.pids.iter().map(|pid| value(&Process::find(*pid)?)).sum()
    }
}

/// Resource usage at the start and end of the measurement window.
pub(super) struct Usage {
    pub before: Sample,
    pub after: Sample,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_measured_for_this_process_and_the_server() {
        // This process stands in for the server.
        let meter = Meter::new(&[std::process::id()]).expect("this process exists");
        let (before, start) = (meter.sample(), quorate_platform::own_cpu_time());
        let mut number = 1u64;
        while quorate_platform::own_cpu_time() < start + Duration::from_millis(200) {
            number = std::hint::black_box(number.wrapping_mul(3));
        }
        let after = meter.sample();
        let own = after.own_cpu - before.own_cpu;
        let server = after.server_cpu.expect("readable") - before.server_cpu.expect("readable");
        // The server's time comes in ticks of 10 ms. Other tests in this process can only add to both times.
        assert!(own.min(server) > Duration::from_millis(150), "server CPU: {server:?}, own CPU: {own:?}");
        assert!(after.resident[0] > 1 << 20 && number != 0);
    }

    #[test]
    fn usage_is_empty_without_servers_and_an_unknown_pid_is_rejected() {
        let sample = Meter::new(&[]).expect("no servers").sample();
        assert_eq!(sample, Sample { own_cpu: sample.own_cpu, ..Sample::default() });
        let refused = Meter::new(&[u32::MAX]).map(|_| ()).expect_err("there is no such process");
        assert!(refused.to_string().contains("there is no process 4294967295"));
    }
}
