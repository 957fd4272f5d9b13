//! A folder for `--tls`, which a test changes as the operator would.

use std::path::{Path, PathBuf};

use jiff::{SignedDuration, Timestamp};
use quartet_security::Mode;
use quartet_security::certificate::Pair;

use crate::until;

const DAY: SignedDuration = SignedDuration::from_hours(24);

pub struct Certificates {
    /// A link to the folder of the current revision, so that all files change at once.
    pub folder: PathBuf,
    pub mode: Mode,
    pub trusted: Vec<Pair>,
    pub own: Pair,
    revision: u32,
}

pub fn authority() -> Pair {
    Pair::authority(&uuid::Uuid::new_v4().to_string(), Timestamp::now(), DAY).unwrap()
}

pub fn issue(authority: &Pair) -> Pair {
    authority.issue(&["127.0.0.1".to_owned()].into(), Timestamp::now(), DAY).unwrap()
}

impl Certificates {
    pub fn new(within: &Path, mode: Mode) -> Self {
        let ca = authority();
        let mut new =
            Self { folder: within.join("tls"), mode, own: issue(&ca), trusted: vec![ca], revision: 0 };
        new.write();
        new
    }

    pub fn file(&self, name: &str) -> String {
        self.folder.join(name).display().to_string()
    }

    pub fn ca(&self) -> String {
        self.trusted.iter().map(|ca| ca.certificate.as_str()).collect()
    }

    fn write(&mut self) {
        self.revision += 1;
        let (folder, link) =
            (self.folder.with_extension(self.revision.to_string()), self.folder.with_extension("new"));
        std::fs::create_dir(&folder).unwrap();
        for (name, text) in [
            ("ca.crt", self.ca().as_str()),
            ("tls.crt", &self.own.certificate),
            ("tls.key", &self.own.key),
            ("mode", self.mode.as_str()),
            ("revision", &self.revision.to_string()),
        ] {
            std::fs::write(folder.join(name), text).unwrap();
        }
        // libpq refuses a key that others can read.
        std::fs::set_permissions(folder.join("tls.key"), std::os::unix::fs::PermissionsExt::from_mode(0o600))
            .unwrap();
        std::os::unix::fs::symlink(folder, &link).unwrap();
        std::fs::rename(link, &self.folder).unwrap();
    }

    /// Writes the files, and waits until the members with these HTTP addresses have them.
    pub async fn apply(&mut self, members: &[String]) {
        self.write();
        let (http, wanted) =
            (quartet_client::http().build().unwrap(), format!("revision=\"{}\"", self.revision));
        for member in members {
            until("a member has the new files", async || {
                let metrics =
                    http.get(format!("http://{member}/metrics")).send().await.ok()?.text().await.ok()?;
                metrics.contains(&wanted).then_some(())
            })
            .await;
        }
    }
}

/// Turns TLS on, and replaces the CA.
pub const STEPS: [fn(&mut Certificates); 6] = [
    |it| it.mode = Mode::Accept,
    |it| it.mode = Mode::Connect,
    |it| it.mode = Mode::Enabled,
    |it| it.trusted.push(authority()),
    |it| it.own = issue(&it.trusted[1]),
    |it| drop(it.trusted.remove(0)),
];
