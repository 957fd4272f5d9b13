use std::collections::BTreeMap;

use kube::core::object::HasStatus;
use quartet_client::findings::{Finding, FindingKind, FindingsReport};
use quartet_crds::conditions::{MESSAGE_LENGTH, Reason, Type};
use serde_json::{Value, json};

use super::{
    LastFindings,
    redundancy::{Replacement, replacement},
};
use crate::{
    fixture::{Cluster, Model, condition, random, seeds},
    galera_cluster, names,
    reconcile::Kind,
    storage_cluster,
};

const REPLACE: &str = "replace-volume";

impl<M: Model> Cluster<M> {
    /// Reconciles once, while these members report this fault and the others none.
    fn find(&mut self, kind: FindingKind, ordinals: &[u16]) {
        let of_member =
            |ordinal: &u16| (names::member(M::NAME, *ordinal), vec![Finding::new(kind, "a cause")]);
        self.told.findings = ordinals.iter().map(of_member).collect();
        self.reconcile(usize::MAX);
    }

    /// The status, the reason and the message of a condition, as last written.
    fn written(&self, r#type: Type) -> (String, String, String) {
        condition(M::conditions(self.resource.status().unwrap()), r#type)
    }

    fn is_true(&self, r#type: Type) -> bool {
        self.written(r#type).0 == "True"
    }

    fn advises(&self, words: &str) -> bool {
        self.written(Type::Degraded).2.contains(words)
    }

    /// The status without the parts that only inform.
    fn records(&self) -> Value {
        let mut status = json!(self.resource.status());
        json_patch::merge(&mut status, &json!({"conditions": null, "outages": null}));
        status
    }
}

/// Findings of three members. Some have long texts, and some a remedy.
fn generated(name: &str, random: &mut impl FnMut(u64) -> u64) -> BTreeMap<String, Vec<Finding>> {
    let mut all = BTreeMap::<String, Vec<Finding>>::new();
    for ordinal in 0..3 {
        for kind in FindingKind::ALL {
            let text = "ü".repeat(usize::try_from(random(3).pow(11) + 1).unwrap());
            let finding = match random(8) {
                0 => Finding::new(*kind, text),
                1 => Finding::new(*kind, text).with_remedy("ü".repeat(400)),
                _ => continue,
            };
            all.entry(names::member(name, ordinal)).or_default().push(finding);
        }
    }
    all
}

#[test]
fn any_findings_follow_the_rules_and_then_write_nothing() {
    assert_rules(storage_cluster::tests::cluster().settled(), 2);
    assert_rules(galera_cluster::fixture::cluster().settled(), 1);
}

/// `needed`: how many of the three volumes a write needs.
fn assert_rules<M: Model>(mut cluster: Cluster<M>, needed: usize) {
    for seed in seeds(400) {
        let findings = generated(M::NAME, &mut random(seed));
        let reporting = |kind: FindingKind| -> Vec<&String> {
            let pods = findings.iter().filter(|(_, all)| all.iter().any(|finding| finding.kind == kind));
            pods.map(|(pod, _)| pod).collect()
        };
        let first = findings.values().flatten().map(|finding| finding.kind).min();
        let failing = reporting(FindingKind::VolumeFailing).len();
        let is_ready = failing == 0 && reporting(FindingKind::ReplicaStalled).is_empty();

        cluster.told.findings.clone_from(&findings);
        let mut statuses = Vec::new();
        for _ in 0..4 {
            cluster.wait(60);
            cluster.reconcile(usize::MAX);
            statuses.push(json!(cluster.resource.status()));
        }

        let (_, reason, message) = cluster.written(Type::Degraded);
        assert_eq!(reason, first.map_or("Healthy", FindingKind::as_str), "seed {seed}");
        assert_eq!(cluster.is_true(Type::Ready), is_ready, "seed {seed}");
        assert_eq!(cluster.is_true(Type::Available), 3 - failing >= needed, "seed {seed}");
        assert!(message.chars().count() <= MESSAGE_LENGTH, "seed {seed}");
        if let Some(first) = first {
            assert!(reporting(first).iter().all(|pod| message.contains(*pod)), "seed {seed}: {message}");
            assert!(message.contains("in docs/operations.md."), "seed {seed}: {message}");
        }
        assert_eq!(statuses[2], statuses[3], "seed {seed}");
    }
}

#[test]
fn a_condition_keeps_the_time_at_which_a_finding_has_changed_it() {
    let mut cluster = storage_cluster::tests::cluster().settled();
    let times = |cluster: &storage_cluster::tests::Cluster| -> Vec<i64> {
        let conditions = cluster.resource.status.iter().flat_map(|status| &status.conditions);
        let changed =
            conditions.filter(|one| ["Ready", "Available", "Degraded"].contains(&one.type_.as_str()));
        changed.map(|one| one.last_transition_time.0.as_second()).collect()
    };

    for failing in [&[0, 1][..], &[]] {
        cluster.wait(100);
        let began = cluster.second;
        for _ in 0..3 {
            cluster.find(FindingKind::VolumeFailing, failing);
            assert_eq!(times(&cluster), [began; 3]);
            cluster.wait(100);
        }
    }
    assert_eq!(cluster.told.reasons(), ["Unavailable", "Recovered"]);
    assert!(cluster.told.has("Unavailable", "files-0 and files-1: a cause."));
}

#[test]
fn a_finding_replaces_members_unready_and_follows_any_other_reason() {
    let mut cluster = storage_cluster::tests::cluster().settled().cut(2).later();
    cluster.find(FindingKind::RequestsFailing, &[0]);
    assert_eq!(cluster.written(Type::Degraded).1, "RequestsFailing");
    assert_eq!(cluster.written(Type::Ready).1, "MembersUnready");
    assert!(cluster.advises("files-0: a cause.") && cluster.advises("lagging behind: files-2"));
    assert!(cluster.is_true(Type::Available));

    // The member that is down has no working volume either.
    cluster.find(FindingKind::VolumeFailing, &[0]);
    assert!(!cluster.is_true(Type::Available) && !cluster.advises(REPLACE));

    let mut cluster = galera_cluster::fixture::cluster().settled();
    cluster.own.local_tables.insert(0, vec!["beauty.notes".to_owned()]);
    cluster.find(FindingKind::VolumeFailing, &[0]);
    assert_eq!(cluster.written(Type::Degraded).1, "TablesNotReplicated");
    assert_eq!(cluster.written(Type::Ready).1, "VolumeFailing");
    assert!(cluster.advises("beauty.notes") && cluster.advises("shop-0: a cause."));
    assert!(!cluster.advises(REPLACE), "only this member has the rows of that table");
}

#[test]
fn a_storage_cluster_needs_votes_and_copies_for_a_write_and_for_a_replacement() {
    let cases: [(i32, i32, &[u16], bool, bool); 7] = [
        (1, 1, &[0], false, false),
        (3, 3, &[1], true, true),
        (3, 3, &[0, 1], false, false),
        (3, 1, &[1], true, false),
        (5, 3, &[4], true, true),
        // Some files have only these two copies.
        (5, 3, &[0, 1], true, false),
        (5, 3, &[0, 1, 2], false, false),
    ];
    for (replicas, copies, failing, is_available, is_replaced) in cases {
        let cluster = storage_cluster::tests::cluster().scaled(replicas);
        let mut cluster = cluster.with_spec(|spec| spec.copies = Some(copies)).settled();
        cluster.find(FindingKind::VolumeFailing, failing);

        let found = (cluster.is_true(Type::Available), cluster.advises(REPLACE));
        assert_eq!(found, (is_available, is_replaced), "{replicas} {copies} {failing:?}");
    }
}

#[test]
fn a_galera_member_is_replaced_only_beside_a_sound_one() {
    let mut cluster = galera_cluster::fixture::cluster().settled();
    for kind in [FindingKind::VolumeFailing, FindingKind::DataDamaged, FindingKind::ReplicaStalled] {
        cluster.find(kind, &[0, 1]);
        assert!(cluster.advises("shop-0 and shop-1: a cause.") && cluster.advises("replace-volume shop-0"));

        cluster.find(kind, &[0, 1, 2]);
        assert!(
            cluster.advises("Keep the volume") && !cluster.advises(REPLACE) && !cluster.advises("REINDEX")
        );
    }
}

#[test]
fn a_remembered_report_does_not_prove_that_a_member_has_all_data() {
    let cluster = galera_cluster::fixture::cluster().settled();
    let seen = cluster.seen();
    let mut pods = galera_cluster::GaleraClusters::health(&cluster.resource, &seen);
    let memory = LastFindings::default();
    let report = |findings| FindingsReport::new(findings, Some(String::new()));

    for (others_answer, expected) in [(true, Replacement::Safe), (false, Replacement::Unsafe)] {
        memory.update(&mut pods[0], Some(report(vec![Finding::new(FindingKind::DataDamaged, "a cause")])));
        for pod in &mut pods[1..3] {
            memory.update(pod, others_answer.then(|| report(Vec::new())));
            assert!(pod.findings.is_some());
        }
        assert_eq!(replacement(&pods[0], &pods), expected);
    }
}

#[test]
fn an_update_and_a_new_volume_have_the_same_plans_with_any_findings() {
    assert_same_plans(storage_cluster::tests::cluster, |cluster| cluster.wipe(1));
    assert_same_plans(galera_cluster::fixture::cluster, |cluster| cluster.wipe(1));
}

fn assert_same_plans<M: Model>(new: fn() -> Cluster<M>, wipe: fn(&mut Cluster<M>)) {
    for seed in seeds(16) {
        let mut random = random(seed);
        let mut both = [new().settled(), new().settled()];
        let old_pods: Vec<String> = both[1].pods.values().map(|pod| pod.uid.clone()).collect();

        both[0].find(FindingKind::VolumeFailing, &[]);
        both[1].find(FindingKind::VolumeFailing, &[0, 1, 2]);
        for cluster in &mut both {
            cluster.wait(3600);
            cluster.change(|spec| *M::spec(spec).image = Some("other:1".to_owned()));
        }
        settle_both(&mut both, true, &mut random);
        assert!(both[1].pods.values().all(|pod| !old_pods.contains(&pod.uid)), "seed {seed}");

        for cluster in &mut both {
            wipe(cluster);
        }
        settle_both(&mut both, false, &mut random);
        assert!(both[1].is_of(3), "seed {seed}");
    }
}

/// Only the second cluster has findings. The pace of a plan that only waits depends on how long Ready has been False.
fn settle_both<M: Model>(
    both: &mut [Cluster<M>; 2],
    has_same_pace: bool,
    random: &mut impl FnMut(u64) -> u64,
) {
    let mut quiet = 0;
    for round in 0..600 {
        if round % 8 == 7 {
            both[1].told.findings = generated(M::NAME, random);
        }
        let [plain, mut faulty] = both.each_mut().map(|cluster| {
            let plan = cluster.reconcile(usize::MAX);
            cluster.tick();
            plan
        });
        if !has_same_pace {
            faulty.recheck_after = plain.recheck_after;
        }
        assert!(plain == faulty, "{plain}\n{faulty}");
        assert_eq!(both[0].records(), both[1].records());

        quiet = if plain.reason == Reason::Settled && !plain.has_steps() { quiet + 1 } else { 0 };
        if quiet == 5 {
            return;
        }
    }
    panic!("never settles: {}", both[0].plan());
}
