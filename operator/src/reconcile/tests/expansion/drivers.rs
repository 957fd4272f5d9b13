//! Growth on drivers that round, refuse a size, or allow few changes.

use quartet_input::amount::plain_size;
use serde_json::{Value, json};

use super::{BLOCKED, GIB, MEMBER, Namespace};
use crate::{
    fixture::{
        disk::{Disk, Driver, Rounding, capacity, requested, resize_status},
        random, seeds,
    },
    members::expansion::EXPANDING,
};

const MIB: u64 = 1 << 20;
const EVENT: &str = "/apis/events.k8s.io/v1/namespaces/default/events/resize";

/// A StorageCluster whose only volume is on a simulated disk.
struct Cloud {
    namespace: Namespace,
    disk: Disk,
    used_bytes: u64,
}

impl Cloud {
    async fn new(driver: Driver, size: &str, limit: Option<&str>) -> Self {
        let namespace =
            Namespace::serving_storage(&json!({"storage": {"size": size, "maxSize": limit}})).await;
        let mut claim = namespace.api.get(&namespace.claim()).unwrap();
        let disk = Disk::provision(driver, &mut claim);
        namespace.api.put(&namespace.claim(), claim);
        Self { namespace, disk, used_bytes: 0 }
    }

    fn claim(&self) -> Value {
        self.namespace.api.get(&self.namespace.claim()).unwrap()
    }

    fn request(&self) -> String {
        self.namespace.request(&self.namespace.claim())
    }

    fn blocked(&self) -> String {
        self.namespace.condition(BLOCKED)
    }

    fn file_system_bytes(&self) -> u64 {
        self.disk.bytes / 100 * 97
    }

    /// The member reports its file system, and the operator acts.
    async fn operate(&self) {
        let total = self.file_system_bytes();
        let report = json!({"diskTotalBytes": total, "diskFreeBytes": total - self.used_bytes});
        self.namespace.answer(MEMBER, &report);
        self.namespace.settle().await;
    }

    fn resize(&mut self) {
        let mut claim = self.claim();
        if let Err(note) = self.disk.resize(&mut claim, self.namespace.now()) {
            let about = json!({"uid": claim["metadata"]["uid"]});
            let event =
                json!({"metadata": {"name": "resize"}, "type": "Warning", "regarding": about, "note": note});
            self.namespace.api.put(EVENT, event);
        }
        self.namespace.api.put(&self.namespace.claim(), claim);
    }

    /// The driver acts, and then the operator.
    async fn wait_minutes(&mut self, minutes: i64) {
        self.namespace.pass_minutes(minutes);
        self.resize();
        self.operate().await;
    }

    /// Fills the file system, and lets the operator and the driver take one step. Returns the request.
    async fn fill(&mut self) -> String {
        self.used_bytes = self.file_system_bytes() / 100 * 81;
        self.operate().await;
        self.wait_minutes(1).await;
        self.request()
    }

    async fn set_storage(&self, storage: Value) {
        self.namespace.change(&json!({"spec": {"storage": storage}}));
        self.operate().await;
    }

    /// Writes the claim as 0.6.0 does for an expansion, and lets the driver act.
    fn expand_as_released(&mut self, size: &str) {
        let claim = self.claim();
        let before = json!({"since": self.namespace.now(), "requestedBytes": requested(&claim),
            "capacityBytes": capacity(&claim), "fileSystemBytes": self.file_system_bytes()});
        self.namespace.api.edit(&self.namespace.claim(), |claim| {
            claim["metadata"]["annotations"][EXPANDING] = json!(before.to_string());
            claim["spec"]["resources"]["requests"]["storage"] = json!(size);
        });
        self.resize();
    }
}

#[tokio::test]
async fn a_volume_reaches_a_limit_that_is_no_whole_gib_however_the_driver_rounds() {
    for (rounding, tracks_requests) in [(Rounding::Down, false), (Rounding::Down, true), (Rounding::Up, true)]
    {
        let mut cloud = Cloud::new(Driver::new(rounding, tracks_requests), "10Gi", Some("18400Mi")).await;
        for size in ["13Gi", "18400Mi", "18400Mi"] {
            cloud.namespace.pass_minutes(6 * 60);
            assert_eq!(cloud.fill().await, size, "{rounding:?}");
        }
        cloud.namespace.assert_blocked("MaxSizeReached", "18400Mi").await;
        assert_eq!(cloud.namespace.notes("VolumeGrown").len(), 2);

        cloud.set_storage(json!({"maxSize": "20Gi"})).await;
        cloud.wait_minutes(1).await;
        assert_eq!(cloud.disk.bytes, 20 * GIB, "{rounding:?}");
    }
}

