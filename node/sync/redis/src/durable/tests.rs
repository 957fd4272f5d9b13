use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use prost::Message;

use super::*;

const BYTES_MAX: u64 = 900;

proptest! {
    #[test]
    fn several_writes_apply_together_and_are_refused_only_for_growth(
        rounds in vec((btree_map("[a-e]", option::of(0..200_usize), 1..4), 0..8_u8), 0..40),
    ) {
        let mut table = Table::default();
        for (lengths, kind) in rounds {
            let (is_stale, is_admitted) = (kind == 0, kind == 1);
            let mut puts: Vec<_> = lengths.into_iter().map(|(name, length)| {
                let revision = table.query(0, &name).revision;
                Put { name, revision, value: length.map(|length| vec![7; length]), ..Put::default() }
            }).collect();

            let before = table.snapshot();
            let mut one_by_one = Table::restored(before.clone());
            for put in &puts {
                one_by_one.put(0, Put { bytes_max: u64::MAX, ..put.clone() });
            }
            let fits = is_admitted || one_by_one.bytes() <= BYTES_MAX.max(table.bytes());

            puts.last_mut().unwrap().revision += u64::from(is_stale);
            let writes = Writes { puts, bytes_max: (!is_admitted).then_some(BYTES_MAX), ..Writes::default() };
            let is_done = table.apply_writes(0, writes).verdict() == Verdict::Done;
            prop_assert_eq!(is_done, fits && !is_stale);
            prop_assert_eq!(table.snapshot(), if is_done { one_by_one.snapshot() } else { before });
        }
    }

    /// `wrong`: 0 is a command of another epoch, 1 one for another revision, 2 opens an epoch.
    #[test]
    fn only_current_commands_apply_and_a_snapshot_keeps_everything(
        steps in vec(("[a-d]", option::of(0..200_usize), option::of(1..30_u64), any::<bool>(), 0..10_u8), 0..60),
    ) {
        let (mut table, mut restored) = (Table::default(), Table::default());
        for (now, (name, length, ttl_ms, keeps_ttl, wrong)) in (0..).step_by(3).zip(steps) {
            table.advance(now);
            restored.advance(now);
            let (before, old) = (table.snapshot(), table.query(now, &name));
            prop_assert_ne!(old.ttl_ms, Some(0));
            let (epoch, revision) = (old.epoch ^ u64::from(wrong == 0), old.revision ^ u64::from(wrong == 1));
            let value = length.map(|length| vec![7; length]);
            let is_durable_until_ttl = ttl_ms.is_none();
            let put = Put { epoch, name: name.clone(), revision, value, ttl_ms, keeps_ttl, bytes_max: BYTES_MAX, is_durable_until_ttl };
            let command = Command { open: Some(epoch), put: (wrong != 2).then_some(put) };
            let answer = table.apply(now, command.clone());
            prop_assert_eq!(&restored.apply(now, command), &answer);
            prop_assert_eq!(answer.verdict() == Verdict::Conflict, wrong < 2);
            prop_assert!(answer.verdict() == Verdict::Done || table.snapshot() == before);
            prop_assert!(table.bytes() <= BYTES_MAX);
            restored = Table::restored(Snapshot::decode(&*table.snapshot().encode_to_vec()).unwrap());
            prop_assert_eq!(restored.deadline(), table.deadline());
            if answer.verdict() == Verdict::Done && answer.revision > 0 {
                prop_assert_eq!(restored.keys.is_durable_until_ttl(&name, answer.revision), is_durable_until_ttl);
                prop_assert_eq!(restored.query(now, &name).value, vec![7; length.unwrap()]);
            }
            prop_assert!(*restored.keys.usage() == *table.keys.usage());
        }
    }
}
