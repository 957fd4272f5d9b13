//! The MariaDB server: configuration, process, logs and status.

mod component;
pub mod config;
pub(crate) mod damage;
mod details;
mod first_group;
pub(crate) mod id;
pub(crate) mod install;
pub mod installed;
pub(crate) mod kept;
mod logs;
mod lost_vote;
pub mod notified;
mod output;
mod process;
pub(crate) mod provider;
pub mod recovered;
mod recovery;
pub mod scripts;
pub(crate) mod sizes;
pub(crate) mod slow_log;
pub mod sql;
pub mod status;
pub(crate) mod table_names;
pub(crate) mod transfer_port;
pub mod upgrade;
pub(crate) mod votes;

pub use component::{ComponentError, server_name};
pub use install::{InstallError, install};
pub use logs::CatchUp;
pub use process::{Ended, Server, SpawnError};
pub use quartet_supervise::{Children, procfs};
pub use recovery::{Recovery, RecoveryError};

/// File name of the server's configuration, in the same directory as the socket.
pub const CONFIG: &str = "my.cnf";
pub const PROGRAM: &str = "/usr/sbin/mariadbd";
