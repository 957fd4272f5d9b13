//! Volumes that grow up to `storage.maxSize`.

mod drivers;

use std::sync::Arc;

use quartet_test_support::sized;
use serde_json::{Value, json};

use super::{
    api::Fault,
    namespace::{CORE, Namespace},
    serving::{INSTANCE, MEMBER},
};
use crate::{
    fixture::{random, seeds},
    kube::cache::Cache,
    members::expansion::bytes,
};

const BLOCKED: &str = "VolumesCannotGrow";
const GIB: u64 = 1 << 30;

/// That of the manual, with a size of 100Gi.
fn spec() -> Value {
    let page = include_str!("../../../../docs/operations.md");
    let (_, task) = page.split_once("### Let volumes grow\n\n```yaml").unwrap();
    serde_norway::from_str::<Value>(task.split_once("```").unwrap().0).unwrap()["spec"].take()
}

impl Namespace {
    /// The last claim is not that of a router.
    fn claim(&self) -> String {
        self.api.paths("/data-").pop().unwrap()
    }

    fn request(&self, claim: &str) -> String {
        self.api.get(claim).unwrap()["spec"]["resources"]["requests"]["storage"].as_str().unwrap().to_owned()
    }

    fn requested_gib(&self) -> u64 {
        bytes(&self.request(&self.claim())).unwrap() / GIB
    }

    fn set_limit(&self, limit: Option<&str>) {
        self.change(&json!({"spec": {"storage": {"maxSize": limit}}}));
    }

    fn report_gib(&self, used: u64, total: u64) {
        let free = (total - used) * GIB;
        self.answer(MEMBER, &json!({"diskTotalBytes": total * GIB, "diskFreeBytes": free}));
        self.answer(
            INSTANCE,
            &json!({"volume": {"sizeBytes": total * GIB, "freeBytes": free, "full": false}}),
        );
    }

    /// The provider meets all requests.
    fn provide(&self) {
        for path in self.api.paths("/data-") {
            self.api.edit(&path, |claim| {
                claim["status"]["capacity"] = claim["spec"]["resources"]["requests"].clone();
            });
        }
    }

    /// The first member uses this much, and its volume and its file system follow one request.
    async fn fill_gib(&self, used: u64, before: u64, after: u64) {
        self.report_gib(used, before);
        self.settle().await;
        self.provide();
        self.report_gib(used, after);
        self.settle().await;
    }

