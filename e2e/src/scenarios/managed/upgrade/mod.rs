//! `helm upgrade` from an earlier commit: of running resources, and of resources that are created again afterwards.

pub(super) mod recreated;
pub(super) mod running;

use anyhow::{Context, Result};

use crate::cluster::images::Images;
use crate::cluster::install;
use crate::earlier::{self, Earlier};
use crate::paths::Paths;
use crate::progress::Progress;
use crate::stage::Stage;

struct Upgrade<'a> {
    stage: &'a Stage,
    paths: Paths,
    old_images: Images,
    new_images: &'a Images,
}

impl<'a> Upgrade<'a> {
    /// Installs the earlier operator for the work, which calls [`Self::install_current`].
    async fn during(stage: &'a Stage, work: impl AsyncFnOnce(&Self) -> Result<()>) -> Result<()> {
        let paths = Paths::find()?;
        let new_images = stage.images.as_ref().context("needs the images of a kind cluster")?;
        let from = earlier::release();
        let earlier = Earlier::build(&paths, &from).await?;
        let [operator, node] = earlier.images(&paths).await?;
        // The images of the databases contain nothing of Quartet.
        let old_images = Images { operator, node, ..new_images.clone() };
        let upgrade = Self { stage, paths, old_images, new_images };

        let upgraded = async {
            upgrade.install_earlier(&earlier).await?;
            work(&upgrade).await
        };
        let upgraded = Box::pin(upgraded).await;
        if upgraded.is_err() {
            // Later scenarios need it.
            upgrade.install_current().await.context("install the current operator again")?;
        }
        upgraded.with_context(|| format!("from commit {from}"))
    }

    /// It watches only the scenario's namespace, so that it does not downgrade other resources.
    async fn install_earlier(&self, earlier: &Earlier) -> Result<()> {
        let namespace = format!("watchNamespace={}", self.stage.namespace);
        install::helm(&self.paths, &earlier.chart(), &self.old_images, &["--set-string", &namespace]).await
    }

    async fn install_current(&self) -> Result<()> {
        install::operator(&self.paths, &Progress::default(), &self.stage.client, self.new_images).await
    }
}
