//! ACLs describe what `public` decides, and change nothing. One is accepted if it is true.

use s3s::{S3Request, S3Result, dto, s3_error};

use super::buckets::owner;
use super::{Api, headers, name};

const EVERYONE: &str = "http://acs.amazonaws.com/groups/global/AllUsers";

fn grants(is_public: bool) -> Vec<dto::Grant> {
    let grant = |kind, dto::Owner { id, display_name }, uri, permission| dto::Grant {
        grantee: Some(dto::Grantee {
            type_: dto::Type::from_static(kind),
            id,
            display_name,
            uri,
            email_address: None,
        }),
        permission: Some(dto::Permission::from_static(permission)),
    };
    let mut grants = vec![grant("CanonicalUser", owner(), None, "FULL_CONTROL")];
    grants.extend(is_public.then(|| grant("Group", dto::Owner::default(), Some(EVERYONE.into()), "READ")));
    grants
}

/// Whether a request asks for `public-read`, by that name or by its grants.
fn asks_public(canned: Option<&str>, document: Option<dto::AccessControlPolicy>) -> S3Result<bool> {
    let meaning = |it: &dto::Grant| (it.permission.clone(), it.grantee.clone().map(|it| (it.id, it.uri)));
    let known: Vec<_> = grants(true).iter().map(meaning).collect();
    let asked: Vec<_> = document.and_then(|it| it.grants).iter().flatten().map(meaning).collect();
    if asked.iter().any(|grant| !known.contains(grant)) || (canned.is_none() && !asked.contains(&known[0])) {
        return Err(s3_error!(NotImplemented, "only the grants of private and public-read are supported"));
    }
    Ok(canned == Some("public-read") || asked.contains(&known[1]))
}

impl Api {
    /// Without a key, the ACL is that of the bucket.
    pub(super) async fn check_acl(&self, is_public: bool, bucket: &str, key: Option<&str>) -> S3Result {
        let found = if is_public || key.is_some() {
            self.is_public(bucket, key).await?
        } else {
            self.is_partly_public(bucket).await?
        };
        if found == is_public {
            return Ok(());
        }
        Err(s3_error!(
            NotImplemented,
            "an ACL cannot change what is public; use publicRead in s3.buckets, or a bucket policy"
        ))
    }

    pub(super) async fn bucket_acl(
        &self,
        request: S3Request<dto::GetBucketAclInput>,
    ) -> S3Result<dto::GetBucketAclOutput> {
        self.bucket(&request.input.bucket).await?;
        let grants = Some(grants(self.is_public(&request.input.bucket, None).await?));
        Ok(dto::GetBucketAclOutput { grants, owner: Some(owner()) })
    }

    pub(super) async fn object_acl(
        &self,
        request: S3Request<dto::GetObjectAclInput>,
    ) -> S3Result<dto::GetObjectAclOutput> {
        let dto::GetObjectAclInput { bucket, key, version_id, .. } = request.input;
        headers::check_version(version_id.as_deref())?;
        self.object(&name(&bucket, &key)?).await?;
        let grants = Some(grants(self.is_public(&bucket, Some(&key)).await?));
        Ok(dto::GetObjectAclOutput { grants, owner: Some(owner()), request_charged: None })
    }

    pub(super) async fn set_bucket_acl(
        &self,
        request: S3Request<dto::PutBucketAclInput>,
    ) -> S3Result<dto::PutBucketAclOutput> {
        let dto::PutBucketAclInput { bucket, acl, access_control_policy, .. } = request.input;
        self.bucket(&bucket).await?;
        let is_public = asks_public(acl.as_ref().map(dto::BucketCannedACL::as_str), access_control_policy)?;
        self.check_acl(is_public, &bucket, None).await?;
        Ok(dto::PutBucketAclOutput {})
    }

    pub(super) async fn set_object_acl(
        &self,
        request: S3Request<dto::PutObjectAclInput>,
    ) -> S3Result<dto::PutObjectAclOutput> {
        let dto::PutObjectAclInput { bucket, key, version_id, acl, access_control_policy, .. } =
            request.input;
        headers::check_version(version_id.as_deref())?;
        self.object(&name(&bucket, &key)?).await?;
        let is_public = asks_public(acl.as_ref().map(dto::ObjectCannedACL::as_str), access_control_policy)?;
        self.check_acl(is_public, &bucket, Some(&key)).await?;
        Ok(dto::PutObjectAclOutput::default())
    }
}
