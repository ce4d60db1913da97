//! Reads the resource usage of processes from `/proc`. Values that cannot be read are `None`, as is
//! always the case on systems other than Linux.

use std::{fs, time::Duration};

use rustix::{
    param::{clock_ticks_per_second, page_size},
    time::{ClockId, clock_gettime},
};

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
        match pids.iter().find(|pid| cpu_time(**pid).is_none()) {
            Some(pid) => {
                Err(BenchError::Invalid(format!("--server-pids: there is no process {pid} on this machine")))
            }
            None => Ok(Meter { pids: pids.to_vec() }),
        }
    }

    pub fn sample(&self) -> Sample {
        let own = clock_gettime(ClockId::ProcessCPUTime);
        let own_cpu = Duration::new(own.tv_sec.unsigned_abs(), own.tv_nsec.unsigned_abs() as u32);
        Sample {
            server_cpu: self.sum(cpu_time),
            own_cpu,
            written_bytes: self.sum(written_bytes),
            flushes: self.pids.first().and_then(|_| flushes(&fs::read_to_string("/proc/diskstats").ok()?)),
            resident: self.pids.iter().map(|pid| resident_bytes(*pid).unwrap_or(0)).collect(),
        }
    }

    /// Returns the sum over all servers. `None` if there are no servers or any value cannot be
    /// read.
    fn sum<T: std::iter::Sum>(&self, value: impl Fn(u32) -> Option<T>) -> Option<T> {
        self.pids.first()?;
        self.pids.iter().map(|pid| value(*pid)).sum()
    }
}

fn cpu_time(pid: u32) -> Option<Duration> {
    let ticks = cpu_ticks(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)?;
    Some(Duration::from_secs_f64(ticks as f64 / clock_ticks_per_second() as f64))
}

/// Returns the sum of fields 14 (user time) and 15 (system time) of `/proc/PID/stat`. The command
/// name in field 2 may contain spaces and parentheses, so the fields are counted from its closing
/// parenthesis.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(11);
    let (user, system): (u64, u64) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    Some(user + system)
}

fn written_bytes(pid: u32) -> Option<u64> {
    let io = fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
    io.lines().find_map(|line| line.strip_prefix("write_bytes:"))?.trim().parse().ok()
}

/// Returns the sum of the flushes in `/proc/diskstats`: field 19 of each line, since Linux 5.5.
fn flushes(diskstats: &str) -> Option<u64> {
    let flushes = |line: &str| line.split_ascii_whitespace().nth(18)?.parse().ok();
    let counts: Vec<u64> = diskstats.lines().filter_map(flushes).collect();
    (!counts.is_empty()).then(|| counts.iter().sum())
}

fn resident_bytes(pid: u32) -> Option<u64> {
    let statm = fs::read_to_string(format!("/proc/{pid}/statm")).ok()?;
    let pages: u64 = statm.split_ascii_whitespace().nth(1)?.parse().ok()?;
    Some(pages * page_size() as u64)
}

/// Resource usage at the start and end of the measurement window.
pub(super) struct Usage {
    pub before: Sample,
    pub after: Sample,
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn parentheses_in_the_command_name_do_not_shift_the_fields() {
        let stat = "7 (a ) b (c) S 1 7 7 0 -1 4194560 100 0 0 0 250 50 3 4 20 0 9 0 12345 1 2";
        assert_eq!(cpu_ticks(stat), Some(300));
        assert_eq!(cpu_ticks("7 (x) S 1"), None);
    }

    #[test]
    fn flushes_are_summed_if_the_kernel_counts_them() {
        let line = |flushes: u64| format!(" 254 0 vda 1 0 1 1 1 0 1 1 0 1 1 0 0 0 0 {flushes} 9\n");
        assert_eq!(flushes(&(line(5) + &line(7))), Some(12));
        assert_eq!(flushes(" 254 0 vda 1 0 1 1 1 0 1 1 0 1 1\n"), None);
    }

    #[test]
    fn cpu_time_is_measured_for_this_process_and_the_server() {
        // This process stands in for the server.
        let meter = Meter::new(&[std::process::id()]).expect("this process exists");
        let (before, start) = (meter.sample(), Instant::now());
        let mut number = 1u64;
        while start.elapsed() < Duration::from_millis(300) {
            number = std::hint::black_box(number.wrapping_mul(3));
        }
        let after = meter.sample();
        let own = after.own_cpu - before.own_cpu;
        let server = after.server_cpu.expect("readable") - before.server_cpu.expect("readable");
        assert!(own > Duration::from_millis(30), "{own:?}");
        // A tick is 10 ms, and other tests may run in this process between the two measurements.
        assert!(server + Duration::from_millis(50) > own, "server CPU: {server:?}, own CPU: {own:?}");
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
