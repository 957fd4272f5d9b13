//! Keeps a copy of a cluster apart from the original. The copy's volumes and restored settings contain the original's
//! addresses, keys and certificates.

use std::borrow::Cow;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

/// In a mounted folder: the namespace that its other files were written for.
pub const FILE: &str = "quartet.namespace";

static OWN: OnceLock<String> = OnceLock::new();

/// Sets the namespace of this process. Returns when no folder in `mounts` is for another one.
pub async fn enter(namespace: String, mounts: &Path) -> io::Result<()> {
    let (own, mut reported) = (OWN.get_or_init(|| namespace), None);
    while let Some(folder) = foreign_folder(own, mounts)? {
        if reported.as_ref() != Some(&folder) {
            tracing::warn!("{} is from another namespace; waiting for the operator", folder.display());
            reported = Some(folder);
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    Ok(())
}

/// Replaces the namespace in `POD.SERVICE.NAMESPACE.svc:PORT` with that of this process. A path may follow.
pub fn local(address: &str) -> Cow<'_, str> {
    OWN.get().and_then(|own| moved(address, own)).map_or(Cow::Borrowed(address), Cow::Owned)
}

fn moved(address: &str, own: &str) -> Option<String> {
    let (host, rest) = address.split_once(':')?;
    let (name, namespace) = host.strip_suffix(".svc")?.rsplit_once('.')?;
    (namespace != own).then(|| format!("{name}.{own}.svc:{rest}"))
}

fn foreign_folder(own: &str, mounts: &Path) -> io::Result<Option<PathBuf>> {
    for entry in std::fs::read_dir(mounts)? {
        let folder = entry?.path();
        match std::fs::read_to_string(folder.join(FILE)) {
            Ok(namespace) if namespace.trim() != own => return Ok(Some(folder)),
            Err(error) if folder.is_dir() && error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_namespace_of_a_member_is_replaced() {
        for (address, expected) in [
            ("prod-0.prod-members.prod.svc:8101", Some("prod-0.prod-members.copy.svc:8101")),
            ("a-0.a.svc.svc:1/b.prod.svc:2", Some("a-0.a.copy.svc:1/b.prod.svc:2")),
            ("a-0.a.copy.svc:1", None),
            ("127.0.0.1:1/a.prod.svc:2", None),
            ("[::1]:1", None),
        ] {
            assert_eq!(moved(address, "copy").as_deref(), expected);
        }
    }
}
