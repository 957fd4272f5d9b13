//! The operator's metrics in Prometheus' text format.

mod resources;

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use jiff::Timestamp;
use prometheus_client::{
    encoding::text,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::{Registry, Unit},
};
use serde_json::Value;

use self::resources::Resources;
use crate::{failure::Class, progress::Steps};

/// Names and values of labels.
type Labels<const N: usize> = [(&'static str, &'static str); N];

pub struct Metrics {
    registry: Mutex<Registry>,
    seconds: Family<Labels<1>, Histogram, fn() -> Histogram>,
    reconciliations: Family<Labels<2>, Counter>,
    actions: Family<Labels<2>, Counter>,
    watch_errors: Counter,
    resources: Mutex<Resources>,
    leader: Gauge,
    resident: Gauge,
}

impl Default for Metrics {
    fn default() -> Self {
        let mut metrics = Self {
            registry: Mutex::default(),
            seconds: Family::new_with_constructor(|| {
                Histogram::new([0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 30.0])
            }),
            reconciliations: Family::default(),
            actions: Family::default(),
            watch_errors: Counter::default(),
            resources: Mutex::default(),
            leader: Gauge::default(),
            resident: Gauge::default(),
        };
        let mut registry = Registry::default();
        let help = "Duration of a reconciliation";
        registry.register_with_unit("quartet_reconcile", help, Unit::Seconds, metrics.seconds.clone());
        let help = "Reconciliations by outcome: Done, Refused, or the class of the error";
        registry.register("quartet_reconcile", help, metrics.reconciliations.clone());
        let help = "Changes made: record, apply, delete, call, status";
        registry.register("quartet_actions", help, metrics.actions.clone());
        registry.register("quartet_watch_errors", "Interrupted watches", metrics.watch_errors.clone());
        registry.register("quartet_leader", "1 on the active replica", metrics.leader.clone());
        registry.register("process_resident_memory_bytes", "Resident memory", metrics.resident.clone());
        metrics.registry = Mutex::new(registry);
        metrics
    }
}

impl Metrics {
    pub fn count_reconciliation(&self, kind: &'static str, outcome: &'static str, took: Duration) {
        self.seconds.get_or_create(&[("kind", kind)]).observe(took.as_secs_f64());

        // A series that appears with its first failure hides this failure from `rate()`.
        for class in [Class::Invalid, Class::Conflict, Class::Transient, Class::Blocked] {
            drop(self.reconciliations.get_or_create(&[("kind", kind), ("outcome", class.as_str())]));
        }
        drop(self.reconciliations.get_or_create(&[("kind", kind), ("outcome", "Refused")]));
        self.reconciliations.get_or_create(&[("kind", kind), ("outcome", outcome)]).inc();
    }

    pub fn count_action(&self, kind: &'static str, action: &'static str) {
        self.actions.get_or_create(&[("kind", kind), ("action", action)]).inc();
    }

    /// `state`: the condition BackedUp, and the time of the last backup. None for a resource without backups.
    pub fn set_backed_up(&self, kind: &str, namespace: &str, name: &str, state: Option<(bool, i64)>) {
        self.resources().entry([kind, namespace, name].map(str::to_owned)).or_default().backed_up = state;
    }

    /// `conditions`: the list in the status.
    pub(crate) fn set_conditions(&self, kind: &str, namespace: &str, name: &str, conditions: &Value) {
        self.resources()
            .entry([kind, namespace, name].map(str::to_owned))
            .or_default()
            .set_conditions(conditions);
    }

    /// `resource`: its kind, namespace and name. `steps`: None while it is Ready.
    pub(crate) fn set_status(
        &self,
        resource: [&str; 3],
        status: &Value,
        steps: Option<&Steps>,
        now: Timestamp,
    ) {
        self.resources().entry(resource.map(str::to_owned)).or_default().set_status(status, steps, now);
    }

    /// Removes all series of the kind's other resources. `exists` gets a namespace and a name.
    pub(crate) fn retain(&self, kind: &str, exists: impl Fn(&str, &str) -> bool) {
        self.resources().retain(|[other, namespace, name], _| other != kind || exists(namespace, name));
    }

