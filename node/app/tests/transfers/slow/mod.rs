//! A member with a slow link, a slow disk or a wrong clock does no more harm than a dead one.
//!
//! The tests print times, but check only outcomes and their order.

mod storage;
mod sync;

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::process::Command;

use quartet_test_support::Cluster;
use quartet_test_support::installed::{run, tests_folder};

/// The member behind the link.
const FAR: usize = 2;

/// The disk and the clock of a member. The file has the three numbers of `host.c`.
struct Host(File);

impl Host {
    /// Takes effect at the next start of each member.
    fn of_each(cluster: &mut Cluster) -> Vec<Self> {
        let folder = cluster.folder().to_owned();
        let library = folder.join("host.so");
        let source = tests_folder("transfers").join("slow/host.c");
        run(Command::new("cc").args(["-std=gnu2x", "-shared", "-fPIC", "-o"]).arg(&library).arg(source));

        let mut hosts = Vec::new();
        for (ordinal, member) in cluster.members.iter_mut().enumerate() {
            let path = folder.join(format!("host-{ordinal}"));
            member.command.env("LD_PRELOAD", &library).env("HOST_FAULTS", &path);

            std::fs::write(&path, [0; 3 * size_of::<i64>()]).unwrap();
            hosts.push(Self(File::options().read(true).write(true).open(path).unwrap()));
        }
        hosts
    }

    fn delay_syncs(&self, delay_ms: i64) {
        self.0.write_all_at(&delay_ms.to_ne_bytes(), 0).unwrap();
    }

    fn syncs(&self) -> u64 {
        let mut count = [0; size_of::<u64>()];
        self.0.read_exact_at(&mut count, 2 * size_of::<i64>() as u64).unwrap();
        u64::from_ne_bytes(count)
    }

    fn shift_clock(&self, seconds: i64) {
        self.0.write_all_at(&seconds.to_ne_bytes(), size_of::<i64>() as u64).unwrap();
    }
}
