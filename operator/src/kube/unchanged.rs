//! Finds the children that need no write. For an idle resource, this parses no object.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::atomic::Ordering,
};

use super::{Context, apply, store};
use crate::{children::Parent, plan::Child};

/// Whether applying the child would write nothing. False if that is not known.
pub(crate) async fn is_unchanged(ctx: &Context, parent: &Parent, child: &Child) -> bool {
    let key = store::named(store::api_resource(child.object.kind()), &parent.namespace, child.name());
    let Ok(answer) = store::answer(ctx, &key).await else { return false };
    let (Some(stored), Ok(desired)) = (answer.first(), child.object.to_json()) else { return false };
    let mut hasher = DefaultHasher::new();
    (desired, &child.existing, &parent.uid).hash(&mut hasher);
    if stored.matches.load(Ordering::Relaxed) == hasher.finish() {
        return true;
    }
    let Ok(live) = serde_json::from_str(&stored.json) else { return false };
    let matches = apply::compare(ctx, parent, child, Some(live)).is_ok_and(|found| found.is_unchanged(ctx));
    if matches {
        stored.matches.store(hasher.finish(), Ordering::Relaxed);
    }
    matches
}
