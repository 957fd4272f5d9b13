//! Starts and stops the instances of each generation of shards.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use quartet_client::moves::{Layout, shard_id, shard_name};
use quartet_postgres::{Inputs, Options, Programs, RunError, Supervisor};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::dev::{DRAIN, address, folder, peers};

pub(super) struct Instances {
    pub(super) data: PathBuf,
    pub(super) per_shard: u16,
    /// The version of the spec, and the folder of its programs.
    pub(super) programs: (String, Option<PathBuf>),
    pub(super) inputs: watch::Sender<Inputs>,
    pub(super) running: BTreeMap<u32, Running>,
}

pub(super) struct Running {
    pub(super) options: Vec<Options>,
    stops: watch::Sender<u32>,
    tasks: JoinSet<Result<(), RunError>>,
}

pub(super) fn instance_folder(data: &Path, generation: u32, shard: u16, ordinal: u16) -> PathBuf {
    data.join(format!("{}-{ordinal}", shard_name(shard_id(generation, shard))))
}

/// Two for the topology, which uses those of generation 0. Then two for each instance: PostgreSQL and its manager.
pub(super) fn ports(data: &Path, layout: &Layout, per_shard: u16) -> anyhow::Result<BTreeMap<u16, String>> {
    let own = if layout.generation == 0 {
        data.to_owned()
    } else {
        folder(instance_folder(data, layout.generation, 0, 0))?
    };
    peers(&own, 2 + 2 * layout.shards * per_shard)
        .context("spec.shards and spec.replicasPerShard do not fit the data")
}

impl Instances {
    /// Unless they run already.
    pub(super) fn start(&mut self, layout: &Layout) -> anyhow::Result<()> {
        if self.running.contains_key(&layout.generation) {
            return Ok(());
        }
        let bin_dir = if layout.version == self.programs.0 {
            self.programs.1.clone()
        } else {
            Some(
                Programs::of_version(None, &layout.version)
                    .context("a move needs both versions; add the other to PATH")?,
            )
        };
        let ports = ports(&self.data, layout, self.per_shard)?;
        let mut running =
            Running { options: Vec::new(), stops: watch::Sender::new(0), tasks: JoinSet::new() };
        for number in 0..layout.shards * self.per_shard {
            let (shard, ordinal) = (number / self.per_shard, number % self.per_shard);
            let listen = address(&ports, 2 + 2 * number)?;
            let own = folder(instance_folder(&self.data, layout.generation, shard, ordinal))?;
            let options = Options {
                security: quartet_security::Security::default(),
                backups: quartet_backup::Backups::default(),
                shard: shard_id(layout.generation, shard),
                ordinal: ordinal.into(),
                address: listen.to_string(),
                listen,
                data: folder(own.join("data"))?,
                run_dir: folder(own.join("run"))?,
                log: Some(own.join("log")),
                bin_dir: bin_dir.clone(),
                http: address(&ports, 3 + 2 * number)?,
                admin: None,
                drain_timeout: DRAIN,
            };
            let (inputs, stops) = (self.inputs.subscribe(), running.stops.subscribe());
            running.tasks.spawn(quartet_postgres::run(options.clone(), inputs, Supervisor::System, stops));
            running.options.push(options);
        }
        self.running.insert(layout.generation, running);
        Ok(())
    }

    /// Fails if an instance has failed.
    pub(super) fn check(&mut self) -> anyhow::Result<()> {
        for ended in self.running.values_mut().filter_map(|running| running.tasks.try_join_next()) {
            ended??;
        }
        Ok(())
    }

    /// Without a handover, because all instances of a shard stop.
    pub(super) async fn stop(&mut self, is_meant: impl Fn(u32) -> bool) -> anyhow::Result<()> {
        let meant: Vec<_> = self.running.extract_if(.., |generation, _| is_meant(*generation)).collect();
        for (_, running) in &meant {
            running.stops.send_replace(2);
        }
        for (_, running) in meant {
            running.tasks.join_all().await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    pub(super) fn remove(&self, layout: &Layout) -> anyhow::Result<()> {
        for number in 0..layout.shards * self.per_shard {
            let own = instance_folder(
                &self.data,
                layout.generation,
                number / self.per_shard,
                number % self.per_shard,
            );
            if own.exists() {
                std::fs::remove_dir_all(&own).with_context(|| format!("cannot remove {}", own.display()))?;
            }
        }
        Ok(())
    }
}
