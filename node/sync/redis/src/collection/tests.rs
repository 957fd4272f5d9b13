use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message as _;

use super::*;
use crate::command::Step;
use crate::durable::{Put, Snapshot, Table, Verdict, Writes};

fn slot(collection_bytes_max: Option<usize>) -> Slot {
    Slot { value_bytes_max: 1 << 20, collection_bytes_max, ..Slot::default() }
}

fn run(slot: &mut Slot, words: &[&str]) -> Reply {
    let (command, arguments) = words.split_first().unwrap();
    let words = [command, &"key"].into_iter().chain(arguments);
    slot.apply(&Step { arguments: words.map(|word| Bytes::from((*word).to_owned())).collect() })
}

/// Some are larger than a leaf.
fn name(number: usize) -> String {
    format!("{number:0width$}", width = if number.is_multiple_of(97) { 1500 } else { 20 + number % 200 })
}

/// Also returns the next cursor.
fn scan(slot: &mut Slot, cursor: &str) -> (Vec<Reply>, String) {
    let Reply::Array(page) = run(slot, &["sscan", cursor, "count", "50"]) else { panic!("no page") };
    let [Reply::Bulk(next), Reply::Array(members)] = &page.into_replies()[..] else { panic!("no page") };
    (members.clone().into_replies(), String::from_utf8(next.to_vec()).unwrap())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    /// Each round adds or removes a range of members, so the set grows and shrinks through all forms.
    #[test]
    fn a_sorted_set_equals_a_sorted_list_and_its_clones_do_not_change(
        rounds in vec((0..1500_usize, 1..400_usize, proptest::option::weighted(0.6, 0..20_u8), 1..60_usize), 1..16),
    ) {
        let mut set = Elements::new(Collection::SortedSet, Vec::new());
        let mut model = BTreeMap::new();
        for (first, count, score, step) in rounds {
            let earlier = (set.clone(), set.encode());
            for numbers in (first..first + count).collect::<Vec<_>>().chunks(step) {
                let mut edit = Edit::default();
                for name in numbers.iter().copied().map(name) {
                    if let Some(score) = score {
                        edit.set(name.as_bytes(), &f64::from(score).to_le_bytes());
                        model.insert(name, score);
                    } else {
                        edit.remove(name.as_bytes());
                        model.remove(&name);
                    }
                }
                let predicted = set.bytes_after(&edit);
                set = set.edited(&edit);
                prop_assert_eq!(set.bytes(), predicted);
            }

            let sorted: BTreeSet<_> = model.iter().map(|(name, score)| (*score, name.as_bytes())).collect();
            prop_assert!(set.iter().map(|(name, _)| name).eq(sorted.iter().map(|(_, name)| *name)));
            for (rank, (_, name)) in sorted.iter().enumerate().step_by(7) {
                prop_assert_eq!(set.rank(name), Some(rank));
                prop_assert_eq!(set.iter_from(rank).next().unwrap().0, *name);
            }
            prop_assert!(set.encode().len() == set.bytes() && Elements::decode(&set.encode()).unwrap() == set);
            prop_assert!(earlier.0.encode() == earlier.1);
        }
    }

    /// The log gets only the edits, so it must end with the same list as the commands.
    #[test]
    fn a_list_equals_a_deque_at_any_size_and_its_edits_repeat_it(rounds in vec((0..6_u8, 1..300_usize), 1..40)) {
        let mut slot = slot(Some(usize::MAX));
        let mut model = VecDeque::new();
        let mut numbers = 0..;
        for (command, count) in rounds {
            let before = slot.collection(Collection::List).unwrap();
            slot.edit = Some(Edit::default());
            match command {
                0..=2 => {
                    let added: Vec<_> = numbers.by_ref().take(count).map(|number| name(number % 500)).collect();
                    let command = if command == 0 { "lpush" } else { "rpush" };
                    run(&mut slot, &[command].into_iter().chain(added.iter().map(String::as_str)).collect::<Vec<_>>());
                    for element in added {
                        if command == "lpush" { model.push_front(element) } else { model.push_back(element) }
                    }
                }
                3 => {
                    let popped = std::iter::from_fn(|| model.pop_back()).take(count).map(Reply::bulk);
                    let expected = if before.len() == 0 { Reply::nil_array() } else { Reply::array(popped) };
                    prop_assert_eq!(run(&mut slot, &["rpop", &count.to_string()]), expected);
                }
                4 => {
                    run(&mut slot, &["lrem", "-1", &name(count)]);
                    model.iter().rposition(|element| *element == name(count)).map(|at| model.remove(at));
                }
                _ => {
                    run(&mut slot, &["ltrim", &count.to_string(), "-1"]);
                    model.drain(..count.min(model.len()));
                }
            }

            let after = slot.collection(Collection::List).unwrap();
            prop_assert!(after.iter().map(|(_, element)| element).eq(model.iter().map(String::as_bytes)));
            prop_assert!(after.encode().len() == after.bytes() && Elements::decode(&after.encode()).unwrap() == after);
            if let Some(edit) = &slot.edit {
                prop_assert_eq!(before.bytes_after(edit), after.bytes());
                prop_assert!(before.edited(edit) == after);
            }
        }
    }

    /// Each round sets or removes a range of fields, and may continue with the stored form.
    #[test]
    fn a_hash_keeps_the_order_of_insertion_at_any_size(
        rounds in vec((0..700_usize, 1..400_usize, proptest::option::weighted(0.6, ".{0,9}"), 1..60_usize, any::<bool>()), 1..16),
    ) {
        let mut hash = Elements::new(Collection::Hash, Vec::new());
        let mut model: Vec<(String, String)> = Vec::new();
        for (first, count, value, step, is_restored) in rounds {
            for numbers in (first..first + count).collect::<Vec<_>>().chunks(step) {
                let mut edit = Edit::default();
                for name in numbers.iter().copied().map(name) {
                    let Some(value) = &value else {
                        edit.remove(name.as_bytes());
                        model.retain(|(field, _)| *field != name);
                        continue;
                    };
                    edit.set(name.as_bytes(), value.as_bytes());
                    match model.iter_mut().find(|(field, _)| *field == name) {
                        Some((_, earlier)) => earlier.clone_from(value),
                        None => model.push((name, value.clone())),
                    }
                }
                hash = hash.edited(&edit);
            }
            prop_assert_eq!(hash.encode().len(), hash.bytes());
            if is_restored {
                hash = Elements::decode(&hash.encode()).unwrap();
            }

            prop_assert!(hash.iter().eq(model.iter().map(|(field, value)| (field.as_bytes(), value.as_bytes()))));
            prop_assert!(hash.iter().all(|(field, value)| hash.get(field) == Some(value)));
            prop_assert!(!hash.is_large() || hash.iter_from_position(0).count() == model.len());
        }
    }

    /// The home logs what its slot says, for each batch of commands. Another member restores each snapshot.
    #[test]
    fn the_log_has_what_the_home_has(batches in vec(vec((0..12_u8, 0..300_usize, 1..60_usize), 1..4), 1..40)) {
        let (mut home, mut table) = (slot(Some(usize::MAX)), Table::default());
        table.build_structures();
        for batch in batches {
            home.edit = home.value.is_some().then(Edit::default);
            for (kind, first, count) in batch {
                let names: Vec<_> = (first..first + count).map(name).collect();
                let count = count.to_string();
                let words = match kind {
                    0 if first < 100 => vec!["del"],
                    0..3 => vec!["spop", &count],
                    3..5 => ["srem"].into_iter().chain(names.iter().map(String::as_str)).collect(),
                    _ => ["sadd"].into_iter().chain(names.iter().map(String::as_str)).collect(),
                };
                prop_assert!(run(&mut home, &words).errors().next().is_none());
            }

            let edits: BTreeMap<_, _> = home.logged_edit().map(|edit| ("key".to_owned(), edit.clone())).into_iter().collect();
            let value = home.stored_value().filter(|_| edits.is_empty()).map(Vec::from);
            let put = Put { name: "key".into(), revision: table.query(0, "key").revision, value, ..Put::default() };
            let writes = Writes { puts: vec![put], edits, ..Writes::default() };

            let mut restored = Table::restored(Snapshot::decode(&*table.snapshot().encode_to_vec()).unwrap());
            restored.build_structures();
            restored.apply_writes(0, writes.clone());
            prop_assert_eq!(table.apply_writes(0, writes).verdict(), Verdict::Done);
            prop_assert!(restored.snapshot() == table.snapshot());
            prop_assert!(table.encoded_snapshot().concat() == table.snapshot().encode_to_vec());
            prop_assert_eq!((restored.bytes(), restored.structure_bytes()), (table.bytes(), table.structure_bytes()));

            let answer = table.query(0, "key");
            let logged = table.keys().large("key", answer.revision).map_or(answer.value, |large| large.encode());
            let at_home = home.stored_value().unwrap_or_default();
            prop_assert!(logged == at_home);
        }
    }
}

