//! The step that restores the shard's first data. For a standby, it lasts until the promotion.

use quartet_topology::message::Duty;
use tokio::sync::watch;

use super::{CHECK_INTERVAL, Manager, StepError};
use crate::archive::Instance;
use crate::restore::Restorer;
use crate::volume::RESTORED;

const NO_SETTINGS: &str =
    "The volume has the data of a standby. Create the resource with its spec.restore, including follow";

impl Manager {
    pub(super) fn must_restore(&self) -> bool {
        let options = &self.parts.options;
        let is_wanted = options.backups.restore().is_some() || options.backups.standby().is_some();
        is_wanted && !crate::moves::is_moved(options.shard) || self.parts.restore.is_standby()
    }

    /// Tries until it succeeds, or another instance turns out to have the shard's data.
    pub(super) async fn restore(&mut self) -> Result<(), StepError> {
        let parts = &self.parts;
        let restorer = Restorer {
            state: parts.restore.clone(),
            instance: Instance {
                programs: parts.programs.clone(),
                children: parts.children.clone(),
                local: parts.local.clone(),
                data: parts.volume.root().join(RESTORED),
            },
            fence: parts.fence.clone(),
            inputs: parts.inputs.clone(),
            replaying: watch::Sender::new(0),
        };
        tokio::select! {
            () = Box::pin(restorer.run()) => {}
            ended = Box::pin(self.stay_current()) => return ended,
        }
        drop(restorer);

        self.parts.volume.flush().await?;
        self.parts.volume.activate(RESTORED)?;
        tracing::info!("restored the shard's first instance");
        Ok(())
    }

    /// Keeps the reserve, the configuration and the report up to date.
    async fn stay_current(&mut self) -> Result<(), StepError> {
        loop {
            let status = self.parts.status.borrow().clone();
            if matches!(status.assignment.duty(), Duty::Follow | Duty::Yield) {
                return Ok(());
            }
            self.check_space(&status).await;
            self.check_parameters().await?;
            self.configure(&status)?;
            self.update_facts();

            let lacks_settings =
                self.parts.restore.is_standby() && self.parts.options.backups.standby().is_none();
            self.message = lacks_settings.then(|| NO_SETTINGS.to_owned());
            self.publish(&status);
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}
