//! Tests of the control loop with an API server in memory. The operator crashes, is rejected or conflicts with others
//! at every single request. The resource still reaches its desired state, and no operation runs twice.

pub(crate) mod api;
mod backup_options;
mod caches;
mod changes;
mod common_fields;
mod convergence;
mod copies;
mod earlier_pods;
mod expansion;
mod findings;
mod foreign_objects;
mod health;
mod histories;
mod late_secrets;
mod namespace;
mod open;
mod refusals;
mod resource;
mod running_backups;
mod serving;
mod standby;
mod summaries;
mod surroundings;
mod switchovers;
mod tokens;
mod tools;
mod toy;
mod versions;
