//! Tells systemd's journal the priority of each line, with the prefixes of sd-daemon(3). The journal removes them.

use std::{
    env,
    io::{self, Write},
    sync::LazyLock,
};

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use super::lossy::LossyWriter;

/// Whether standard error is the journal. The variable alone does not show that, because it outlasts a redirection.
static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
    let Ok(journal) = env::var("JOURNAL_STREAM") else { return false };
    rustix::fs::fstat(io::stderr())
        .is_ok_and(|stderr| journal == format!("{}:{}", stderr.st_dev, stderr.st_ino))
});

/// Writes lines of one level to `out`, which leads to standard error. Each call must pass whole lines.
pub struct Prioritized<W> {
    pub out: W,
    pub level: Level,
}

impl<W: Write> Write for Prioritized<W> {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        if !*IS_JOURNAL {
            return self.out.write(text);
        }

        let prefix: &[u8] = match self.level {
            Level::ERROR => b"<3>",
            Level::WARN => b"<4>",
            Level::INFO => b"<6>",
            _ => b"<7>",
        };
        let parts: Vec<_> =
            text.split_inclusive(|byte| *byte == b'\n').flat_map(|line| [prefix, line]).collect();
        self.out.write_all(&parts.concat())?;
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl MakeWriter<'_> for LossyWriter {
    type Writer = Prioritized<LossyWriter>;

    fn make_writer(&self) -> Self::Writer {
        Prioritized { out: self.clone(), level: Level::INFO }
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self::Writer {
        Prioritized { out: self.clone(), level: *event.level() }
    }
}
