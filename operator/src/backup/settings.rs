//! Builds the members' files from the spec and its Secrets.

use quartet_client::{
    additions,
    backup::{
        BACKUP_FILE, Bucket, DEFAULT_REGION, RESTORE_FILE, Restore, Target,
        options::{ExtendedTarget, OptionsFile, TargetOptions},
    },
    security::CA,
};
use quartet_crds::{common::BackupBucket, conditions::Reason};
use quartet_security::certificate;
use reqwest::Url;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::{OPTIONS_FILE, Seen, View, egress, options};
use crate::{
    children::{
        hash,
        secrets::{text, value},
    },
    names,
    plan::{Object, Plan},
    reconcile::Fault,
    security::{Files, planned},
    spec::faults::fault,
};

/// Enough of the UID to tell resources of the same name apart.
const UID_CHARS: usize = 8;

/// None without `spec.backup`.
pub(super) fn target(view: &View<'_>, seen: &Seen) -> Option<Result<ExtendedTarget, Fault>> {
    let spec = view.spec.backup.as_ref()?;
    let options = options::of(spec);
    let changed = (options != TargetOptions::default()).then(|| json!(options).to_string());
    let added = options::additions(view).text();

    Some(bucket("spec.backup", &spec.s3, view, seen).map(|(s3, revision)| {
        let target = Target {
            revision: hash([revision, spec.keep.to_string()].into_iter().chain(changed).chain(added)),
            s3,
            kind: view.kind.to_owned(),
            cluster: view.folder(),
            keep: u16::try_from(spec.keep).unwrap_or(u16::MAX),
        };
        ExtendedTarget { target, options }
    }))
}

/// With a text that changes with the bucket, and contains no key.
pub(super) fn bucket(
    field: &str,
    spec: &BackupBucket,
    view: &View<'_>,
    seen: &Seen,
) -> Result<(Bucket, String), Fault> {
    let (field, name) = (format!("{field}.s3.secretRef"), &spec.secret_ref.name);
    let wrong = |reason, what: String| fault(&field, reason, format!("Secret \"{name}\" {what}"));
    let secret = seen.secrets.get(name);
    if secret.is_none() && !spec.secret_ref.is_absent() {
        return Err(wrong(Reason::SecretNotFound, "not found".into()));
    }
    let files = secret.map_or_default(Files::of);
    let optional = |key: &str| match files.get(key).map(str::trim) {
        Some(word) if !word.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Err(wrong(Reason::SecretInvalid, format!("has spaces or other than ASCII characters in {key}")))
        }
        word => Ok(word.map(str::to_owned)),
    };
    let has_keys = optional("AWS_ACCESS_KEY_ID")?.or(optional("AWS_SECRET_ACCESS_KEY")?).is_some();
    let uses_role = !has_keys && (secret.is_none() || view.spec.service_account_name.is_some());
    let required = |key: &str| {
        let value = optional(key)?.or(uses_role.then(String::new));
        value.ok_or_else(|| wrong(Reason::SecretNotFound, format!("has no {key}")))
    };
    let mut region = optional("AWS_REGION")?.or(optional("AWS_DEFAULT_REGION")?);
    let mut given = optional("AWS_ENDPOINT_URL_S3")?.or(optional("AWS_ENDPOINT_URL")?);
    // With a role, members take the defaults from their environment.
    if !uses_role {
        let region = region.get_or_insert_with(|| DEFAULT_REGION.into());
        given.get_or_insert_with(|| format!("https://s3.{region}.amazonaws.com"));
    }
    let endpoint = given.map(|given| {
        let allowed = "needs an AWS_ENDPOINT_URL like https://HOST or http://HOST:PORT, without a path";
        origin(&given).ok_or_else(|| wrong(Reason::SecretInvalid, allowed.into()))
    });
    let ca = files.get(CA).map(str::to_owned);
    if ca.as_deref().is_some_and(|ca| certificate::read(ca).is_none()) {
        return Err(wrong(Reason::SecretInvalid, format!("has no certificate in PEM format in {CA}")));
    }
    let bucket = Bucket {
        endpoint: endpoint.transpose()?.unwrap_or_default(),
        region: region.unwrap_or_default(),
        bucket: spec.bucket.trim().to_owned(),
        prefix: folders(&spec.prefix).collect::<Vec<_>>().join("/"),
        access_key_id: required("AWS_ACCESS_KEY_ID")?,
        secret_access_key: required("AWS_SECRET_ACCESS_KEY")?,
        session_token: optional("AWS_SESSION_TOKEN")?,
        ca,
    };
    let is_virtual = options::style(spec).virtual_host;
    if is_virtual && Url::parse(&bucket.endpoint).is_ok_and(|url| url.domain().is_none()) {
        let why = "has an IP address in AWS_ENDPOINT_URL, but addressing: virtualHost needs a host name";
        return Err(wrong(Reason::SecretInvalid, why.into()));
    }

    let metadata = secret.map_or_default(|secret| secret.metadata.clone());
    let addressing = if is_virtual { " virtualHost" } else { "" };
    let revision = format!("{bucket:?} {:?} {:?}{addressing}", metadata.uid, metadata.resource_version);
    Ok((bucket, revision))
}

