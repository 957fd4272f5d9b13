//! PostgreSQL's control file, as `pg_controldata` shows it.

use std::path::Path;

use quartet_client::database::Lsn;
use quartet_supervise::Children;

use crate::tools::Programs;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Control {
    /// It was a primary, and was shut down cleanly.
    pub(crate) shut_down: bool,
    /// It is a standby that runs, or was not shut down cleanly.
    pub(crate) in_recovery: bool,
    /// Position of the last checkpoint.
    pub(crate) checkpoint: u64,
    /// Recovery starts here.
    pub(crate) redo: u64,
    /// Timeline of the last checkpoint.
    pub(crate) timeline: u32,
    /// The newest timeline that has changed the data.
    pub(crate) newest_timeline: u32,
    /// A standby accepts connections when it has replayed WAL up to here.
    pub(crate) consistent_at: u64,
    /// The primary's values of [`crate::config::LIMITS`].
    pub(crate) limits: [u32; 3],
}

impl Control {
    /// None if there is no data, or the file cannot be read.
    pub(crate) async fn read(programs: &Programs, children: &Children, data: &Path) -> Option<Self> {
        Self::parse(
            &programs.run(children, "pg_controldata", &["-D", &data.display().to_string()]).await.ok()?,
        )
    }

    fn parse(output: &str) -> Option<Self> {
        let field = |name: &str| output.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        let position = |name: &str| Some(field(name)?.parse::<Lsn>().ok()?.0);
        let limit = |name: &str| field(&format!("{name} setting:"))?.parse().ok();
        let timeline: u32 = field("Latest checkpoint's TimeLineID:")?.parse().ok()?;
        let state = field("Database cluster state:")?;
        Some(Self {
            shut_down: state == "shut down",
            in_recovery: state == "in archive recovery",
            checkpoint: position("Latest checkpoint location:")?,
            redo: position("Latest checkpoint's REDO location:")?,
            timeline,
            newest_timeline: timeline.max(field("Min recovery ending loc's timeline:")?.parse().ok()?),
            consistent_at: position("Minimum recovery ending location:")?,
            limits: [limit("max_connections")?, limit("max_worker_processes")?, limit("max_locks_per_xact")?],
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clean_shutdown_of_a_primary_is_final() {
        let parse = |state: &str| {
            Control::parse(&format!(
                "Database cluster state:               {state}\n\
                 Latest checkpoint location:           1/20\n\
                 Latest checkpoint's REDO location:    0/10\n\
                 Latest checkpoint's TimeLineID:       2\n\
                 Minimum recovery ending location:     0/30\n\
                 Min recovery ending loc's timeline:   3\n\
                 max_connections setting:              300\n\
                 max_worker_processes setting:         8\n\
                 max_locks_per_xact setting:           64\n"
            ))
        };
        let control = Control {
            shut_down: true,
            in_recovery: false,
            checkpoint: (1 << 32) + 0x20,
            redo: 0x10,
            timeline: 2,
            newest_timeline: 3,
            consistent_at: 0x30,
            limits: [300, 8, 64],
        };
        assert_eq!(parse("shut down"), Some(control));
        assert_eq!(parse("in production"), Some(Control { shut_down: false, ..control }));
        assert_eq!(parse("shut down in recovery"), Some(Control { shut_down: false, ..control }));
        assert!(parse("in archive recovery").unwrap().in_recovery);
        assert_eq!(Control::parse(""), None);
    }
}
