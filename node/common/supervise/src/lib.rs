//! Shared by the instance managers of MariaDB, HAProxy and PostgreSQL, and by the router: child processes of a pod, and
//! settings that can change at any time. Does not decide which server runs.

mod children;
pub mod files;
pub mod procfs;

pub use children::Children;
