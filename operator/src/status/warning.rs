//! Advice to delete a volume ends with a warning, because the volume may have the last copy of some data.

pub(crate) const KEEP_DATA: &str = "Before you delete a claim or the resource, keep the data: set \
    persistentVolumeReclaimPolicy of the PersistentVolumes to Retain.";

/// The members of a GaleraCluster give this advice only as text.
const MEMBER_ADVICE: [&str; 2] =
    ["delete this member's volume claim", "delete this resource and its volumes"];

/// Appends the warning if the operator advises a deletion, or if the message quotes a member that does.
pub(crate) fn with_warning(message: &str, advises_deletion: bool) -> String {
    let shown = if advises_deletion || quotes_member_advice(message) {
        format!("{} {KEEP_DATA}", message.trim_end())
    } else {
        message.to_owned()
    };

    #[cfg(test)]
    tests::assert_warning_fits(&shown);
    shown
}

/// Whether the text contains a member's advice to delete a volume.
pub(crate) fn quotes_member_advice(text: &str) -> bool {
    let text = text.to_lowercase();
    MEMBER_ADVICE.iter().any(|advice| text.contains(advice))
}

#[cfg(test)]
mod tests {
    use super::{KEEP_DATA, quotes_member_advice, with_warning};

    /// Checks every message that a test shows: advice must be marked as a deletion exactly if it reads like one.
    pub(super) fn assert_warning_fits(shown: &str) {
        let advice = shown.strip_suffix(KEEP_DATA);
        let reads_like_deletion = advice.unwrap_or(shown).to_lowercase().split(". ").any(|sentence| {
            let objects = sentence.split_once("delete ").map_or("", |(_, rest)| rest);
            ["claim", "volume", "resource", "the others"].iter().any(|object| objects.contains(object))
        });
        assert_eq!(advice.is_some(), reads_like_deletion, "advises_deletion is wrong for: {shown}");
    }

    #[test]
    fn advice_to_delete_a_volume_says_how_to_keep_its_data() {
        for (message, advises_deletion, warns) in [
            ("Delete their PersistentVolumeClaims and pods.", true, true),
            ("shop-1: Delete this resource and its volumes.", false, true),
            ("Mount the right volume and delete the pod. The volume stays.", false, false),
            ("Waiting for the volumes to be deleted.", false, false),
        ] {
            assert_eq!(with_warning(message, advises_deletion).ends_with(KEEP_DATA), warns, "{message}");
        }
    }

    #[test]
    #[should_panic(expected = "advises_deletion is wrong")]
    fn advice_to_delete_a_volume_that_is_not_marked_fails_a_test() {
        with_warning("Delete their PersistentVolumeClaims and pods.", false);
    }

    #[test]
    fn the_advice_of_current_members_is_recognized() {
        for source in [
            include_str!("../../../node/galera/src/backup/mod.rs"),
            include_str!("../../../node/galera/src/import/source.rs"),
            include_str!("../../../node/galera/src/manager/message.rs"),
            include_str!("../../../node/galera/src/server/installed.rs"),
        ] {
            assert!(quotes_member_advice(source), "no known advice in {:?}", source.lines().next());
        }
    }
}