    pub fn watch_failed(&self) {
        self.watch_errors.inc();
    }

    pub fn set_leader(&self, leads: bool) {
        self.leader.set(i64::from(leads));
    }

    pub fn text(&self) -> Result<String, std::fmt::Error> {
        if let Some(bytes) = resident_bytes() {
            self.resident.set(bytes);
        }
        let mut text = String::new();
        let of_resources = resources::registry(&self.resources());
        text::encode_registry(&mut text, &of_resources)?;
        text::encode(&mut text, &self.registry.lock().unwrap_or_else(PoisonError::into_inner))?;
        Ok(text)
    }

    fn resources(&self) -> MutexGuard<'_, Resources> {
        self.resources.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn resident_bytes() -> Option<i64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find(|line| line.starts_with("VmRSS:"))?;
    let kib: i64 = line.split_ascii_whitespace().nth(1)?.parse().ok()?;
    kib.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_current_conditions_are_exported() {
        let metrics = Metrics::default();
        for (name, status) in [("kept", "True"), ("gone", "True"), ("kept", "False")] {
            let conditions = serde_json::json!([{"type": "Ready", "status": status, "reason": "Why"}]);
            metrics.set_conditions("toy", "shop", name, &conditions);
        }
        metrics.retain("toy", |_, name| name == "kept");
        let text = metrics.text().unwrap();
        let series: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("quartet_condition")).collect();
        let labels = r#"kind="toy",resource_namespace="shop",resource="kept",condition="Ready",status="False",reason="Why""#;
        assert_eq!(series, [format!("{{{labels}}} 1")]);
    }

    #[test]
    fn the_running_backup_is_the_sum_of_its_pods() {
        let metrics = Metrics::default();
        let tasks = [("Backup", 1), ("Copy", 20), ("Backup", 300)];
        let tasks = tasks.map(|(task, bytes)| serde_json::json!({"task": task, "bytes": bytes}));
        metrics.set_backed_up("toy", "shop", "demo", Some((false, 0)));
        metrics.set_status(
            ["toy", "shop", "demo"],
            &serde_json::json!({"progress": tasks}),
            None,
            Timestamp::UNIX_EPOCH,
        );

        let line =
            r#"quartet_running_backup_bytes{kind="toy",resource_namespace="shop",resource="demo"} 301"#;
        assert!(metrics.text().unwrap().contains(line));
    }

    #[test]
    fn all_metrics_are_documented() {
        let metrics = Metrics::default();
        metrics.count_reconciliation("toy", "Done", Duration::ZERO);
        metrics.count_action("toy", "apply");
        metrics.set_backed_up("toy", "shop", "demo", Some((true, 0)));
        let now = Timestamp::UNIX_EPOCH;
        let standby =
            serde_json::json!({"restore": {"startedAt": now, "standby": true, "replayedUntil": now}});
        metrics.set_status(["toy", "shop", "demo"], &standby, None, now);
        metrics.set_conditions("toy", "shop", "demo", &serde_json::json!([{}]));

        assert_eq!(
            quartet_test_support::metrics::differences(&["Operator"], &metrics.text().unwrap()),
            [""; 0]
        );
    }

    #[test]
    fn recorded_values_are_exported() {
        let metrics = Metrics::default();
        metrics.count_reconciliation("synccluster", "Done", Duration::from_millis(20));
        metrics.count_action("synccluster", "apply");
        metrics.set_leader(true);
        let text = metrics.text().unwrap();
        assert!(text.contains("quartet_reconcile_total{kind=\"synccluster\",outcome=\"Done\"} 1"), "{text}");
        assert!(
            text.contains("quartet_reconcile_total{kind=\"synccluster\",outcome=\"Blocked\"} 0"),
            "{text}"
        );
        assert!(text.contains("quartet_reconcile_seconds_count{kind=\"synccluster\"} 1"), "{text}");
        assert!(text.contains("quartet_actions_total{kind=\"synccluster\",action=\"apply\"} 1"), "{text}");
        assert!(text.contains("quartet_leader 1"), "{text}");
        assert!(metrics.resident.get() > 0);
    }
}