#[test]
fn a_scan_returns_each_member_that_stays_once_through_changes_and_handovers() {
    let mut home = slot(Some(usize::MAX));
    let staying: Vec<_> = (0..1000).map(name).collect();
    run(&mut home, &["sadd"].into_iter().chain(staying.iter().map(String::as_str)).collect::<Vec<_>>());

    let (mut found, mut cursor, mut pages) = (Vec::new(), "0".to_owned(), 0);
    while pages == 0 || cursor != "0" {
        let members;
        (members, cursor) = scan(&mut home, &cursor);
        assert!(members.len() <= 50);
        found.extend(members);
        pages += 1;

        run(&mut home, &["sadd", &format!("passing {pages}"), &format!("passing {}", pages + 100)]);
        run(&mut home, &["srem", &format!("passing {}", pages - 1)]);
        home = Slot { value: home.stored_value(), ..slot(Some(usize::MAX)) };
        home.build_structure();
    }

    for member in staying {
        let member = Reply::bulk(member);
        assert_eq!(found.iter().filter(|other| **other == member).count(), 1);
    }
}

#[test]
fn removals_merge_the_leaves() {
    let names: Vec<_> = (0..8000).map(|number| format!("{number:020}")).collect();
    let mut set =
        Elements::new(Collection::Set, names.iter().map(|name| (name.as_bytes(), &b""[..])).collect());
    for name in names.chunks(10).flat_map(|ten| &ten[1..]) {
        let mut edit = Edit::default();
        edit.remove(name.as_bytes());
        set = set.edited(&edit);
    }

    let mut in_leaves = Vec::new();
    set.ordered().write(&mut in_leaves);
    let leaves = set.ordered().leaf_count();
    assert!(set.is_large() && leaves <= in_leaves.len() / 350, "{leaves}");
}

#[test]
fn a_collection_is_one_value_until_all_members_support_more_and_then_only_memory_limits_it() {
    let item = "x".repeat(300_000);
    for (bytes_max, fitting, code) in [(None, 3, "ERR a value may have"), (Some(4 << 20), 11, "OOM")] {
        let mut hash = slot(bytes_max);
        let replies: Vec<_> =
            (0..20).map(|field| run(&mut hash, &["hset", &field.to_string(), &item])).collect();
        let errors: Vec<_> = replies.iter().flat_map(Reply::errors).collect();

        assert!(errors.len() == 20 - fitting && errors[0].starts_with(code), "{errors:?}");
        assert_eq!(run(&mut hash, &["hlen"]), Reply::count(fitting));
        assert_eq!(is_head(&hash.value.unwrap()), bytes_max.is_some());
    }
}
