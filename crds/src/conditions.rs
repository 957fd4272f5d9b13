//! Conditions: their types and reasons, and how they are updated.

use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

/// An enum whose values are documented in docs/conditions.md: the meaning, and what to do.
macro_rules! words {
    ($(#[$attribute:meta])+ $set:ident { $($word:ident: $meaning:literal $(=> $action:literal)?,)+ }) => {
        $(#[$attribute])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $set { $($word,)+ }

        impl $set {
            pub const ALL: &'static [Self] = &[$(Self::$word,)+];

            pub fn as_str(self) -> &'static str {
                match self { $(Self::$word => stringify!($word),)+ }
            }

            /// The meaning, and what to do or an empty text. Both are Markdown, with links to the pages in docs/.
            pub fn documentation(self) -> (&'static str, &'static str) {
                match self { $(Self::$word => ($meaning, concat!($($action)?)),)+ }
            }
        }
    };
}

words! {
    /// Type of a condition. Types that every kind has come first.
    Type {
        Accepted: "The current spec is in effect. If False, the last accepted spec stays in effect.",
        Progressing: "The operator is making a change, or waits for one to finish.",
        Available: "Clients can use the resource.",
        Degraded: "Something needs attention. Clients may still be served.",
        Ready: "The current spec is in effect, and every member reports that it is healthy.",
        BackedUp: "With `backup`: the last backup succeeded and is not too old. Ready does not depend on it.",
        QuorumAtRisk: "Members share a node or a zone, so that its loss would cost the quorum. Absent otherwise. Ready does not depend on it.",
        OldStorageClass: "Members have volumes of another StorageClass than the spec names. Absent otherwise. Ready does not depend on it.",
        LeaderElected: "Every Raft group has a leader. Not in GaleraCluster.",
        MembershipStable: "The voting members match the spec. Not in GaleraCluster.",
        FullyReplicated: "StorageCluster: every file has all its copies, on members that answer. Ready does not depend on it.",
        MetadataCopied: "StorageCluster with `metadata.mysql`: the copy in MySQL is current. Ready does not depend on it.",
        Moving: "ShardedDatabase: the data is [moving to new shards](sharded-database/moves.md).",
        Quorate: "GaleraCluster: a member is part of a Primary component.",
        ProxyAvailable: "GaleraCluster: all proxies are ready.",
        Recovering: "GaleraCluster: there is no Primary component, and the operator is restoring one.",
        SchemaApplied: "GaleraCluster: databases and users match the spec.",
        Stalled: "The resource will not become Ready until somebody acts. Absent otherwise, as Flux expects. A missing Secret counts only after two minutes.",
        Importing: "GaleraCluster and ShardedDatabase with `import`: the data is being imported, and clients can only read.",
        VolumesCannotGrow: "With `storage.maxSize`: a volume cannot [grow](operations.md#let-volumes-grow). Absent otherwise. Ready does not depend on it.",
        ChangeStreamsProtected: "ShardedDatabase with `replication.keepChangeStreams`: every [change stream](sharded-database/change-data-capture.md) would continue after a failover. Ready does not depend on it.",
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    True,
    False,
    Unknown,
}

words! {
    /// Reason for the status of a condition.
    Reason {
        Unobserved: "The operator has not checked the resource yet."
            => "If this lasts, check that the operator is running and watches this namespace.",
        SpecAccepted: "The spec is in effect.",
        StorageClassNotFound: "The StorageClass does not exist, or none is set and the cluster has no default."
            => "Set `storage.storageClassName` to a class that `kubectl get storageclass` lists.",
        StorageNotExpandable: "`storage.size` was increased, but the StorageClass does not allow expansion."
            => "Set the old size again, or set `allowVolumeExpansion` on the StorageClass if its driver supports it. \
                Otherwise, [move to another class](operations.md#move-to-another-storageclass).",
        ResourcesImpossible: "A resource request is zero or higher than its limit."
            => "Correct the field that the message names.",
        ImageInvalid: "`image` is not a valid image reference, or its MariaDB cannot load Quartet's library."
            => "Correct `image`, or remove it to use the default.",
        ImageTooOld: "A member runs a version of Quartet before 0.7.0, so the operator changes no pods and no settings, and takes no backups. Or a member ignores a setting that the message names."
            => "For a version before 0.7.0, remove the old image from the spec or the chart, set `hibernated` to true, wait for the reason `Hibernated`, and set it to false. For an ignored setting, use a newer image, or remove the field. If the update of the pods is waiting, set the annotation `quartet.dev/restart`.",
        NameInvalid: "The resource's name cannot be used in the names of its objects."
            => "Create the resource under another name.",
        ReservedKey: "`podTemplate` or `inheritedMetadata` sets a label or annotation that belongs to the operator or to Kubernetes."
            => "Use another key.",
        SecretNotFound: "A Secret in the spec, or its key, does not exist. The last valid value stays in effect."
            => "Create the Secret, or correct its name. The rest of the spec is in effect.",
        SecretInvalid: "A password or token is empty, longer than 256 characters, or contains line breaks or control characters. \
                        Or a certificate cannot be used. \
                        The last valid value stays in effect."
            => "Change the value of the key that the message names. The rest of the spec is in effect.",
        SpecInvalid: "Another value in the spec is invalid, or the API server rejects an object made from the spec."
            => "Correct the field that the message names.",
        Paused: "`paused` is true: the operator updates only the status. It does not replace lost members."
            => "Set `paused` to false to continue.",
        Hibernating: "`hibernated` is true, and the pods are being stopped.",
        Hibernated: "`hibernated` is true: all pods are stopped, and the volumes are kept."
            => "Set `hibernated` to false to start the pods.",
        StartingMembers: "Pods are starting or have not answered yet."
            => "If this lasts, run `kubectl describe pod`: the image, the volume or a node with enough room may be missing.",
        Founding: "The cluster is being created from its empty members."
            => "If this lasts, check that no NetworkPolicy blocks [the members' ports](security.md#ports).",
        Growing: "Members are being added. A new member receives a copy of the data first."
            => "If this lasts, the message says what it is waiting for.",
        Shrinking: "Members are being removed. This needs a majority of the other members. \
                    StorageCluster: their copies are moved to the other members first."
            => "If this lasts, the message says what it is waiting for.",
        ReplacingMember: "A member that lost its data is rejoining the cluster. It cannot vote yet.",
        ResettingMember: "A member with damaged or outdated data is deleting it, and then rejoins.",
        RollingOut: "Members are restarting one at a time with a new pod template or new parameters.",
        RebuildingTopology: "ShardedDatabase: a majority of the routers lost their volumes. The operator rebuilds their state from the instances."
            => "If this lasts, see [The routers' volumes are lost](operations.md#the-routers-volumes-are-lost).",
        SwitchingOver: "ShardedDatabase: a replica becomes the primary, as an annotation of its pod asks."
            => "If this lasts, the message says what it is waiting for.",
        Moving: "ShardedDatabase: the data is moving to new shards. Clients are served."
            => "If this lasts, the message says what it is waiting for.",
        MoveBlocked: "ShardedDatabase: the data cannot move. The old shards serve."
            => "Do what the message says, or revert the spec.",
        RolloutWaiting: "The rolling update is waiting for members to become healthy."
            => "See [Rolling update does not finish](operations.md#rolling-update-does-not-finish).",
        Securing: "Members are applying new certificates or tokens. Clients are served."
            => "If this lasts, check the log of the pod that the message names, and that its image supports `tls` and `auth`.",
        ResizingVolumes: "The volumes are being expanded."
            => "If this lasts, run `kubectl describe pvc`.",
        VolumesNotReplaced: "`storage.storageClassName` applies only to new claims."
            => "[Replace the volumes](operations.md#move-to-another-storageclass) that the message names.",
        Settled: "No changes are in progress.",
        AllLeadersElected: "Every Raft group has a leader.",
        LeaderMissing: "A Raft group has no leader. An election takes seconds."
            => "If this lasts, a majority of the members is unreachable. See `MembersUnready`.",
        NotFounded: "The cluster has not been created yet."
            => "See `StartingMembers`.",
        NodeShared: "The loss of one node would cost the quorum, or all instances of a shard."
            => "Add nodes, and [move a member](common.md#scheduling).",
        ZoneShared: "The loss of one zone would cost the quorum, or all instances of a shard."
            => "To survive that, use three zones, and [move a member](common.md#scheduling).",
        AllMembersVote: "The voting members match the spec.",
        MembershipChanging: "The voting members do not match the spec yet, or are not known."
            => "If this lasts, see `Growing`.",
        Serving: "Clients can use the resource.",
        PrimaryComponent: "GaleraCluster: a member is part of a Primary component.",
        PrimaryMissing: "GaleraCluster: no reachable member is part of a Primary component. \
                         ShardedDatabase: a shard has no primary."
            => "GaleraCluster: see the condition `Recovering`. ShardedDatabase: check the pods of that shard.",
        Recovering: "GaleraCluster: the operator is checking what data the members have."
            => "If this lasts, check the logs of the members that the message names.",
        Bootstrapping: "The cluster continues from one member. GaleraCluster: as a new Primary component."
            => "If this lasts, check the log of that member.",
        WaitingForMembers: "GaleraCluster: members that may hold newer data do not answer. No member is bootstrapped without them."
            => "Bring these members back. If they are lost, follow the message; first make sure that their nodes are off.",
        Joining: "GaleraCluster: a member is receiving data from another one."
            => "A full transfer takes time. The member's log shows its progress.",
        ProxyServing: "GaleraCluster: all proxies are ready.",
        ProxyUnready: "GaleraCluster: some proxies are not ready."
            => "Run `kubectl describe pod -l app.kubernetes.io/component=proxy`.",
        SchemaInForce: "GaleraCluster: databases and users match the spec.",
        SchemaPending: "GaleraCluster: databases and users do not match the spec yet."
            => "If this lasts, check that there is a Primary component. If Secrets were restored from a backup, \
                delete the Secret `NAME-passwords`; the operator creates it again.",
        SchemaRefused: "The database rejected a statement or parameter from the spec. ShardedDatabase: or a table cannot be \
                distributed as the spec says."
            => "The message contains the statement or the table, and the cause. Correct `initSql` or the table.",
        AllMembersReady: "The spec is in effect, and all members are ready.",
        Healthy: "No problems detected.",
        MembersUnready: "Members do not answer, are not ready, or lag behind."
            => "See [A member is down](operations.md#a-member-is-down).",
        VolumeNearlyFull: "GaleraCluster: a volume has less than 5 % or 64 MiB left. A full volume stops all writes. \
            ShardedDatabase: a shard [refuses more data](sharded-database/sizing.md#a-full-shard). \
            StorageCluster: a member has used 90 % of its [space, inodes or memory for names](storage-cluster/sizing.md); Ready stays True. \
            SyncCluster: a volume has less than 10 % and less than 1 GiB left; Ready stays True."
            => "Increase `storage.size` if the StorageClass allows expansion, or delete data. For names, increase the memory.",
        ReplicationHeldUp: "Writes wait for a member that cannot keep up, or for a session's lock on that member. \
                            GaleraCluster: or a setting such as `read_only` makes a member refuse them. Ready stays True."
            => "See [Replication is held up](operations.md#replication-is-held-up).",
        TablesNotReplicated: "GaleraCluster: there are tables with another engine than InnoDB. Their rows exist only on the member that \
                              wrote them. Ready stays True."
            => "[Copy them into InnoDB tables](galera-cluster/operations.md#tables-that-are-not-replicated).",
        RowsDiffer: "GaleraCluster: members have different rows in a table, usually after DDL that computes values. Ready stays True."
            => "[Make the rows equal](galera-cluster/operations.md#members-with-different-rows).",
        AllCopiesStored: "StorageCluster: every file has all its copies.",
        CopiesMissing: "StorageCluster: files have too few copies. The members are making them."
            => "If this lasts, see [Copies are missing](operations.md#copies-are-missing).",
        CopiesUnreachable: "StorageCluster: a member that holds copies does not answer, or has lost its data."
            => "See [A member is down](operations.md#a-member-is-down).",
        CopiesUnknown: "StorageCluster: there is no leader, or its version does not report copies."
            => "If this lasts, see the condition `LeaderElected`, and check `image`.",
        RefillStuck: "StorageCluster: no copy for a replaced volume or a growth has arrived for 30 minutes. Evictions are allowed again, \
                      and can lose the last copy of a file. Ready stays True."
            => "Replace no other node or volume. See [Copies are missing](operations.md#copies-are-missing).",
        Rebalancing: "StorageCluster: copies are being adjusted to new members, zones or settings.",
        FilesLost: "StorageCluster: files have no good copy. Ready stays True."
            => "See [Files are lost](operations.md#files-are-lost).",
        MysqlCurrent: "StorageCluster: the copy in MySQL is less than 10 s behind.",
        MysqlBehind: "StorageCluster: the copy in MySQL is not current. It catches up by itself."
            => "If this lasts, the message contains the last error. Check MySQL, the URL and NetworkPolicies.",
        BackupCurrent: "The last scheduled backup is in the bucket.",
        BackupPending: "There is no backup yet. The first one starts when the cluster serves."
            => "If this lasts, check that the resource is Ready, and that its image supports `backup`.",
        BackupFailed: "The last backup failed, the bucket cannot be read, WAL is not archived, or the archive has lost an object. The operator tries again."
            => "See [When a backup fails](backups.md#when-a-backup-fails).",
        BackupDamaged: "The newest backup is damaged, and is not offered. Older ones are kept."
            => "See [Verification](backups.md#verification).",
        RetentionFailed: "Backups succeed, but old ones cannot be removed, so the bucket grows."
            => "The message has the cause. Check that the key may delete objects.",
        BackupTooOld: "A scheduled backup is overdue."
            => "Check that the resource is Ready, and neither paused nor hibernated.",
        Restoring: "The cluster is being created from a backup, or a standby is being promoted.",
        RestoreFailed: "The backup cannot be found, read or used. The members try again, and serve no clients."
            => "See [When a restore fails](backups.md#when-a-restore-fails).",
        MemberBlocked: "A member does not take part: its data is damaged, its MariaDB keeps failing, its pod's first \
            address is an IPv6 address, or `manager/shards.json` on its volume is invalid."
            => "See [A member's data is damaged](operations.md#a-members-data-is-damaged).",
        MemberEmpty: "A member lost its data and cannot rejoin until a majority of the other members is available."
            => "Bring the other members back.",
        DataLost: "Acknowledged data is on none of the available volumes."
            => "See [Lost data or lost quorum](operations.md#lost-data-or-lost-quorum).",
        QuorumLost: "A majority of the voting members lost their data."
            => "See [Lost data or lost quorum](operations.md#lost-data-or-lost-quorum).",
        ForeignMember: "A volume contains data of another cluster, from before a recovery, or with another number of partitions."
            => "See [A volume belongs to another cluster](operations.md#a-volume-belongs-to-another-cluster).",
        NameTaken: "An object that Quartet does not manage already has a name that this resource needs. It is not changed."
            => "Rename or delete that object, or create the resource under another name. For a volume of this resource, the \
                message says how to label it.",
        StepFailed: "The last operation failed and will be retried, after 1 s at first and at most every 5 min."
            => "The message contains the error. `forbidden` means that the operator lacks a permission that the chart grants.",
        DurableKeysFull: "SyncCluster: the room for durable keys of the cache is full or almost full. Ready stays True."
            => "The message names the prefix that uses most of it. See [When the room is full](synccluster/redis.md#when-the-room-is-full).",
        LifecycleRulesDisabled: "StorageCluster: the lifecycle rules of a bucket were restored from a backup, or are ambiguous. \
                                 They delete nothing. Ready stays True."
            => "[Check the rules, and put them again or delete them](storage-cluster/s3.md#lifecycle-rules).",
        ShardUnreachable: "ShardedDatabase: every shard has a primary, but a router cannot serve clients."
            => "The message has the router's error. Check that no NetworkPolicy blocks [the members' ports](security.md#ports).",
        Importing: "The data is being imported from another server. Clients can only read."
            => "In the phase `Following`, stop the source's writers and set `import.finish`.",
        ImportBlocked: "The import cannot start, or has failed. The source's data is unchanged."
            => "Do what the message says.",
        Imported: "The import is done, and clients can write.",
        MovePreview: "ShardedDatabase: `moves.preview` is true, so the changed spec starts no move. The old shards serve."
            => "Read `status.move.preview`. Then set `moves.preview` to false, or revert the spec.",
        Following: "ShardedDatabase: the resource is a [standby](sharded-database/standby.md), and serves no clients."
            => "To promote it, set `restore.follow` to false.",
        StandbyBehind: "ShardedDatabase: the standby is more than 10 minutes behind, cannot follow, or does not match its source."
            => "See [When a standby is not Ready](sharded-database/standby.md#when-a-standby-is-not-ready).",
        WaitingForBackup: "The rolling update [waits for a running backup](upgrade.md#updates-wait-for-a-backup). Clients are served."
            => "To give up that backup, run `kubectl quartet restart`.",
        MaxSizeReached: "A volume is 80 % full, and has reached `storage.maxSize`."
            => "Increase that, or delete data.",
        ExpansionFailed: "The API server or the storage driver refuses a larger claim, or the volume or its file system has not followed it."
            => "Remove the cause in the message, such as a quota. The expansion then continues. See [If a volume cannot grow](operations.md#if-a-volume-cannot-grow).",
        ExpansionNotAllowed: "`storage.maxSize` is set, but the StorageClass does not allow expansion."
            => "Set its `allowVolumeExpansion` if its driver supports that, or [move to another](operations.md#move-to-another-storageclass).",
        VolumeFailing: "A running member cannot write to its volume, or cannot read from it."
            => "See [A volume fails](operations.md#a-volume-fails).",
        DataDamaged: "A database server has found damaged data on its volume. Ready stays True."
            => "See [Data is damaged](operations.md#data-is-damaged).",
        ConnectionsExhausted: "A member has used up its connections or a similar limit, and refuses further clients. Ready stays True."
            => "See [Connections are exhausted](operations.md#connections-are-exhausted).",
        ReplicaStalled: "A running member has changes to apply, and has made no progress for two minutes."
            => "See [A replica has stalled](operations.md#a-replica-has-stalled).",
        SessionsBlocked: "Clients of a database server have been waiting behind the same transaction for a minute. Ready stays True."
            => "See [Sessions are blocked](operations.md#sessions-are-blocked).",
        QueuesFull: "SyncCluster: messages are refused for lack of room, and no consumer acknowledges any. Ready stays True."
            => "See [Queues are full](operations.md#queues-are-full).",
        RequestsFailing: "Requests of clients keep failing or hanging for another cause. Ready stays True."
            => "See [Requests keep failing](operations.md#requests-keep-failing).",
        Unauthenticated: "SyncCluster and StorageCluster: clients need no token, although the spec does not have `auth.open: true`. Ready stays True."
            => "[Give the clients their token, and then require it](tls.md#close-an-open-resource). Or set `auth.open: true`.",
        NoSlots: "No consumer has created a replication slot.",
        SlotsCopied: "Every replica that can be elected has a copy of every replication slot.",
        NoReplica: "A shard has replication slots, but no replica that could continue their streams."
            => "See [When a slot is not protected](sharded-database/change-data-capture.md#when-a-slot-is-not-protected).",
        WaitingForConsumer: "A replication slot can be copied only after its consumer has connected and confirmed newer changes."
            => "See [When a slot is not protected](sharded-database/change-data-capture.md#when-a-slot-is-not-protected).",
        VolumeFull: "Replication slots are not copied while the volume of their primary is full."
            => "See [A full shard](sharded-database/sizing.md#a-full-shard).",
        SlotInvalidated: "A replication slot can no longer be read, because its consumer has fallen too far behind, or because its stream would have a gap."
            => "Drop the slot, and let the consumer take a new snapshot.",
        NotInEffect: "`replication.keepChangeStreams` is not in effect yet."
            => "See [When a slot is not protected](sharded-database/change-data-capture.md#when-a-slot-is-not-protected).",
    }
}

impl Status {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }
}

impl From<bool> for Status {
    fn from(holds: bool) -> Self {
        if holds { Self::True } else { Self::False }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The current state of one condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    pub r#type: Type,
    pub status: Status,
    pub reason: Reason,
    pub message: String,
}

impl Observation {
    pub fn new(r#type: Type, status: impl Into<Status>, reason: Reason, message: impl Into<String>) -> Self {
        Self { r#type, status: status.into(), reason, message: message.into() }
    }

    /// Before the operator has checked the resource.
    pub fn unknown(r#type: Type) -> Self {
        Self::new(r#type, Status::Unknown, Reason::Unobserved, "Not checked yet.")
    }
}

/// Longer messages are cut. Kubernetes allows 32 KiB, but nobody reads that.
pub const MESSAGE_LENGTH: usize = 1024;

/// Updates conditions. The transition time changes only with the status, so that an unchanged observation changes nothing.
/// Types that were not observed are kept.
pub fn update(
    before: &[Condition],
    observed: &[Observation],
    generation: Option<i64>,
    now: &Time,
) -> Vec<Condition> {
    let mut after = before.to_vec();
    for seen in observed {
        let old = after.iter().position(|condition| condition.type_ == seen.r#type.as_str());
        let since = old
            .map(|at| &after[at])
            .filter(|condition| condition.status == seen.status.as_str())
            .map_or(now, |condition| &condition.last_transition_time);
        let new = Condition {
            type_: seen.r#type.as_str().to_owned(),
            status: seen.status.as_str().to_owned(),
            reason: seen.reason.as_str().to_owned(),
            message: seen.message.chars().take(MESSAGE_LENGTH).collect(),
            observed_generation: generation,
            last_transition_time: since.clone(),
        };
        match old {
            Some(at) => after[at] = new,
            None => after.push(new),
        }
    }
    after
}

pub fn find(conditions: &[Condition], r#type: Type) -> Option<&Condition> {
    conditions.iter().find(|condition| condition.type_ == r#type.as_str())
}

/// Whether `Ready` or `Available` is True, or is False only because of a fault that a running member reports about itself.
///
/// Such findings only inform. Whatever acts or waits asks this, so that a fault does not hold up its own cure.
pub fn holds_apart_from_findings(condition: &Condition) -> bool {
    let findings = [Reason::VolumeFailing, Reason::ReplicaStalled];
    condition.status == "True" || findings.iter().any(|reason| condition.reason == reason.as_str())
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;

    use super::*;

    fn at(second: i64) -> Time {
        Time(jiff::Timestamp::from_second(second).unwrap())
    }

    fn ready(holds: bool, message: &str) -> Observation {
        Observation::new(Type::Ready, holds, Reason::Serving, message)
    }

    #[test]
    fn the_transition_time_moves_only_with_the_status() {
        let first = update(&[], &[ready(false, "a")], Some(1), &at(10));
        let same_status = update(&first, &[ready(false, "b")], Some(2), &at(20));
        assert_eq!(same_status[0].last_transition_time, at(10));
        assert_eq!(same_status[0].message, "b");
        assert_eq!(same_status[0].observed_generation, Some(2));
        let flipped = update(&same_status, &[ready(true, "c")], Some(2), &at(30));
        assert_eq!(flipped[0].last_transition_time, at(30));
    }

    #[test]
    fn an_unchanged_observation_changes_nothing() {
        let first = update(&[], &[ready(true, "a"), Observation::unknown(Type::Degraded)], Some(1), &at(10));
        assert_eq!(
            update(&first, &[ready(true, "a"), Observation::unknown(Type::Degraded)], Some(1), &at(99)),
            first
        );
    }

    #[test]
    fn a_type_that_is_not_observed_is_kept() {
        let first = update(&[], &[Observation::unknown(Type::Degraded)], Some(1), &at(10));
        let second = update(&first, &[ready(true, "a")], Some(1), &at(20));
        assert!(find(&second, Type::Degraded).is_some() && find(&second, Type::Ready).is_some());
    }

    const INTRODUCTION: &str = "\
# Conditions

<!-- Generated from crds/src/conditions.rs: edit that. -->

`kubectl describe` shows the conditions of a resource. Each has a type, a status, a reason and a message. The column REASON
of `kubectl get` shows the reason of `Ready`, and PROBLEM that of `Degraded` while it is True. These tables are complete.

A condition is `Unknown` until the operator has checked the resource, and `Ready` also while `paused` is true.
";

    /// `QUARTET_WRITE_DOCS=1 cargo test -p quartet-crds` writes the page instead of comparing it.
    #[test]
    fn the_page_of_conditions_is_up_to_date() {
        let mut page = format!("{INTRODUCTION}\n## Types\n\n| type | True means |\n|---|---|\n");
        for known in Type::ALL {
            writeln!(page, "| `{}` | {} |", known.as_str(), known.documentation().0).unwrap();
        }
        page += "\n## Reasons\n\n| reason | meaning | what to do |\n|---|---|---|\n";
        let mut reasons = Reason::ALL.to_vec();
        reasons.sort_by_key(|reason| reason.as_str());
        for reason in reasons {
            let (meaning, action) = reason.documentation();
            writeln!(page, "| `{reason}` | {meaning} | {action} |").unwrap();
        }
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/conditions.md");
        if std::env::var_os("QUARTET_WRITE_DOCS").is_some() {
            std::fs::write(file, &page).unwrap();
        }
        let written = std::fs::read_to_string(file).unwrap();
        assert_eq!(written, page, "write docs/conditions.md again with QUARTET_WRITE_DOCS=1");
    }
}