#[tokio::test]
async fn claims_that_a_released_operator_has_left_stuck_grow_again() {
    for (driver, size, requests) in [
        // The capacity stays below the request.
        (Driver::new(Rounding::Down, false), "10Gi", &["12800Mi"][..]),
        // The disk stays as it is.
        (Driver::new(Rounding::Down, false), "2Gi", &["2560Mi"]),
        // The first request has already given the disk 2 GiB.
        (Driver::new(Rounding::Up, true), "1Gi", &["1280Mi", "1600Mi"]),
    ] {
        let mut cloud = Cloud::new(driver, size, Some("100Gi")).await;
        for request in requests {
            cloud.expand_as_released(request);
        }
        cloud.wait_minutes(10).await;

        for _ in 0..2 {
            let before = cloud.disk.bytes;
            cloud.fill().await;
            assert!(cloud.disk.bytes > before, "{size}: {}", cloud.request());
            assert_eq!(cloud.blocked(), "");
        }
    }
}

#[tokio::test]
async fn a_last_step_that_the_disk_already_had_is_no_failure() {
    let mut cloud = Cloud::new(Driver::new(Rounding::Up, true), "10Gi", Some("13Gi")).await;
    for request in ["12800Mi", "13Gi"] {
        cloud.expand_as_released(request);
    }
    cloud.wait_minutes(10).await;
    assert_eq!(cloud.blocked(), "");
    cloud.fill().await;
    cloud.namespace.assert_blocked("MaxSizeReached", "13Gi").await;

    cloud.set_storage(json!({"maxSize": "100Gi"})).await;
    cloud.wait_minutes(1).await;
    assert!(cloud.disk.bytes > 13 * GIB && cloud.blocked().is_empty(), "{}", cloud.blocked());
}

#[tokio::test]
async fn a_claim_that_waits_for_the_kubelet_for_good_grows_after_its_replacement() {
    let driver = Driver::new(Rounding::Down, true);
    let mut cloud = Cloud::new(driver, "2Gi", Some("100Gi")).await;
    cloud.expand_as_released("2560Mi");
    for _ in 0..2 {
        cloud.wait_minutes(10).await;
    }
    cloud.namespace.assert_blocked("ExpansionFailed", "has not grown to 3Gi").await;

    cloud.namespace.api.remove(&cloud.namespace.claim());
    cloud.namespace.round().await;
    cloud.disk = Disk::provision(driver, &mut cloud.claim());
    cloud.fill().await;
    assert_eq!((cloud.disk.bytes, cloud.blocked()), (3 * GIB, String::new()));
}

#[tokio::test]
async fn a_size_that_the_driver_rounds_down_is_reached_and_a_refused_one_is_not() {
    let mut cloud = Cloud::new(Driver::new(Rounding::Down, false), "10Gi", None).await;
    cloud.set_storage(json!({"size": "12800Mi"})).await;
    assert!(cloud.namespace.condition("Ready").starts_with("ResizingVolumes"));
    cloud.wait_minutes(1).await;
    assert!(cloud.namespace.is_ready() && capacity(&cloud.claim()) == 12 * GIB);

    cloud.set_storage(json!({"maxSize": "100Gi"})).await;
    assert_eq!(cloud.fill().await, "16Gi");

    let driver = Driver { largest_bytes: 10 * GIB, ..Driver::new(Rounding::Exact, true) };
    let mut cloud = Cloud::new(driver, "10Gi", None).await;
    cloud.set_storage(json!({"size": "10500Mi"})).await;
    cloud.wait_minutes(1).await;
    let ready = cloud.namespace.condition("Ready");
    assert!(ready.starts_with("ResizingVolumes") && ready.contains("OutOfRange"), "{ready}");
}

#[tokio::test]
async fn a_refused_size_is_reported_at_once_and_follows_the_spec_down() {
    for (change, request, blocked) in [
        (json!({"maxSize": "110Gi"}), "110Gi", ""),
        (json!({"size": "110Gi"}), "110Gi", ""),
        // Kubernetes does not lower a request to the capacity.
        (json!({"maxSize": "100Gi"}), "125Gi", "MaxSizeReached"),
    ] {
        let driver = Driver { largest_bytes: 110 * GIB, ..Driver::new(Rounding::Down, true) };
        let mut cloud = Cloud::new(driver, "100Gi", Some("1Ti")).await;
        cloud.fill().await;
        cloud.namespace.assert_blocked("ExpansionFailed", "refuses 125Gi").await;
        assert!(cloud.blocked().contains("OutOfRange"), "{}", cloud.blocked());

        cloud.set_storage(change.clone()).await;
        cloud.wait_minutes(1).await;
        assert_eq!(cloud.request(), request, "{change}");
        assert_eq!(cloud.blocked().split(':').next(), Some(blocked), "{change}");
        assert!(cloud.namespace.is_ready(), "{change}");
    }
}

