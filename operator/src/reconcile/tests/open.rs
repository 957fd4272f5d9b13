//! A new resource needs a token. One that is open stays open until its spec chooses.

use quartet_client::{
    findings,
    security::{self, TOKENS, Tokens},
};
use serde_json::{Value, json};

use super::namespace::{CORE, Namespace};

impl Namespace {
    fn tokens(&self) -> Tokens {
        serde_json::from_str(&self.file(TOKENS).unwrap()).unwrap()
    }

    fn has_token_secret(&self) -> bool {
        self.api.get(&format!("{CORE}/secrets/demo-token-app")).is_some()
    }

    async fn set_auth(&self, auth: Value) {
        self.change(&json!({"spec": {"auth": null}}));
        self.change(&json!({"spec": {"auth": auth}}));
        self.settle().await;
    }
}

/// Both kinds as an upgrade finds them: the members are open, and the spec has no `auth`.
async fn open_without_auth() -> [Namespace; 2] {
    let open = json!({"auth": {"open": true}});
    let both = [Namespace::serving_sync(&open).await, Namespace::serving_storage(&open).await];
    for namespace in &both {
        assert!(namespace.tokens().open && !namespace.has_token_secret());
        assert!(namespace.condition("Degraded").starts_with("Healthy"));
        namespace.set_auth(Value::Null).await;
    }
    both
}

#[tokio::test]
async fn the_shortest_manifest_has_a_token_and_tls() {
    let [_, storage, galera, sharded] = Namespace::of_each_kind(&json!({"tls": {}})).await;
    for namespace in [&storage, &galera, &sharded] {
        namespace.settle().await;
        assert_eq!(namespace.file(security::MODE).as_deref(), Some("enabled"), "{}", namespace.path);
    }

    let tokens = storage.tokens();
    assert!(!tokens.open && tokens.tokens.len() == 1 && storage.has_token_secret());
    assert!(!galera.has_token_secret() && !sharded.has_token_secret());
}

#[tokio::test]
async fn an_open_resource_stays_open_and_ready_and_says_so_until_its_spec_chooses() {
    for mut namespace in open_without_auth().await {
        let degraded = namespace.condition("Degraded");
        assert!(degraded.starts_with("Unauthenticated") && degraded.contains("demo-token-app"), "{degraded}");
        assert_eq!(namespace.api.get(&namespace.path).unwrap()["status"]["problem"], "Unauthenticated");
        assert!(namespace.is_ready() && namespace.tokens().open && namespace.has_token_secret());

        namespace.pass_minutes(1);
        assert!(namespace.round().await, "a steady state writes");

        namespace.api.remove(&format!("{CORE}/secrets/demo-admin"));
        namespace.settle().await;
        assert!(namespace.tokens().open, "a new admin token has locked out the clients");

        let prepared = namespace.api.get(&format!("{CORE}/secrets/demo-token-app")).unwrap();
        let pods = namespace.pod_uids();
        namespace.set_auth(json!({"tokens": [{"name": "app"}]})).await;
        let Tokens { open, tokens } = namespace.tokens();
        assert!(!open && namespace.condition("Degraded").starts_with("Healthy"));
        assert_eq!(json!(k8s_openapi::ByteString(tokens[0].token.clone().into())), prepared["data"]["token"]);
        assert_eq!(namespace.pod_uids(), pods);
    }
}

#[tokio::test]
async fn a_finding_replaces_the_reason_unauthenticated() {
    for namespace in open_without_auth().await {
        namespace.answer(findings::PATH, &json!({"findings": [{"kind": "RequestsFailing", "cause": "why"}]}));
        namespace.settle().await;
        assert!(namespace.condition("Degraded").starts_with("RequestsFailing"));
    }
}

#[tokio::test]
async fn a_resource_that_is_created_again_is_open_only_if_it_adopts_the_secret_of_open_members() {
    for adopts_secret in [true, false] {
        for namespace in open_without_auth().await {
            namespace.restore(|path, _| adopts_secret || !path.ends_with("/demo-admin"));
            namespace.settle().await;
            assert_eq!(namespace.tokens().open, adopts_secret, "{}", namespace.path);
        }
    }
}
