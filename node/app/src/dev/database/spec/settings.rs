//! The settings and passwords of the router and of the instance managers.

use std::path::Path;

use anyhow::Context;
use quartet_client::additions::{self, Additions};
use quartet_client::database::{self, INTERNAL_USER, LEASE_PARAMETER};
use quartet_client::parameters;
use quartet_client::rights::{self, UserAccess};
use quartet_client::sharding::{self, Reads};
use quartet_postgres::Inputs;
use quartet_topology::client::Access;

use super::{Spec, User};

impl Spec {
    /// Settings for the router.
    pub(in crate::dev) fn settings(&self) -> sharding::Settings {
        sharding::Settings {
            shards: self.shards,
            topology: Vec::new(),
            routers: 1,
            users: self.owners().map(|user| user.name.clone()).collect(),
            tables: self.sharding.clone(),
            reference_tables: self.reference_tables.clone(),
            reads: Reads {
                from: self.reads.from,
                max_lag_ms: self.reads.max_lag.map_or(10_000, |lag| lag.ms),
                read_your_writes: self.reads.read_your_writes,
            },
        }
    }

    /// Settings for the instance managers.
    pub(in crate::dev::database) fn inputs(&self, access: &Access) -> Inputs {
        let entries = |user: &User| {
            let others = user.extra_rights().also_databases.into_iter().map(Some);
            let entry = |database| database::User { name: user.name.clone(), database, reads_only: false };
            std::iter::once(user.database.clone()).chain(others).map(entry).collect::<Vec<_>>()
        };
        let lease = self
            .failover
            .and_then(|failover| Some((LEASE_PARAMETER.to_owned(), failover.lease_duration?.ms.to_string())));
        let settings = database::Settings {
            name: self.name.clone(),
            instances: self.instances().into(),
            mode: self.replication.mode,
            apply_delay_ms: self.apply_delay_ms(),
            topology: access.members.clone(),
            databases: self.databases.clone(),
            users: self.owners().flat_map(entries).collect(),
            parameters: parameters::read(&self.parameters)
                .unwrap_or_default()
                .into_iter()
                .chain(lease)
                .collect(),
        };

        let passwords = self.users.iter().map(|user| (user.name.clone(), user.password.clone()));
        // Only used within this process.
        let internal = (INTERNAL_USER.to_owned(), access.token.clone());
        Inputs {
            settings,
            passwords: passwords.chain([internal]).collect(),
            token: access.token.clone(),
            additions: self.additions(),
        }
    }

    pub(super) fn owners(&self) -> impl Iterator<Item = &User> {
        self.users.iter().filter(|user| user.access == rights::Access::Owner)
    }

    fn additions(&self) -> Additions {
        let mut additions = Additions::default();
        for user in &self.users {
            additions.add_user(&user.name, UserAccess::new(user.database(), user.access, user.replication));
            additions.add_extra_rights(&user.name, user.extra_rights());
        }
        additions.import_accept = self.import.iter().flat_map(|import| import.accept.clone()).collect();
        additions.keep_change_streams = self.replication.keep_change_streams;
        additions
    }

    pub(in crate::dev::database) fn write_passwords(&self, folder: &Path) -> anyhow::Result<()> {
        let failed = || format!("cannot write passwords into {}", folder.display());
        std::fs::create_dir_all(folder).with_context(failed)?;

        let additions = self.additions().text().unwrap_or_else(|| "{}".into());
        std::fs::write(folder.join(additions::FILE), additions).with_context(failed)?;

        self.users
            .iter()
            .try_for_each(|user| std::fs::write(folder.join(&user.name), &user.password).with_context(failed))
    }
}
