//! `lower_case_table_names` in `spec.config` can be chosen only when the cluster is created.
//!
//! Members keep the value of their data in any case. These checks spare them a restart, and tell the user at once.

use k8s_openapi::api::apps::v1::StatefulSet;
use quartet_crds::{
    conditions::Reason,
    galera_cluster::{GaleraCluster, GaleraClusterSpec},
};

use super::{LiveCluster, config};
use crate::{reconcile::Fault, spec::faults::fault};

/// A member of an earlier release exits on this flag. It would use the value without recording it, or lose it together
/// with a rejected `config`.
pub(super) const FLAG: &str = "--lower-case-table-names";
/// How a member's error begins if its data has another value than its settings.
const CONFLICT: &str = "the data has lower_case_table_names";

/// Whether a member rejects its settings because of its data. Members report this only as text.
pub(super) fn is_conflict(config_refused: &str) -> bool {
    config_refused.starts_with(CONFLICT)
}

pub(super) fn faults(obj: &GaleraCluster, seen: &LiveCluster) -> Vec<Fault> {
    let is_wanted = config::has_lower_case_names(&obj.spec.config);
    let mut all = if is_wanted { equal_databases(&obj.spec) } else { Vec::new() };

    if let Some(created) = created_with(obj, seen).filter(|created| *created != is_wanted) {
        let message = format!(
            "lower_case_table_names must stay {}, as when the cluster was created. For another value, create a new \
             cluster and load a dump into it",
            u8::from(created)
        );
        all.push(fault("spec.config", Reason::SpecInvalid, message));
    }
    all
}

/// None before the cluster has data, and if the StatefulSet was made for volumes that have another value.
fn created_with(obj: &GaleraCluster, seen: &LiveCluster) -> Option<bool> {
    obj.status.as_ref()?.cluster.as_ref()?;
    let mut errors = seen.reports().filter_map(|report| report.config_refused.as_deref());
    if errors.any(is_conflict) {
        return None;
    }
    seen.members.stateful_set.as_ref().map(has_flag)
}

fn has_flag(set: &StatefulSet) -> bool {
    let pod = set.spec.iter().filter_map(|spec| spec.template.spec.as_ref());
    pod.flat_map(|pod| &pod.containers).flat_map(|it| it.args.iter().flatten()).any(|word| word == FLAG)
}

fn equal_databases(spec: &GaleraClusterSpec) -> Vec<Fault> {
    let faults = spec.databases.iter().enumerate().filter_map(|(index, database)| {
        let other = spec.databases[..index].iter().find(|it| it.name.eq_ignore_ascii_case(&database.name))?;
        let message = format!(
            "\"{}\" and \"{}\" are the same database with lower_case_table_names = 1; remove one",
            other.name, database.name
        );
        Some(fault(format!("spec.databases[{index}].name"), Reason::SpecInvalid, message))
    });
    faults.collect()
}

#[cfg(test)]
mod tests {
    use quartet_crds::{conditions::Type, galera_cluster::Database};

    use super::*;
    use crate::galera_cluster::fixture::{Cluster, cluster};

    const ON: &str = "Lower-Case-Table-Names = '1' # Windows";

    fn created(config: &str) -> Cluster {
        cluster().with_spec(|spec| config.clone_into(&mut spec.config)).settled()
    }

    fn is_flagged(cluster: &Cluster) -> bool {
        has_flag(cluster.seen().members.stateful_set.as_ref().unwrap())
    }

    #[test]
    fn a_change_is_rejected_and_restarts_no_member() {
        for (first, second) in [("", ON), (ON, ""), (ON, "lower_case_table_names = 0")] {
            let mut cluster = created(first);
            let pods =
                |cluster: &Cluster| cluster.pods.values().map(|pod| pod.uid.clone()).collect::<Vec<_>>();
            let before = pods(&cluster);

            cluster.change(|spec| second.clone_into(&mut spec.config));
            cluster.rounds(50);
            assert_eq!(cluster.condition(Type::Accepted), ("False".to_owned(), "SpecInvalid".to_owned()));
            assert_eq!((pods(&cluster), is_flagged(&cluster)), (before, first == ON));
        }
    }

    #[test]
    fn a_resource_on_volumes_with_another_value_can_be_corrected() {
        let mut cluster = created("");
        cluster.own.config_errors.extend((0..3).map(|ordinal| (ordinal, format!("{CONFLICT} = 1"))));
        cluster.rounds(5);
        assert_eq!(cluster.condition(Type::Accepted).0, "False");

        cluster.change(|spec| ON.clone_into(&mut spec.config));
        cluster.rounds(2);
        cluster.own.config_errors.clear();
        cluster.settle();
        assert!(is_flagged(&cluster) && cluster.condition(Type::Accepted).0 == "True");
    }

    #[test]
    fn databases_must_differ_in_more_than_case() {
        for (config, expected) in [("", 0), (ON, 1)] {
            let cluster = cluster().with_spec(|spec| {
                config.clone_into(&mut spec.config);
                spec.databases.push(Database { name: "Beauty".to_owned(), init_sql: None });
            });
            assert_eq!(faults(&cluster.resource, &cluster.seen()).len(), expected);
        }
    }
}
