use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::*;
use crate::fixture::parent;

fn owner() -> Parent {
    parent("demo")
}

fn referring(uid: &str) -> OwnerReference {
    Parent { uid: uid.into(), ..owner() }.owner()
}

fn owned_by(reference: OwnerReference) -> ObjectMeta {
    ObjectMeta { uid: Some("child".into()), owner_references: Some(vec![reference]), ..ObjectMeta::default() }
}

fn deleted(mut live: ObjectMeta) -> ObjectMeta {
    live.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
    live
}

fn ownership_of(live: Option<&ObjectMeta>, existing: Option<&str>) -> Ownership {
    ownership(live, &owner(), existing, Timestamp::UNIX_EPOCH)
}

#[test]
fn an_object_with_a_childs_name_and_another_owner_is_taken() {
    let another = OwnerReference { name: "another".into(), ..referring("another") };
    assert_eq!(ownership_of(None, None), Ownership::Missing);
    assert_eq!(ownership_of(Some(&owned_by(owner().owner())), None), Ownership::Owned);
    assert_eq!(ownership_of(Some(&owned_by(another)), None), Ownership::Foreign);
    assert_eq!(ownership_of(Some(&ObjectMeta::default()), None), Ownership::Foreign);
}

#[test]
fn a_child_without_its_owner_reference_is_still_owned() {
    let annotations = [(OWNER.to_owned(), "owner".to_owned())].into();
    let live = ObjectMeta { annotations: Some(annotations), ..ObjectMeta::default() };
    assert_eq!(ownership_of(Some(&live), None), Ownership::Owned);
    let next = Parent { uid: "next".into(), ..owner() };
    assert_eq!(ownership(Some(&live), &next, None, Timestamp::UNIX_EPOCH), Ownership::Foreign);
}

#[test]
fn a_child_that_is_being_deleted_is_recognized() {
    assert_eq!(ownership_of(Some(&deleted(owned_by(owner().owner()))), None), Ownership::Deleting);
}

#[test]
fn children_of_an_earlier_resource_will_be_deleted() {
    let earlier = owned_by(referring("earlier"));
    assert_eq!(ownership_of(Some(&earlier), None), Ownership::Obsolete);
    assert_eq!(ownership_of(Some(&deleted(earlier)), None), Ownership::Obsolete);
    let other_kind = OwnerReference { kind: "ShardedDatabase".into(), ..referring("another") };
    assert_eq!(ownership_of(Some(&owned_by(other_kind)), None), Ownership::Foreign);
    let other_group = OwnerReference { api_version: "example.org/v1".into(), ..referring("another") };
    assert_eq!(ownership_of(Some(&owned_by(other_group)), None), Ownership::Foreign);
}

#[test]
fn a_foreign_object_that_is_stuck_in_deletion_is_taken() {
    let live = deleted(ObjectMeta::default());
    let after = |seconds| ownership(Some(&live), &owner(), None, Timestamp::from_second(seconds).unwrap());
    assert_eq!(after(59), Ownership::Obsolete);
    assert_eq!(after(60), Ownership::Foreign);
}

#[test]
fn an_existing_object_is_changed_only_while_it_is_that_object() {
    let live = owned_by(referring("the StatefulSet"));
    assert_eq!(ownership_of(Some(&live), Some("child")), Ownership::Owned);
    assert_eq!(ownership_of(Some(&live), Some("earlier")), Ownership::Replaced);
    assert_eq!(ownership_of(None, Some("child")), Ownership::Replaced);
}

#[test]
fn the_first_difference_is_returned() {
    let before = json!({"data": {"a": "1"}, "spec": {"replicas": 3}});
    assert_eq!(difference(&before, &before), None);
    assert_eq!(difference(&before, &json!({"data": {"a": "1"}})), Some("spec".into()));
    let changed = json!({"data": {"a": "1", "b": "2"}, "spec": {"replicas": 3}});
    assert_eq!(difference(&before, &changed), Some("data.b".into()));
}

#[test]
fn an_object_is_written_again_only_after_a_change() {
    let object = |image: &str, version: &str| -> DynamicObject {
        serde_json::from_value(json!({
            "metadata": {"name": "demo", "uid": "1", "resourceVersion": version},
            "spec": {"image": image}, "status": {"replicas": version},
        }))
        .unwrap()
    };
    let (written, ours) = (Written::default(), json!({"spec": {"image": "ours"}}));
    assert!(!written.is_known(&ours, &object("mirror", "1")));
    written.note(&ours, &object("mirror", "1"));
    assert!(written.is_known(&ours, &object("mirror", "2")), "only its version and status changed");
    assert!(!written.is_known(&ours, &object("edited", "3")));
    assert!(!written.is_known(&json!({"spec": {"image": "next"}}), &object("mirror", "4")));
}