    /// Also checks that the resource is Ready after each reconciliation, and then writes nothing.
    async fn assert_blocked(&self, reason: &str, why: &str) {
        for round in 0..3 {
            let is_idle = self.round().await;
            assert!(self.is_ready() && (is_idle || round < 2), "{}", self.condition("Ready"));
        }
        let blocked = self.condition(BLOCKED);
        assert!(blocked.starts_with(&format!("{reason}: demo-")) && blocked.contains(why), "{blocked}");
        assert!(self.notes(reason).iter().any(|note| note.contains(why)));

        let series = format!(r#"condition="{BLOCKED}",status="True",reason="{reason}""#);
        assert!(self.ctx.metrics.text().unwrap().contains(&series));
    }
}

#[tokio::test]
async fn a_full_volume_grows_to_its_limit_without_a_restart_and_its_replacement_has_that_size() {
    let spec = spec();
    for namespace in [
        Namespace::serving_storage(&spec).await,
        Namespace::serving_galera(&spec).await,
        Namespace::serving_sharded(&spec).await,
    ] {
        namespace.set_limit(Some("150Gi"));
        let unchanged = || (namespace.pod_uids(), namespace.api.get(&namespace.path).unwrap()["spec"].take());
        let before = unchanged();
        for (used, from, to) in [(79, 100, 100), (80, 100, 125), (100, 125, 150)] {
            namespace.fill_gib(used, from, to).await;
            assert_eq!((namespace.requested_gib(), namespace.condition(BLOCKED)), (to, String::new()));
        }
        let notes = namespace.notes("VolumeGrown");
        assert!(notes.len() == 2 && notes[0].ends_with("-0 has grown to 125Gi."), "{notes:?}");
        namespace.report_gib(120, 150);
        namespace.assert_blocked("MaxSizeReached", "spec.storage.maxSize (150Gi)").await;
        assert_eq!(unchanged(), before);

        namespace.api.remove(&namespace.claim());
        namespace.round().await;
        assert_eq!(namespace.requested_gib(), 150);

        namespace.set_limit(Some("1Ti"));
        namespace.settle().await;
        assert_eq!((namespace.requested_gib(), namespace.condition(BLOCKED)), (188, String::new()));
    }
}

#[tokio::test]
async fn an_obstacle_stays_while_its_pod_is_down_unless_the_spec_changes() {
    let spec = spec();
    for namespace in [
        Namespace::serving_storage(&spec).await,
        Namespace::serving_galera(&spec).await,
        Namespace::serving_sharded(&spec).await,
    ] {
        namespace.set_limit(Some("100Gi"));
        for (used, is_blocked) in [(90, true), (10, false), (90, true)] {
            namespace.report_gib(used, 100);
            namespace.settle().await;
            assert_eq!(namespace.condition(BLOCKED).starts_with("MaxSizeReached"), is_blocked);
        }

        let blocked = namespace.condition(BLOCKED);
        namespace.answers.lock().unwrap().clear();
        namespace.settle().await;
        assert_eq!((namespace.is_ready(), namespace.condition(BLOCKED)), (false, blocked));

        namespace.set_limit(None);
        namespace.settle().await;
        assert_eq!(namespace.condition(BLOCKED), "");
    }
}

#[tokio::test]
async fn a_refused_expansion_is_reported_and_refuses_no_spec() {
    let mut namespace = Namespace::serving_storage(&spec()).await;
    // It would keep the classes for a minute.
    namespace.ctx.cache = Cache::default();
    let allow = |allows: bool| {
        let classes = "/apis/storage.k8s.io/v1/storageclasses";
        namespace.api.edit(classes, |list| list["items"][0]["allowVolumeExpansion"] = json!(allows));
    };
    allow(false);
    namespace.report_gib(10, 100);
    namespace.assert_blocked("ExpansionNotAllowed", "StorageClass \"standard\"").await;

    allow(true);
    namespace.api.deny("125Gi");
    namespace.report_gib(85, 100);
    namespace.set_limit(Some("2Ti"));
    namespace.assert_blocked("ExpansionFailed", "admission webhook denied").await;

    namespace.api.deny("nothing");
    namespace.settle().await;
    assert_eq!((namespace.requested_gib(), namespace.condition(BLOCKED)), (125, String::new()));
}

#[tokio::test]
async fn a_volume_grows_again_only_after_its_file_system() {
    // The second is a directory on its host's disk.
    for total in [100, 500] {
        let mut namespace = Namespace::serving_storage(&spec()).await;
        namespace.report_gib(total - 1, total);
        namespace.settle().await;
        assert_eq!(namespace.condition(BLOCKED), "");

        let error = json!([{"type": "ControllerResizeError", "status": "True", "message": "rate exceeded"}]);
        namespace.api.edit(&namespace.claim(), |claim| claim["status"]["conditions"] = error);
        namespace.pass_minutes(10);
        namespace
            .assert_blocked("ExpansionFailed", "the volume has not grown to 125Gi (rate exceeded)")
            .await;

        namespace.provide();
        namespace.assert_blocked("ExpansionFailed", "the file system has not grown to 125Gi").await;
        assert!(namespace.requested_gib() == 125 && namespace.notes("VolumeGrown").is_empty());

        namespace.report_gib(total + 20, total + 24);
        namespace.settle().await;
        assert_eq!((namespace.requested_gib(), namespace.condition(BLOCKED)), (175, String::new()));
    }
}

#[tokio::test]
async fn no_change_of_the_spec_shrinks_a_claim_and_none_grows_while_paused_or_without_a_limit() {
    let namespace = Namespace::serving_storage(&spec()).await;
    namespace.report_gib(90, 100);
    for (change, requested) in [
        (json!({"paused": true}), 100),
        (json!({"paused": false}), 125),
        (json!({"storage": {"size": "110Gi", "maxSize": "110Gi"}}), 125),
    ] {
        namespace.change(&json!({"spec": change}));
        namespace.settle().await;
        assert_eq!(namespace.requested_gib(), requested, "{change}");
    }

    namespace.provide();
    namespace.set_limit(None);
    namespace.fill_gib(120, 125, 125).await;
    assert_eq!((namespace.requested_gib(), namespace.condition(BLOCKED)), (125, String::new()));
    assert!(namespace.is_ready());
}

#[tokio::test]
async fn replicas_and_the_check_of_a_move_get_the_grown_size_but_routers_do_not() {
    let namespace = Namespace::serving_sharded(&spec()).await;
    let size = |pod: &str| namespace.request(&format!("{CORE}/persistentvolumeclaims/data-demo-{pod}"));
    namespace.change(&json!({"spec": {"replicasPerShard": 1}}));
    namespace.fill_gib(80, 100, 125).await;

    namespace.run_pods();
    namespace.answer(INSTANCE, &json!({"ordinal": 1}));
    namespace.report_gib(70, 100);
    namespace.settle().await;
    assert_eq!(["shard-0-0", "shard-0-1", "router-0"].map(size), ["125Gi", "125Gi", "10Gi"]);

    namespace.change(&json!({"spec": {"shards": 2, "moves": {"enabled": true, "preview": true}}}));
    namespace.settle().await;
    let settings = namespace.api.get(&format!("{CORE}/configmaps/demo-settings")).unwrap();
    assert!(settings["data"]["router.json"].as_str().unwrap().contains(&(125 * GIB).to_string()));
}

#[tokio::test]
async fn a_crash_around_the_write_of_a_claim_expands_it_once() {
    let mut namespace = Namespace::serving_storage(&spec()).await;
    namespace.report_gib(90, 100);
    let before = namespace.api.fork();

    let mut run = async |fault: Option<(usize, Fault)>| {
        namespace.api = before.fork();
        namespace.ctx.client = namespace.api.client();
        namespace.ctx.cache = Cache::default();
        namespace.ctx.written = Arc::default();
        namespace.api.state().fault = fault;
        namespace.operate().await;
        let requests = namespace.api.state().requests;
        let first = (requests, namespace.requested_gib());

        namespace.settle().await;
        assert_eq!(
            (namespace.requested_gib(), namespace.condition(BLOCKED)),
            (125, String::new()),
            "{fault:?}"
        );
        first
    };

    let (requests, _) = run(None).await;
    for request in (1..=requests).rev() {
        let (_, requested) = run(Some((request, Fault::Before))).await;
        if requested == 100 {
            assert_eq!(run(Some((request, Fault::After))).await.1, 125, "this request is the write");
            return;
        }
    }
    panic!("no request expands the claim");
}

#[tokio::test]
async fn crashes_and_stale_reads_neither_skip_nor_repeat_a_step() {
    const SIZES: [u64; 4] = [100, 125, 175, 200];

    for seed in seeds(8) {
        let mut random = random(seed);
        let namespace = Namespace::serving_storage(&spec()).await;
        namespace.set_limit(Some("200Gi"));
        namespace.settle().await;
        let pods = namespace.pod_uids();

        let [mut requested, mut capacity, mut file_system] = [100; 3];
        let mut requests_max = 1;
        for _ in 0..sized(20, 60) {
            match random(3) {
                0 => {
                    namespace.provide();
                    capacity = requested;
                }
                1 => file_system = capacity,
                _ => {}
            }
            namespace.report_gib(file_system - 1, file_system);
            let faults = [Fault::Before, Fault::After, Fault::Status(409), Fault::Status(500)];
            let [request, fault] = [requests_max, 4].map(|bound| usize::try_from(random(bound)).unwrap());
            namespace.api.fail(request, faults[fault]);
            namespace.watches.delay(random(u64::MAX));
            let first = namespace.api.state().requests;
            namespace.round().await;
            requests_max = requests_max.max((namespace.api.state().requests - first) as u64);

            let now = namespace.requested_gib();
            let is_next = SIZES.windows(2).any(|step| step == [file_system, now]);
            assert!(now == requested || is_next, "seed {seed}: {requested} to {now} with {file_system}");
            requested = now;
        }

        namespace.api.state().fault = None;
        for _ in SIZES {
            namespace.provide();
            namespace.report_gib(namespace.requested_gib() - 1, namespace.requested_gib());
            namespace.settle().await;
        }
        namespace.assert_blocked("MaxSizeReached", "200Gi").await;
        assert_eq!(namespace.pod_uids(), pods, "seed {seed}");
    }
}
