//! Backups and retention of any kind under faults of the bucket. The kind's test then restores all that are listed.

use std::path::Path;

use futures::TryStreamExt;
use quartet_backup::{Chosen, Restore, Target, catalog};
use quartet_client::admin::MemberClient;
use quartet_client::backup::{LATEST, Report};
use quartet_test_support::{sized, until};

use crate::bucket::{Server, checked, set_target, start_backup};
use crate::faulty_bucket::{Fault, FaultyBucket};

pub(crate) struct Run<'a> {
    pub(crate) server: &'a Server,
    pub(crate) proxy: &'a FaultyBucket,
    pub(crate) member: MemberClient,
    /// Where the member reads its settings.
    pub(crate) folder: &'a Path,
    pub(crate) target: Target,
    pub(crate) random: fastrand::Rng,
}

impl Run<'_> {
    /// `change` writes to the cluster and returns all its data. Returns the listed backups, each with its data.
    pub(crate) async fn back_up<T>(&mut self, mut change: impl AsyncFnMut() -> T) -> [(Restore, T); 2] {
        let proxy = self.proxy;
        proxy.rules().object_lock = true;
        self.use_token("first");
        change().await;
        proxy.scatter(&Fault::ALL, 14, &mut self.random);
        let first = start_backup(&self.member, &self.target).await;
        proxy.has_recovered().await;
        self.lists_after(&first, &[&first]).await;

        let of_second = change().await;
        let second = self.start_until_manifest().await;
        proxy.rules().expired_tokens.insert("first".into());
        proxy.rules().always = None;
        self.use_token("second");
        self.lists_after(&second, &[&second, &first]).await;

        let of_third = change().await;
        proxy.rules().refuses_deletes = true;
        let third = start_backup(&self.member, &self.target).await;
        let refused = self.lists_after(&third, &[&third, &second, &first]).await.checks.retention_error;
        assert!(refused.as_ref().is_some_and(|why| why.contains("AccessDenied")), "{refused:?}");

        change().await;
        let fourth = self.start_until_manifest().await;
        let piece = self.damage(&fourth).await;
        proxy.rules().refuses_deletes = false;
        proxy.scatter(
            &[&Fault::ALL[..], &[Fault::Page(200), Fault::Page(404)]].concat(),
            22,
            &mut self.random,
        );
        proxy.rules().always = None;
        proxy.has_recovered().await;
        let checks = self.lists_after(&fourth, &[&third, &second]).await.checks;
        assert!(checks.damaged[&fourth].contains(&piece) && checks.retention_error.is_none(), "{checks:?}");
        let refusal = catalog::find(&self.server.prefix(), &self.restore(LATEST)).await.err().unwrap();
        assert!(refusal.to_string().ends_with(&format!("Choose one of: {third}, {second}")), "{refusal}");
        self.member.checked_backups(false).await.unwrap();
        [(self.restore(&third), of_third), (self.restore(&second), of_second)]
    }

    /// Wait for [`FaultyBucket::has_recovered`] afterwards.
    pub(crate) fn disturb_restore(&mut self) {
        let faults = self.random.choose_multiple(Fault::ALL, sized(2, Fault::ALL.len()));
        self.proxy.scatter(&faults, faults.len() + 2, &mut self.random);
    }

    fn restore(&self, name: &str) -> Restore {
        let chosen = Some(Chosen { backup: name.into(), point: None, at: jiff::Timestamp::now() });
        Restore { s3: self.proxy.s3.clone(), chosen, ..self.server.restore(&self.target.kind, name) }
    }

    fn use_token(&mut self, token: &str) {
        (self.target.revision, self.target.s3.session_token) = (token.into(), Some(token.into()));
        set_target(self.folder, &self.target);
    }

    /// The backup has all its pieces, and goes on when the fault in `always` is removed.
    async fn start_until_manifest(&self) -> String {
        self.proxy.rules().always = Some(("manifest.json".into(), Fault::Unavailable));
        let name = start_backup(&self.member, &self.target).await;
        let has_come = async || (self.proxy.count(&["PUT", &name, "manifest.json"]) > 0).then_some(());
        until("the pieces are written", has_come).await;
        name
    }

    /// Returns the piece.
    async fn damage(&mut self, name: &str) -> String {
        let folder = self.server.prefix().child(&self.target.cluster).child(name);
        let mut pieces: Vec<_> = folder.list().try_collect().await.unwrap();
        pieces.retain(|(piece, bytes)| piece.contains('/') && *bytes > 0);
        let (piece, _) = self.random.choice(pieces).unwrap();
        let mut content = folder.get(&piece).await.unwrap().to_vec();
        *self.random.choice(&mut content).unwrap() ^= 1;
        folder.put(&piece, content).await.unwrap();
        piece
    }

    async fn lists_after(&self, name: &str, wanted: &[&String]) -> Report {
        let ended = async || self.member.backups().await.ok()?.ended.filter(|it| it.name == name);
        assert_eq!(until("the backup ends", ended).await.error, None);
        let found = checked(&self.member).await;
        let listed: Vec<_> = found.catalog.iter().flat_map(|it| &it.backups).map(|it| &it.name).collect();
        assert!(listed == wanted && found.checks.verified.keys().rev().eq(listed), "{found:?}");
        found
    }
}
