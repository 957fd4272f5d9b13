//! Shared by the instance managers of MariaDB, HAProxy and PostgreSQL, and by the router: child processes of a pod, files
//! on a volume, and settings that can change at any time. Does not decide which server runs.

mod children;
pub mod files;
mod oom;
pub mod procfs;
mod shutdown;
pub mod state;

pub use children::Children;
pub use oom::OomKills;
pub use shutdown::Shutdown;

/// Syncs the whole file system that contains `path`.
pub fn sync_file_system(path: &std::path::Path) -> std::io::Result<()> {
    cfg_select! {
        target_os = "linux" => Ok(rustix::fs::syncfs(std::fs::File::open(path)?)?),
        // For `dev`. These systems sync all file systems, and report no errors.
        _ => std::fs::metadata(path).map(|_| rustix::fs::sync()),
    }
}