/// None if the URL has more than a scheme, a host and a port.
fn origin(url: &str) -> Option<String> {
    let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"))?;
    Some(url.origin().ascii_serialization()).filter(|origin| url.as_str() == format!("{origin}/"))
}

/// Only characters that mean the same in a URL, a key and the settings of a tool.
pub(super) fn faults(view: &View<'_>) -> Vec<Fault> {
    let is_plain = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_')
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter))
    };
    let backup = view.spec.backup.iter().map(|it| ("spec.backup", &it.s3));
    let mut found = Vec::new();
    for (field, s3) in backup.chain(view.restore().map(|it| ("spec.restore", &it.s3))) {
        if s3.secret_ref.is_absent() && view.spec.service_account_name.is_none() {
            let message = "is required, unless spec.serviceAccountName names an account with a cloud role";
            found.push(fault(format!("{field}.s3.secretRef"), Reason::SpecInvalid, message));
        }
        if !is_plain(s3.bucket.trim()) {
            let message = "must be the name of a bucket: letters, digits, '.', '_' and '-'";
            found.push(fault(format!("{field}.s3.bucket"), Reason::SpecInvalid, message));
        }
        if options::style(s3).virtual_host && s3.bucket.contains(|letter: char| letter.is_ascii_uppercase()) {
            let message =
                "must be in lower case with addressing: virtualHost, because it is part of a host name";
            found.push(fault(format!("{field}.s3.bucket"), Reason::SpecInvalid, message));
        }
        if !folders(&s3.prefix).all(is_plain) {
            let message =
                "may contain letters, digits, '/', '_', '.' and '-'; no folder may begin with '.' or '-'";
            found.push(fault(format!("{field}.s3.prefix"), Reason::SpecInvalid, message));
        }
    }
    found
}

fn folders(prefix: &str) -> impl Iterator<Item = &str> {
    prefix.trim().split('/').filter(|folder| !folder.is_empty())
}

/// Writes the files into the members' Secret, and lets the pods reach the buckets.
pub(super) fn add<Call>(
    plan: &mut Plan<Call>,
    view: &View<'_>,
    target: Option<ExtendedTarget>,
    restore: Option<Restore>,
) {
    let buckets = target.iter().map(|it| &it.target.s3).chain(restore.iter().map(|it| &it.s3));
    let rules = egress::rules(view, &buckets.collect::<Vec<_>>());
    for child in plan.apply.iter_mut().filter(|_| !rules.is_empty()) {
        let Object::NetworkPolicy(policy) = &mut child.object else { continue };
        policy.spec.get_or_insert_default().egress.get_or_insert_default().extend(rules.clone());
    }

    // Remove after 0.8. A member of 0.7.0 reads the two files one after the other. If the first came and the second went
    // in between, it would find no target, and PostgreSQL would stop keeping the WAL for the archive.
    let without_options = target.as_ref().filter(|target| target.options == TargetOptions::default());
    let backup_file = without_options.map(|extended| json!(extended.target));

    let extended = OptionsFile {
        backup: target,
        restore: view.restore().map_or_default(|spec| options::style(&spec.s3)),
    };
    let files = [
        (BACKUP_FILE, backup_file),
        (RESTORE_FILE, restore.map(|it| json!(it))),
        (OPTIONS_FILE, (extended != OptionsFile::default()).then(|| json!(extended))),
    ];
    if let Some(admin) = planned(plan, &names::admin(&view.parent.name)) {
        let files =
            files.into_iter().filter_map(|(name, file)| Some((name.to_owned(), text(&file?.to_string()))));
        let added =
            options::additions(view).text().map(|content| (additions::FILE.to_owned(), text(&content)));
        admin.data.get_or_insert_default().extend(files.chain(added));
    }
}

impl View<'_> {
    /// The only folder that this resource writes to.
    fn folder(&self) -> String {
        format!("{}-{}", self.parent.name, self.parent.uid.get(..UID_CHARS).unwrap_or(&self.parent.uid))
    }

    /// The last valid settings for backups. An adopted Secret has those of another resource.
    /// A Secret that 0.7.0 or an earlier release has written may have only the [`BACKUP_FILE`].
    pub(super) fn last_target(&self) -> Option<ExtendedTarget> {
        let extended = self.live::<OptionsFile>(OPTIONS_FILE).and_then(|file| file.backup);
        let last = extended.or_else(|| self.live::<Target>(BACKUP_FILE).map(ExtendedTarget::from));
        last.filter(|last| last.target.cluster == self.folder())
    }

    /// The file that the members have now.
    pub(super) fn live<T: DeserializeOwned>(&self, file: &str) -> Option<T> {
        serde_json::from_slice(&value(self.members.secret.as_ref()?, file)?.0).ok()
    }
}