#[tokio::test]
async fn steps_double_while_data_arrives_quickly_and_a_delayed_one_shows_its_event() {
    let driver = Driver { changes_per_day: 4, ..Driver::new(Rounding::Up, true) };
    let mut cloud = Cloud::new(driver, "10Gi", Some("1Ti")).await;
    for size in ["13Gi", "19Gi", "31Gi", "55Gi", "103Gi"] {
        assert_eq!(cloud.fill().await, size);
    }
    assert_eq!(cloud.blocked(), "");
    cloud.wait_minutes(10).await;
    cloud.namespace.assert_blocked("ExpansionFailed", "not grown to 103Gi (ResourceExhausted").await;

    cloud.set_storage(json!({"maxSize": "60Gi"})).await;
    assert_eq!(cloud.request(), "103Gi", "the request is only slow");
    cloud.set_storage(json!({"maxSize": "1Ti"})).await;
    cloud.wait_minutes(24 * 60).await;
    assert_eq!(cloud.blocked(), "");

    cloud.namespace.pass_minutes(6 * 60);
    assert_eq!(cloud.fill().await, "129Gi");
}

#[tokio::test]
async fn a_request_that_the_user_lowers_in_the_claim_is_followed() {
    let driver = Driver { largest_bytes: 110 * GIB, ..Driver::new(Rounding::Up, false) };
    let mut cloud = Cloud::new(driver, "100Gi", Some("1Ti")).await;
    cloud.fill().await;
    cloud.set_storage(json!({"maxSize": "110Gi"})).await;
    assert_eq!(cloud.request(), "125Gi", "the claim does not say that it is infeasible");

    let lowered = json!({"spec": {"resources": {"requests": {"storage": "110Gi"}}}});
    cloud.namespace.api.edit(&cloud.namespace.claim(), |claim| json_patch::merge(claim, &lowered));
    cloud.operate().await;
    cloud.wait_minutes(1).await;
    assert_eq!((cloud.disk.bytes, cloud.namespace.notes("VolumeGrown").len()), (110 * GIB, 1));
}

/// A driver, `size` and `maxSize`.
fn generate(random: &mut impl FnMut(u64) -> u64) -> (Driver, u64, u64) {
    let scale_mib = 256 << random(9);
    let size = (scale_mib + random(2) * random(scale_mib)) * MIB;
    let lowest_limit = size.next_multiple_of(GIB) + 2 * GIB;
    let limit = lowest_limit + random(4 * size / GIB + 1) * GIB + random(2) * random(1024) * MIB;

    let rounding = [Rounding::Exact, Rounding::Up, Rounding::Down][usize::try_from(random(3)).unwrap()];
    let mut driver = Driver::new(rounding, random(3) > 0);
    if random(2) == 0 {
        driver.changes_per_day = usize::try_from(1 + random(4)).unwrap();
    }
    if driver.tracks_requests && random(2) == 0 {
        driver.largest_bytes = lowest_limit + random((limit - lowest_limit) / GIB + 1) * GIB;
    }
    (driver, size, limit)
}

#[tokio::test]
async fn generated_volumes_keep_the_rules_and_reach_their_limit() {
    for seed in seeds(40) {
        let mut random = random(seed);
        let (driver, size, mut limit) = generate(&mut random);
        let case = format!("seed {seed}: {driver:?} from {size} to {limit}");
        let mut cloud = Cloud::new(driver, &plain_size(size), Some(&plain_size(limit))).await;
        let pods = cloud.namespace.pod_uids();
        let minutes_max = 30 << random(6);

        for round in 0.. {
            assert!(round < 200, "{case}: stuck at {}: {}", cloud.request(), cloud.blocked());
            let total = cloud.file_system_bytes();
            cloud.used_bytes = (cloud.used_bytes + total / 100 * (10 + random(40))).min(total / 100 * 95);
            cloud.namespace.pass_minutes(random(minutes_max).cast_signed());
            cloud.resize();

            // The user lowers the limit after a refusal, and sometimes also during a delay.
            let before = cloud.claim();
            let is_refused = resize_status(&before) == "ControllerResizeInfeasible";
            if is_refused {
                limit = driver.largest_bytes;
            } else if requested(&before) >= capacity(&before) + 2 * GIB {
                limit = limit.min(requested(&before) - random(2) * GIB).max(size);
            }
            if requested(&before) > capacity(&before) {
                cloud.namespace.pass_minutes(8 * 60);
            }
            cloud.set_storage(json!({"maxSize": plain_size(limit)})).await;

            let request = requested(&cloud.claim());
            assert!(request <= requested(&before).max(limit), "{case}: {request} is above the limit");
            let may_be_lower = is_refused && request > capacity(&before);
            assert!(request >= requested(&before) || may_be_lower, "{case}: lowered to {request}");
            assert!(cloud.namespace.is_ready(), "{case}: {}", cloud.namespace.condition("Ready"));
            assert!(!cloud.blocked().contains("cannot change"), "{case}: {}", cloud.blocked());
            if cloud.blocked().starts_with("MaxSizeReached") {
                break;
            }
        }

        assert!(cloud.disk.bytes + GIB > limit, "{case}: ends at {}", cloud.disk.bytes);
        cloud.namespace.assert_blocked("MaxSizeReached", &plain_size(limit)).await;
        assert_eq!(cloud.namespace.pod_uids(), pods, "{case}");
    }
}
