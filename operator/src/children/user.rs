//! The user and groups that a pod runs as.

use k8s_openapi::api::core::v1::{Container, PodSecurityContext, SeccompProfile, VolumeMount};
use quartet_crds::common::{CommonSpec, SecurityContext};

use super::pod::{installer, read_only, variable};
use crate::args::UserIds;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct User {
    /// Those that are None are left to the platform.
    ids: SecurityContext,
    is_in_image: bool,
}

impl User {
    /// `of_image`: the ID of the image's user and group.
    pub fn new(of_image: i64, common: &CommonSpec, default: UserIds) -> Self {
        let asked = common.security_context;
        let default = (default != UserIds::Platform).then(|| asked.run_as_user.unwrap_or(of_image));
        let ids = SecurityContext {
            run_as_user: asked.run_as_user.or(default),
            run_as_group: asked.run_as_group.or(default),
            fs_group: asked.fs_group.or(default),
        };
        Self { ids, is_in_image: ids.run_as_user == Some(of_image) }
    }

    pub(super) fn security_context(self) -> PodSecurityContext {
        PodSecurityContext {
            fs_group: self.ids.fs_group,
            fs_group_change_policy: Some("OnRootMismatch".to_owned()),
            run_as_group: self.ids.run_as_group,
            run_as_non_root: Some(true),
            run_as_user: self.ids.run_as_user,
            seccomp_profile: Some(SeccompProfile {
                type_: "RuntimeDefault".to_owned(),
                localhost_profile: None,
            }),
            ..PodSecurityContext::default()
        }
    }

    /// The [`installer`] for a database's container, in which the user must have this name: `initdb` fails without
    /// one, and MariaDB identifies its manager by it. If the image does not know the user, the installer writes a
    /// `passwd` file, and `main` mounts it.
    pub fn installer(self, name: &str, node_image: &str, main: &mut Container) -> Container {
        let mut installer = installer(node_image, main);
        if !self.is_in_image {
            installer.env = Some(vec![variable("QUARTET_USER_NAME", name)]);
            let file =
                VolumeMount { sub_path: Some("passwd".to_owned()), ..read_only("node", "/etc/passwd") };
            main.volume_mounts.get_or_insert_default().push(file);
        }
        installer
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn user(asked: &Value, default: UserIds) -> User {
        User::new(999, &serde_json::from_value(json!({"securityContext": asked})).unwrap(), default)
    }

    #[test]
    fn ids_come_from_the_spec_or_else_from_the_image_or_the_platform() {
        let all = json!({"runAsUser": 7, "runAsGroup": 0, "fsGroup": 8});
        for (asked, default, wanted) in [
            (json!({}), UserIds::Image, [Some(999); 3]),
            (json!({}), UserIds::Platform, [None; 3]),
            (json!({"runAsUser": 7}), UserIds::Image, [Some(7); 3]),
            (json!({"runAsUser": 7}), UserIds::Platform, [Some(7), None, None]),
            (json!({"fsGroup": 8}), UserIds::Image, [Some(999), Some(999), Some(8)]),
            (all, UserIds::Platform, [Some(7), Some(0), Some(8)]),
        ] {
            let context = user(&asked, default).security_context();
            assert_eq!([context.run_as_user, context.run_as_group, context.fs_group], wanted, "{asked}");
            assert_eq!(context.run_as_non_root, Some(true));
        }
    }

    #[test]
    fn only_a_user_that_the_image_may_not_know_gets_a_passwd_file() {
        for (asked, default, gets) in [
            (json!({}), UserIds::Image, false),
            (json!({"runAsUser": 999}), UserIds::Platform, false),
            (json!({}), UserIds::Platform, true),
            (json!({"runAsUser": 7}), UserIds::Image, true),
        ] {
            let mut main = Container::default();
            let installer = user(&asked, default).installer("mysql", "node", &mut main);
            assert_eq!((installer.env.is_some(), main.volume_mounts.is_some()), (gets, gets), "{asked}");
        }
    }
}
